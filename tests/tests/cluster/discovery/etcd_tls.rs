//! An etcd with TLS that requires a client certificate, as in Kubernetes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use brokerd_cluster::discovery::from_config;
use brokerd_config as config;
use tests::ports;
use tests::wait::{MAX_WAIT, eventually};
use tokio::process::{Child, Command};

use super::place::{self, local_node, loopback_address};

fn write_certificates(directory: &Path, names: &[&str]) {
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "etcd-ca");
    let key = rcgen::KeyPair::generate().unwrap();
    std::fs::write(directory.join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    let issuer = rcgen::Issuer::from_params(&params, &key);
    for name in names {
        let mut params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, *name);
        let key = rcgen::KeyPair::generate().unwrap();
        std::fs::write(directory.join(format!("{name}.pem")), params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
        std::fs::write(directory.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}

fn start(directory: &Path, scheme: &str, flags: &[&str]) -> (Child, String) {
    let (clients, peers) = (format!("{scheme}://{}", ports::free()), format!("http://{}", ports::free()));
    let mut command = Command::new("etcd");
    command.args(["--name", "one", "--initial-cluster", &format!("one={peers}"), "--data-dir", "data"]);
    command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    command.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
    let log = File::create(directory.join("log")).unwrap();
    command.args(flags).current_dir(directory).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
    (command.kill_on_drop(true).spawn().unwrap(), clients)
}

fn settings(url: &str, directory: &Path, name: Option<&str>) -> config::Discovery {
    let config::Discovery::Etcd(settings) = place::etcd(vec![url.to_owned()]) else { unreachable!() };
    let file = |name: &str, end: &str| -> PathBuf { directory.join(format!("{name}.{end}")) };
    config::Discovery::Etcd(config::Etcd {
        ca_file: url.starts_with("https").then(|| file("ca", "pem")),
        own: name.map(|name| (file(name, "pem"), file(name, "key"))),
        ..settings
    })
}

#[tokio::test]
async fn etcd_gets_the_client_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    write_certificates(directory, &["server", "node"]);
    let flags = ["--cert-file=server.pem", "--key-file=server.key", "--client-cert-auth", "--trusted-ca-file=ca.pem"];
    let (_etcd, url) = start(directory, "https", &flags);
    let mut way = from_config(&settings(&url, directory, Some("node")), &local_node(loopback_address(1))).unwrap();
    eventually(MAX_WAIT * 2, "the node finds itself", async || {
        let found = way.look().await;
        if found.addresses == [loopback_address(1)] { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    let without = from_config(&settings(&url, directory, None), &local_node(loopback_address(2))).unwrap().look().await;
    assert!(without.trouble.as_deref().is_some_and(|why| why.contains("cluster.etcd.certificate_file")), "{without:?}");
    std::fs::copy(directory.join("server.key"), directory.join("node.key")).unwrap();
    let wrong = way.look().await.trouble.expect("a trouble");
    assert!(wrong.contains("node.key does not match the certificate"), "{wrong}");
}

#[tokio::test]
async fn disabled_etcd_gateway_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let (_etcd, url) = start(directory.path(), "http", &["--enable-grpc-gateway=false"]);
    let mut way = from_config(&settings(&url, directory.path(), None), &local_node(loopback_address(1))).unwrap();
    eventually(MAX_WAIT * 2, "it says so", async || {
        let trouble = way.look().await.trouble.unwrap_or_default();
        if trouble.contains("set `enable-grpc-gateway: true`") { Ok(()) } else { Err(trouble) }
    })
    .await;
}
