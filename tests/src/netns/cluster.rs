//! A cluster with each node in its own network namespace. Partitions are recorded in the history before they begin.

use std::time::Duration;

use super::links::{self, DirectedLink, HostNetwork};
use super::relay::Relay;
use crate::cluster::{member_states, wait_for_states};
use crate::load::LoadContext;
use crate::node::{Node, NodeOptions};

#[derive(Debug)]
pub struct NetnsCluster {
    pub nodes: Vec<Node>,
    pub network: HostNetwork,
    _relays: Vec<Relay>,
}

#[derive(Clone, Debug, Default)]
pub struct ClusterOptions {
    pub settings: Vec<(&'static str, &'static str)>,
    pub delay: Option<Duration>,
}

impl ClusterOptions {
    #[must_use]
    pub fn set(mut self, key: &'static str, value: &'static str) -> Self {
        self.settings.push((key, value));
        self
    }

    fn options(&self, number: usize, network: &HostNetwork) -> NodeOptions {
        let others = (0..network.hosts()).filter(|other| *other != number);
        let seeds: Vec<_> = others.map(|other| self.advertised(other)).collect();
        let mut options = NodeOptions::clustered(&node_name(number), &seeds);
        options.cluster_bind = links::cluster_addr(number);
        options.mqtt_bind = links::mqtt_addr(number);
        options.network = Some(network.host(number));
        let advertise = self.advertised(number).to_string();
        options = options.set("cluster.advertise", &advertise).set("listeners.tcp.default.allow_anonymous", "true");
        options = options.set("cluster.peer_timeout", "3s").set("cluster.down_after", "1s");
        // Clients that are offline until the end must not lose messages.
        options = options.set("persistence.queue_depth", "1000000").set("persistence.queue_bytes", "1000000000");
        self.settings.iter().fold(options, |options, (key, value)| options.set(key, value))
    }

    fn advertised(&self, number: usize) -> std::net::SocketAddr {
        if self.delay.is_some() { links::relay_addr(number) } else { links::cluster_addr(number) }
    }
}

pub(super) fn node_name(number: usize) -> String {
    format!("n{}", number + 1)
}

impl NetnsCluster {
    /// Starts a node on every host, all at the same moment and with all others as seeds. Waits until each sees all of
    /// them up.
    pub async fn start(network: HostNetwork, making: ClusterOptions) -> Self {
        let mut relays = vec![];
        if let Some(delay) = making.delay {
            for number in 0..network.hosts() {
                relays.push(Relay::open(links::relay_addr(number), links::cluster_addr(number), delay).await);
            }
        }
        let nodes = (0..network.hosts()).map(|number| Node::launch(making.options(number, &network))).collect();
        let mut cluster = Self { nodes, network, _relays: relays };
        for node in &mut cluster.nodes {
            node.wait_until_ready().await;
        }
        cluster.wait_until_all_up().await;
        cluster
    }

    /// The shared state for a load test in which each client is pinned to one node.
    #[must_use]
    pub fn world(&self) -> LoadContext {
        LoadContext::pinned(&self.nodes.iter().map(Node::mqtt).collect::<Vec<_>>())
    }

    pub async fn wait_until_all_up(&self) {
        let names: Vec<_> = self.nodes.iter().map(Node::name).collect();
        for node in &self.nodes {
            wait_for_states(node, &names.iter().map(|name| (*name, "up")).collect::<Vec<_>>()).await;
        }
    }

    /// Waits until both nodes of each pair see each other as down.
    pub async fn wait_until_down(&self, ways: &[DirectedLink]) {
        for (one, other) in ways {
            wait_for_states(&self.nodes[*one], &[(&node_name(*other), "down")]).await;
            wait_for_states(&self.nodes[*other], &[(&node_name(*one), "down")]).await;
        }
    }

    /// Cuts these links in both directions, and waits until both ends see each other as down.
    pub async fn partition(&self, world: &LoadContext, pairs: &[DirectedLink]) {
        println!("{:?}: cut {pairs:?}", world.elapsed());
        world.record_partition(pairs);
        let ways: Vec<DirectedLink> = pairs.iter().flat_map(|(one, other)| [(*one, *other), (*other, *one)]).collect();
        self.network.block(&ways);
        self.wait_until_down(pairs).await;
        println!("{:?}: both ends know", world.elapsed());
    }

    pub async fn heal(&self, world: &LoadContext) {
        println!("{:?}: heal", world.elapsed());
        self.network.heal();
        self.wait_until_all_up().await;
        println!("{:?}: all see each other", world.elapsed());
        world.record_heal();
    }

    pub async fn views(&self) -> String {
        let mut lines = String::new();
        for node in &self.nodes {
            lines += &format!("{}: {:?}\n", node.name(), member_states(node).await);
        }
        lines
    }
}
