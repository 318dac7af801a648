//! The directory in which nodes find each other, with one interface for all discovery methods. Tests set the list of
//! nodes, and make the directory fail.

use std::net::SocketAddr;
use std::time::Duration;

use brokerd_cluster::discovery::{Discovery, LocalNode, Seeds, from_config};
use brokerd_config as config;
use platform::watch;
use tests::discovery::{DnsServer, Etcd, Kubernetes};

pub(crate) const NAME: &str = "brokerd.test";
pub(crate) const SERVICE: &str = "_gossip._udp.brokerd.test";
/// The C library rejects a label of 64 characters without sending a query.
const INVALID_NAME: &str = "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx.test:7946";

/// `127.0.0.number`. Names that list only addresses need nodes with a common port.
pub(crate) fn loopback_address(number: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, number], 7946))
}

pub(crate) fn local_node(address: SocketAddr) -> LocalNode {
    LocalNode { cluster: "c".into(), node: format!("n-{}", address.ip()), address }
}

pub(crate) enum DiscoverySource {
    Seeds(watch::Sender<Vec<String>>),
    Addresses(DnsServer),
    Services(DnsServer),
    Etcd(Box<Etcd>, Vec<(SocketAddr, Box<dyn Discovery>)>),
    Kubernetes(Kubernetes),
}

pub(crate) fn dns(names: &DnsServer, name: &str, record: config::DnsRecord) -> config::Dns {
    config::Dns {
        name: name.into(),
        port: 7946,
        record,
        period: Duration::from_secs(10),
        server: Some(names.address()),
    }
}

pub(crate) fn etcd(endpoints: Vec<String>) -> config::Discovery {
    let prefix = "/brokerd".to_owned();
    let ttl = Duration::from_secs(30);
    config::Discovery::Etcd(config::Etcd { endpoints, prefix, ttl, login: None, ca_file: None, own: None })
}

pub(crate) fn kubernetes(api: &Kubernetes) -> config::Kubernetes {
    config::Kubernetes {
        namespace: Some("mqtt".into()),
        service: "brokerd".into(),
        port_name: "gossip".into(),
        statefulset: None,
        api: api.url(),
        token_file: api.file("token"),
        ca_file: api.file("ca.crt"),
        namespace_file: api.file("namespace"),
        period: Duration::from_secs(10),
    }
}

impl DiscoverySource {
    pub(crate) fn discovery(&self, address: SocketAddr) -> Box<dyn Discovery> {
        let settings = match self {
            Self::Seeds(seeds) => return Box::new(Seeds::new(seeds.subscribe())),
            Self::Addresses(names) => config::Discovery::Dns(dns(names, NAME, config::DnsRecord::A)),
            Self::Services(names) => config::Discovery::Dns(dns(names, SERVICE, config::DnsRecord::Srv)),
            Self::Etcd(server, _) => etcd(vec![server.url()]),
            Self::Kubernetes(api) => config::Discovery::Kubernetes(kubernetes(api)),
        };
        from_config(&settings, &local_node(address)).expect("a way")
    }

    pub(crate) async fn set_nodes(&mut self, nodes: &[SocketAddr]) {
        match self {
            Self::Seeds(seeds) => drop(seeds.send_replace(nodes.iter().map(ToString::to_string).collect())),
            Self::Addresses(names) => {
                names.set_host(NAME, &nodes.iter().map(SocketAddr::ip).collect::<Vec<_>>());
            }
            Self::Services(names) => names.set_service(SERVICE, nodes),
            Self::Kubernetes(api) => api.set_nodes(nodes),
            Self::Etcd(server, listed) => {
                for (address, way) in listed.iter_mut() {
                    if !nodes.contains(address) {
                        way.withdraw().await;
                    }
                }
                listed.retain(|(address, _)| nodes.contains(address));
                for node in nodes {
                    if !listed.iter().any(|(address, _)| address == node) {
                        let mut way = from_config(&etcd(vec![server.url()]), &local_node(*node)).expect("a way");
                        assert_eq!(way.look().await.trouble, None);
                        listed.push((*node, way));
                    }
                }
            }
        }
    }

    pub(crate) async fn fail(&mut self) {
        match self {
            Self::Seeds(seeds) => drop(seeds.send_replace(vec![INVALID_NAME.into()])),
            Self::Addresses(names) | Self::Services(names) => names.set_broken(true),
            Self::Kubernetes(api) => api.set_broken(true),
            Self::Etcd(server, _) => server.kill().await,
        }
    }

    /// Makes the directory answer again. The nodes may have to be listed again.
    pub(crate) async fn recover(&mut self) {
        match self {
            Self::Seeds(_) => {}
            Self::Addresses(names) | Self::Services(names) => names.set_broken(false),
            Self::Kubernetes(api) => api.set_broken(false),
            Self::Etcd(server, _) => server.launch().await,
        }
    }
}
