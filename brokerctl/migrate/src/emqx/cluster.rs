//! `cluster` of EMQX: how the nodes find each other.

use std::net::{IpAddr, SocketAddr};

use super::super::global::GlobalSettings;
use super::super::render::SECRET_FILE;
use super::super::report::Report;
use super::super::toml_text::{toml_list, toml_string};
use super::node::Node;

const GOSSIP_PORT: u16 = 7946;
const MAX_SEEDS: usize = 64;

/// Returns whether the node joins a cluster, and so needs a secret.
pub(super) fn read(config: &Node, global: &mut GlobalSettings, report: &mut Report) -> bool {
    let Some(cluster) = config.get("cluster") else { return false };
    // Guides also write `cluster.discovery { type = static, static.nodes = [...] }`.
    let (section, key) = cluster.get("discovery").map_or((cluster, "discovery_strategy"), |it| (it, "type"));
    if key == "type" {
        cluster.read_one_of("discovery_strategy", &["manual"]);
    }
    let own = config.get("node.name").and_then(Node::text).filter(|name| is_valid_node_or_cluster_name(name));
    let mut port = GOSSIP_PORT;
    let joins = section.read(key, |strategy| match strategy {
        "manual" | "singleton" => Some(false),
        "static" if !has_other_seeds(section, own) => Some(false),
        "static" => set_seeds(section, own, global).map(|own_port| port = own_port).map(|()| true),
        "dns" => {
            global.set("cluster.dns", "name", toml_string(valid_host(section.get("dns.name")?.text()?)?));
            // EMQX's SRV records contain EMQX's port.
            global.set("cluster.dns", "record", "\"a\"");
            global.set("cluster", "discovery", "\"dns\"");
            Some(true)
        }
        "k8s" => {
            let name = |key, default| valid_host(section.get(key).map_or(Some(default), Node::text)?).map(toml_string);
            let (service, namespace) = (name("k8s.service_name", "emqx")?, name("k8s.namespace", "default")?);
            global.set("cluster.kubernetes", "service", service);
            global.set("cluster.kubernetes", "namespace", namespace);
            global.set("cluster", "discovery", "\"kubernetes\"");
            Some(true)
        }
        _ => None,
    });
    for method in ["dns", "etcd", "k8s", "mcast", "static"] {
        [cluster, section].iter().for_each(|node| node.ignore(method));
    }
    let name = cluster.read("name", Some).filter(|name| is_valid_node_or_cluster_name(name));
    if joins != Some(true) {
        if joins == Some(false) {
            report.note(section.place_of(key), "brokerd runs alone. docs/clustering.md describes how to add nodes");
        }
        return false;
    }
    global.set_if_some("cluster", "name", name.map(toml_string));
    global.set_if_some("node", "name", own.map(toml_string));
    let address = own.and_then(|name| name.split_once('@')?.1.parse::<IpAddr>().ok()).filter(|it| !it.is_unspecified());
    global.set_if_some("cluster", "bind", address.map(|it| toml_string(&SocketAddr::new(it, port).to_string())));
    let bind = if address.is_some() { "" } else { ", and set `cluster.bind` to an address that they can reach" };
    let advice = format!("all nodes need the same secret: copy the file {SECRET_FILE} to the others{bind}");
    report.warn(section.place_of(key), advice);
    if let Some(own) = own {
        report.note(section.place_of(key), format!("this is the node {own}. Each node needs its own `node.name`"));
    }
    true
}

fn seeds(section: &Node) -> Option<&Node> {
    section.get("static.seeds").or_else(|| section.get("static.nodes"))
}

/// EMQX has no seeds by default, and then finds no other node.
fn has_other_seeds(section: &Node, own: Option<&str>) -> bool {
    seeds(section).is_some_and(|list| list.string_list().is_none_or(|all| all.iter().any(|seed| Some(*seed) != own)))
}

/// Sets the seeds, and returns the port of this node. Nodes on the same host get consecutive ports.
fn set_seeds(section: &Node, own: Option<&str>, global: &mut GlobalSettings) -> Option<u16> {
    let mut nodes = seeds(section)?.string_list()?;
    nodes.sort_unstable();
    nodes.dedup();
    let (mut hosts, mut seeds, mut own_port) = (Vec::new(), Vec::new(), GOSSIP_PORT);
    for node in nodes.into_iter().take(MAX_SEEDS) {
        let name = node.split_once('@')?.1;
        let port = GOSSIP_PORT + u16::try_from(hosts.iter().filter(|host| **host == name).count()).ok()?;
        hosts.push(name);
        seeds.push(match name.parse::<IpAddr>() {
            Ok(address) if address.is_unspecified() => return None,
            Ok(address) => SocketAddr::new(address, port).to_string(),
            Err(_) => format!("{}:{port}", valid_host(name)?),
        });
        if own == Some(node) {
            own_port = port;
        }
    }
    global.set("cluster", "seeds", toml_list(&seeds));
    Some(own_port)
}

fn valid_host(text: &str) -> Option<&str> {
    let is_host =
        (1..=253).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
    is_host.then_some(text)
}

/// Whether brokerd accepts this name for a node or a cluster.
fn is_valid_node_or_cluster_name(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || "._@-".contains(c))
}
