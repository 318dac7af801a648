//! Clients come and go on three nodes, each with a new name and new filters. Afterwards, no node retains anything of
//! them. `BROKERD_TEST_ROUNDS` sets the number of rounds.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use tests::cluster::Cluster;
use tests::load::rounds;
use tests::node::Node;
use tests::packet::{Connect, PublishOut, Version, Will, property_u32};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

const ROUNDS: usize = 10;
const CLIENTS: usize = 60;
/// Maximum growth of a node's memory in the second half of the rounds, for the allocator's pages. In the first half,
/// tables grow to the size that a round needs. In a long run, they grow to their limits: nodes remember 131,072 ended
/// sessions and wills.
const MAX_GROWTH: usize = 24 << 20;

/// The counts of `broker stats` on a node, and its open descriptors.
async fn resource_counts(node: &Node) -> BTreeMap<String, u64> {
    let answer = node.ctl().run(&["broker", "stats", "--node", node.name()]).await.ok();
    let stats = answer.as_object().expect("an object").iter();
    // Ignores highest values, times, and deletions, which nodes remember for a week. They do not count what exists.
    let is_count = |name: &str| name.ends_with(".count") && name != "retained.deletions.count";
    let mut counts: BTreeMap<String, u64> = stats
        .filter(|(name, _)| is_count(name))
        .map(|(name, value)| (name.clone(), value.as_u64().expect("a number")))
        .collect();
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", node.pid())).expect("a process that runs").count();
    counts.insert("descriptors".to_owned(), descriptors as u64);
    counts
}

async fn all_counts(cluster: &Cluster) -> Vec<BTreeMap<String, u64>> {
    let mut all = vec![];
    for node in &cluster.nodes {
        all.push(resource_counts(node).await);
    }
    all
}

/// One client: subscribes, publishes, retains and deletes, loses its connection, continues at another node, and ends.
async fn run_client(nodes: Vec<SocketAddr>, round: usize, number: usize) {
    let (id, own) = (format!("client-{round}-{number}"), format!("own/{round}/{number}"));
    let (first, second) = (nodes[number % nodes.len()], nodes[(number + 1) % nodes.len()]);
    let mut client = Raw::connect(first, &Connect::v5(&id).persistent().will(Will::new("gone", "x"))).await;
    for filter in [own.as_str(), &format!("{own}/+/x/#"), &format!("$share/group-{round}/{own}"), "all"] {
        client.subscribe(filter, 2).await;
    }
    // All rounds use the same topics, because nodes remember deletions.
    let retained = format!("retained/{number}");
    client.publish_retained(&retained, id.as_bytes(), 1).await;
    client.publish("all", &[7; 500], (number % 3) as u8).await;
    client.abort();
    let mut client = Raw::connect(second, &Connect::v5(&id).persistent()).await;
    client.publish_packet(PublishOut::new(&own, b"mine", 1, 9)).await;
    client.publish_retained(&retained, b"", 1).await;
    // The session ends with its connection, even if messages are queued.
    let mut last = Raw::connect(first, &Connect::new(Version::V5, &id).property(property_u32(0x11, 0))).await;
    last.ping().await;
    last.disconnect().await;
}

async fn run_round(nodes: &[SocketAddr], number: usize) {
    let clients: Vec<_> = (0..CLIENTS).map(|client| tokio::spawn(run_client(nodes.to_vec(), number, client))).collect();
    for client in clients {
        client.await.expect("a client that lives its life");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_left_of_clients_after_churn() {
    let cluster = Cluster::start(3).await;
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(Node::mqtt).collect();
    let before = all_counts(&cluster).await;
    let rounds = rounds(ROUNDS);
    for number in 0..rounds / 2 {
        run_round(&nodes, number).await;
    }
    let resident: Vec<usize> = cluster.nodes.iter().map(Node::rss).collect();
    for number in rounds / 2..rounds {
        run_round(&nodes, number).await;
    }
    // Nodes report an ended session again if its registrar was too busy to answer.
    eventually(3 * MAX_WAIT, "every node counts what it counted at the start", async || {
        let mut after = all_counts(&cluster).await;
        // At the start, a node may not have closed the connection of `brokerctl` yet.
        for (after, before) in after.iter_mut().zip(&before) {
            after.entry("descriptors".to_owned()).and_modify(|open| *open = before["descriptors"].max(*open));
        }
        if after == before { Ok(()) } else { Err(format!("{after:#?}\nat the start {before:#?}")) }
    })
    .await;
    for (node, before) in cluster.nodes.iter().zip(resident) {
        let grown = node.rss().saturating_sub(before);
        println!("{}: {grown} bytes more than {before} after half of the rounds", node.name());
        assert!(grown <= MAX_GROWTH, "{} has grown by {grown} bytes", node.name());
    }
}
