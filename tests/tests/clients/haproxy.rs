//! HAProxy in front of two nodes with `config/haproxy.cfg`: PROXY protocol version 2, and health checks with a LOCAL
//! header.

use tests::balancer::{Balancer, LB_LISTENER};
use tests::cluster::metric;
use tests::node::Node;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use crate::backends::Backends;

#[tokio::test]
async fn haproxy_passes_client_addresses() {
    let behind = Backends::start().await;
    let haproxy = Balancer::haproxy(&behind.cluster.nodes).await;
    behind.check_client_addresses(&haproxy).await;
}

#[tokio::test]
async fn messages_cross_nodes_behind_haproxy() {
    let behind = Backends::start().await;
    let haproxy = Balancer::haproxy(&behind.cluster.nodes).await;
    behind.check_delivery(&haproxy).await;
}

#[tokio::test]
async fn haproxy_keeps_a_client_on_its_node_when_its_address_changes() {
    let behind = Backends::start().await;
    let haproxy = Balancer::haproxy(&behind.cluster.nodes).await;
    behind.check_clients_return(&haproxy, |round, number| [127, 0, 3 + round, number]).await;
}

#[tokio::test]
async fn haproxy_spreads_clients_without_an_id() {
    let behind = Backends::start().await;
    let haproxy = Balancer::haproxy(&behind.cluster.nodes).await;
    let mut clients = Vec::new();
    for _ in 0..10 {
        clients.push(Raw::connect(haproxy.address(), &Connect::v5("")).await);
    }
    for node in &behind.cluster.nodes {
        assert!(metric(node, "client.connected").await > 0, "{} has got no client", node.name());
    }
}

async fn wait_for_log(haproxy: &Balancer, text: &str) {
    eventually(MAX_WAIT, &format!("HAProxy says `{text}`"), async || {
        let log = haproxy.log();
        if log.contains(text) { Ok(()) } else { Err(log) }
    })
    .await;
}

#[tokio::test]
async fn haproxy_avoids_a_killed_node() {
    let mut behind = Backends::start().await;
    let nodes = &behind.cluster.nodes;
    let haproxy = Balancer::haproxy(nodes).await;
    behind.check_failover(&haproxy, async || wait_for_log(&haproxy, "Server brokerd/b1 is DOWN").await).await;
}

#[tokio::test]
async fn haproxy_avoids_a_draining_node() {
    let behind = Backends::start().await;
    let nodes = &behind.cluster.nodes;
    let haproxy = Balancer::haproxy(nodes).await;
    let [mut first, mut second] = behind.connect_to_each(&haproxy).await;
    let (leaving, drained) = (nodes[0].ctl(), async || wait_for_log(&haproxy, "Server brokerd/b1 is DOWN").await);
    leaving.run(&["node", "drain", "--rate", "1", "--no-wait"]).await.ok();
    drained().await;
    assert_eq!(first.client.expect_close().await, Some(0x9c), "HAProxy cut it off");
    for number in 0..4 {
        let client_id = format!("later{number}");
        Raw::connect(haproxy.address(), &Connect::v5(&client_id)).await.ping().await;
    }
    second.client.expect_silence().await;
    leaving.run(&["node", "undrain"]).await.ok();
    wait_for_log(&haproxy, "Server brokerd/b1 is UP").await;
}

#[tokio::test]
async fn rebalance_moves_clients_although_haproxy_keeps_them_on_their_nodes() {
    let behind = Backends::start_with(|node| node.set("node.drain_wait", "2s")).await;
    let [full, empty] = &behind.cluster.nodes[..] else { unreachable!() };
    let haproxy = Balancer::haproxy(&behind.cluster.nodes).await;
    empty.ctl().run(&["node", "drain", "--no-wait"]).await.ok();
    wait_for_log(&haproxy, "Server brokerd/b2 is DOWN").await;
    let mut devices = tokio::task::JoinSet::new();
    for number in 0..20 {
        let (address, connect) = (haproxy.address(), Connect::v5(&format!("device{number}")));
        let mut device = Raw::connect(address, &connect).await.timeout(3 * MAX_WAIT);
        devices.spawn(async move {
            device.expect_close().await;
            Raw::connect(address, &connect).await
        });
    }
    empty.ctl().run(&["node", "undrain"]).await.ok();
    wait_for_log(&haproxy, "Server brokerd/b2 is UP").await;
    full.ctl().run(&["rebalance", "start"]).await.ok();
    for _ in 0..10 {
        devices.join_next().await.unwrap().unwrap();
    }
    assert_eq!(metric(empty, "client.connected").await, 10);
}

async fn accepted_count(node: &Node) -> u64 {
    let rows = node.ctl().run(&["listeners", "--node", node.name()]).await.ok();
    let row = rows.as_array().unwrap().iter().find(|row| row["id"] == LB_LISTENER).unwrap().clone();
    row["accepted"].as_u64().unwrap_or_else(|| panic!("no `accepted` in {row}"))
}

#[tokio::test]
async fn health_checks_are_not_counted_or_logged() {
    let behind = Backends::start().await;
    let node = &behind.cluster.nodes[0];
    let before = node.log();
    let haproxy = Balancer::haproxy_without_readyz(&behind.cluster.nodes).await;
    eventually(MAX_WAIT, "ten checks came", async || {
        let accepted = accepted_count(node).await;
        if accepted >= 10 { Ok(()) } else { Err(format!("{accepted} connections")) }
    })
    .await;
    assert!(!haproxy.log().contains("DOWN"), "they fail: {}", haproxy.log());
    for name in ["listener.proxy.refused", "client.protocol_errors", "client.connected", "packets.connect.received"] {
        assert_eq!(metric(node, name).await, 0, "{name}");
    }
    let clients = node.ctl().run(&["clients", "list"]).await.ok();
    assert_eq!(clients, serde_json::json!([]), "checks are listed as clients");
    assert_eq!(node.log(), before, "checks are logged");
}
