//! The ports and mounts of EMQX's container, from all Compose files together.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::super::paths::Mounts;
use super::super::report::Remark;
use super::env_file::{EnvFile, Format};
use super::main_file::Supplier;
use super::mounts::{self, ServiceMounts};
use super::published_ports::{Ports, publish, published_by_both};
use super::{compose_files, kubernetes};

/// What the Compose files say about the container of EMQX.
#[derive(Default)]
pub(super) struct Container {
    /// `None` without a Compose service for EMQX, or if it uses the network of the host.
    pub(super) ports: Option<Ports>,
    pub(super) mounts: Mounts,
    pub(super) supplier: Supplier,
    /// Why settings may be missing.
    pub(super) gaps: Vec<Remark>,
}

/// The nodes of a cluster count as one container. Of other services, any may be the one that is migrated.
pub(super) fn container(files: &[EnvFile], main: &Path) -> Container {
    let (mut container, mut ports) = (Container::default(), BTreeMap::<String, Ports>::new());
    let has_cluster =
        files.iter().flat_map(|file| &file.variables.list).any(|it| it.name.starts_with("EMQX_CLUSTER__"));
    let (mut known, mut mounts) = (BTreeSet::new(), ServiceMounts::default());
    let mut pod_mounts = Mounts::new();
    let paths: Vec<&Path> = files.iter().map(|file| &*file.path).collect();
    for file in files {
        let compose = match &file.format {
            Format::Compose(compose) => compose,
            Format::Manifest(documents) => {
                container.supplier = container.supplier.max(kubernetes::supplier(documents));
                pod_mounts.extend(kubernetes::mounts(documents));
                continue;
            }
            Format::Invalid => return Container { ports: Some(Ports::new()), ..Container::default() },
            Format::Printed | Format::Assignments { .. } => continue,
        };
        mounts.add_file(&file.path, compose.definitions.clone());
        container.gaps.extend(compose_files::unread(&file.path, &paths));
        for service in compose.brokers(&known) {
            known.insert(service.name.clone());
            mounts.add_service(&service.name, service.files(), &file.path);
            container.supplier = container.supplier.max(service.supplier());
            let is_node = has_cluster && !service.has_profile();
            let name = if is_node { "" } else { &service.name };
            // A file that only overrides variables says nothing about the network.
            let is_fragment = !["image", "build", "ports"].iter().any(|key| service.has(key));
            if is_fragment || service.has_network_mode("host") {
                continue;
            }
            let ports = ports.entry(name.to_owned()).or_default();
            if let Some(address) = compose.default_address(service) {
                service.list("ports").iter().for_each(|port| publish(ports, port, address));
            }
        }
    }
    let (mounts, gaps) = mounts.finish(main, ports.keys().all(String::is_empty) && has_cluster);
    if mounts::replaces_program(&mounts) {
        container.supplier = Supplier::Script;
    }
    container.mounts = mounts;
    container.mounts.extend(pod_mounts);
    container.gaps.extend(gaps);
    container.ports = ports.into_values().reduce(published_by_both);
    container
}

#[cfg(test)]
fn ports_of(texts: &[&str]) -> Option<Ports> {
    let files: Vec<_> = texts.iter().filter_map(|text| EnvFile::parse(text, Path::new("/none/a.yaml")).ok()).collect();
    container(&files, Path::new("")).ports
}

#[test]
fn ports_are_read_in_each_form_of_compose() {
    for (ports, expected) in [
        (" [\"1883:1883\", 8883]", &[(1883, "0.0.0.0"), (8883, "0.0.0.0")][..]),
        ("\n    - 127.0.0.1:11884:1884/tcp # tests\n    volumes:\n    - 1:2", &[(1884, "127.0.0.1")]),
        (
            "\n      - '[::1]:1:1883'\n      - \"8083-8084:8083-8084\"",
            &[(1883, "::1"), (8083, "0.0.0.0"), (8084, "0.0.0.0")],
        ),
        (" [\n      {target: 1883, host_ip: 127.0.0.2},\n      {target: 1, protocol: udp}]", &[(1883, "127.0.0.2")]),
        (" []", &[]),
        ("\n      - \"${PORT:-1883}:1883\"\n      - ${IP:-0.0.0.0}:1:8883", &[(1883, "0.0.0.0"), (8883, "127.0.0.1")]),
        ("\n      - ${BIND:-127.0.0.2:1}:1883\n      - ${BIND}:8883", &[(1883, "127.0.0.1"), (8883, "127.0.0.1")]),
        (
            "\n      - mode: ingress\n        host_ip: 127.0.0.2\n        target: 1883\n      - target: 1",
            &[(1883, "127.0.0.2"), (1, "0.0.0.0")],
        ),
        (
            "\n      - 1883:1883\n      - 127.0.0.1:1:1883\n      - 1884:1884/udp\n      - 1:${PORT}",
            &[(1883, "0.0.0.0")],
        ),
    ] {
        let text =
            format!("services:\n  a:\n    image: emqx\n    ports:{ports}\n  b:\n    image: redis\n    ports: [6379]");
        let expected = expected.iter().filter_map(|(port, address)| Some((*port, address.parse().ok()?))).collect();
        assert_eq!(ports_of(&[&text]), Some(expected), "{ports}");
    }
}

#[test]
fn override_file_adds_only_the_ports_of_emqx() {
    use super::published_ports::ALL;
    let second = "services:\n  a:\n    ports: [8883]\n    volumes: !reset []\n  b:\n    ports: [1884]";
    for variable in ["EMQX_NAME", "EMQX_CLUSTER__NAME"] {
        let first = format!("services:\n  a:\n    image: emqx\n    ports: [1883]\n    environment: [{variable}=a]");
        assert_eq!(ports_of(&[&first, second]), Some(Ports::from([(1883, ALL), (8883, ALL)])), "{variable}");
    }
}
