//! The limits of a tenant count its usage on all nodes.

use tests::cluster::{CONVERGE_TIMEOUT, Cluster};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::eventually;

const QUOTA_EXCEEDED: u8 = 0x97;

/// The client `acme-1` belongs to the tenant `acme`.
fn with_tenants(options: NodeOptions) -> NodeOptions {
    options
        .set("client_attrs", "[{ name = 'org', from = 'clientid', regex = '^([^-]+)-' }]")
        .set("listeners.tcp.default.tenant", "${client_attrs.org}")
        .set("listeners.tcp.default.mountpoint", "${tenant}/")
}

/// Returns the connection that got this code. Others are closed.
async fn wait_for_code(node: &Node, client_id: &str, expected: u8) -> Raw {
    let mut attempt = 0;
    eventually(CONVERGE_TIMEOUT, &format!("{client_id} gets {expected:#x} from {}", node.name()), async || {
        attempt += 1; // a client that replaces its own connection is always admitted
        let (client, ack) = Raw::try_connect(node.mqtt(), &Connect::v5(&format!("{client_id}-{attempt}"))).await;
        if ack.code == expected { Ok(client) } else { Err(format!("{:#x}", ack.code)) }
    })
    .await
}

async fn wait_for_puback(client: &mut Raw, expected: u8) {
    eventually(CONVERGE_TIMEOUT, &format!("the PUBACK has {expected:#x}"), async || {
        let code = client.try_publish("unread", b"x").await;
        if code == expected { Ok(()) } else { Err(format!("{code:#x}")) }
    })
    .await;
}

#[tokio::test]
async fn max_connections_counts_all_nodes_that_are_up() {
    let limited = |options| with_tenants(options).set("tenants.limits.acme.max_connections", "3");
    let mut cluster = Cluster::start_with(3, limited).await;
    let mut clients = Vec::new();
    for node in &cluster.nodes {
        clients.push(Raw::connect(node.mqtt(), &Connect::v5(&format!("acme-{}", node.name()))).await);
    }
    for node in &cluster.nodes {
        wait_for_code(node, "acme-late", QUOTA_EXCEEDED).await;
        Raw::connect(node.mqtt(), &Connect::v5(&format!("beta-{}", node.name()))).await;
    }
    let acme = cluster.nodes[0].ctl().run(&["tenants", "show", "acme"]).await.ok();
    assert_eq!(acme["connections_refused"], 3, "{acme}");

    cluster.nodes[2].kill9();
    let _successor = wait_for_code(&cluster.nodes[0], "acme-successor", 0).await;
    wait_for_code(&cluster.nodes[0], "acme-late", QUOTA_EXCEEDED).await;
    clients[0].ping().await;
    clients[1].ping().await;
}

#[tokio::test]
async fn max_stored_bytes_adds_the_queues_of_all_nodes() {
    let cluster = Cluster::start_with(3, |it| with_tenants(it).set("tenants.max_stored_bytes", "100KiB")).await;
    let mut publisher = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("acme-publisher")).await;
    let sleeper = |node: &Node| Connect::v5(&format!("acme-{}", node.name())).persistent();
    for node in &cluster.nodes[1..] {
        let mut client = Raw::connect(node.mqtt(), &sleeper(node)).await;
        client.subscribe("orders", 1).await;
    }
    // Each queue alone is below the limit, and the publisher's node stores nothing.
    assert_eq!(publisher.try_publish("orders", &vec![0; 60 << 10]).await, 0);
    wait_for_puback(&mut publisher, QUOTA_EXCEEDED).await;
    let mut other = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("beta-publisher")).await;
    assert_ne!(other.try_publish("orders", b"x").await, QUOTA_EXCEEDED);

    let mut returned = Raw::connect(cluster.nodes[1].mqtt(), &sleeper(&cluster.nodes[1])).await;
    assert_eq!(returned.receive().await.payload.len(), 60 << 10);
    wait_for_puback(&mut publisher, 0).await;
}

/// More tenants than the page of one answer has.
#[tokio::test]
async fn limit_counts_a_tenant_on_a_later_page() {
    let cluster = Cluster::start_with(2, |it| with_tenants(it).set("tenants.max_stored_bytes", "1")).await;
    for number in 0..2600 {
        let mut client = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5(&format!("t{number:04}-1"))).await;
        client.publish("$delayed/3600/later", b"x", 1).await;
    }
    let mut last = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("t2599-2")).await;
    wait_for_puback(&mut last, QUOTA_EXCEEDED).await;
    let listed = cluster.nodes[0].ctl().run(&["tenants", "list"]).await.ok();
    let stored = listed.as_array().unwrap().iter().filter(|tenant| tenant["queued_bytes"] != 0);
    let names: Vec<&str> = stored.map(|tenant| tenant["name"].as_str().unwrap()).collect();
    assert_eq!(names, (0..2600).map(|number| format!("t{number:04}")).collect::<Vec<_>>());
}
