//! Rules from the configuration in a cluster.

use tests::cluster::{CONVERGE_TIMEOUT, Cluster, metric};
use tests::node::NodeOptions;
use tests::packet::Connect;
use tests::raw::Raw;

fn with_rule(options: NodeOptions, sql: &str) -> NodeOptions {
    let republish = "[{ function = 'republish', args = { topic = 'seen', payload = '${line}' } }]";
    options.set("rules.r.sql", sql).set("rules.r.actions", republish)
}

#[tokio::test]
async fn only_the_node_of_the_publisher_runs_a_rule() {
    let cluster = Cluster::start_with(2, |options| with_rule(options, "SELECT node AS line FROM \"in\"")).await;
    let mut subscriber = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("subscriber")).await;
    subscriber.subscribe("#", 2).await;
    Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("device")).await.publish("in", b"x", 2).await;
    assert_eq!([subscriber.receive().await.text(), subscriber.receive().await.text()], ["x", "n1"]);
    assert_eq!(metric(&cluster.nodes[1], "rules.matched").await, 0);
}

/// The message, its acknowledgement and the outputs all cross the link.
#[tokio::test]
async fn message_events_know_the_other_nodes() {
    let sql = "SELECT event + ' ' + coalesce(from_clientid, clientid) + ' ' + topic + ' ' + node AS line FROM \"$events/message/+\"";
    let cluster = Cluster::start_with(2, |options| with_rule(options.set("mqtt.max_packet_size", "4KiB"), sql)).await;
    let mut observer = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("observer")).await;
    let mut subscriber = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("subscriber")).await;
    observer.subscribe("seen", 1).await;
    subscriber.subscribe("t", 1).await;
    subscriber.subscribe("$share/g/shared", 1).await;
    let mut device = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("device")).await;
    for topic in ["t", "shared"] {
        device.publish(topic, b"x", 1).await;
        subscriber.receive().await;
        assert_eq!(observer.receive().await.text(), format!("message.acked device {topic} n2"));
    }
    // The name of its publisher does not count for the largest packet.
    device.publish("t", &[b'x'; 4085], 1).await;
    subscriber.receive().await;
    assert_eq!(observer.receive().await.text(), "message.acked device t n2");
    tests::wait::eventually(CONVERGE_TIMEOUT, "the nodes know each other's routes", async || {
        device.publish("nobody", b"x", 1).await;
        let count = metric(&cluster.nodes[0], "messages.dropped.no_subscribers").await;
        if count > 0 { Ok(()) } else { Err(String::new()) }
    })
    .await;
    assert_eq!(observer.receive().await.text(), "message.dropped device nobody n1");
}

#[tokio::test]
async fn node_without_majority_reports_its_refusals() {
    let sql = "SELECT reason FROM \"$events/message/dropped\" WHERE topic = 't'";
    let with_log = |options: NodeOptions| options.set("rules.r.sql", sql).set("rules.r.actions", "['console']");
    let mut cluster = Cluster::start_with(3, |options| with_log(options.set("persistence.backend", "disk"))).await;
    for node in &cluster.nodes {
        tests::wait::eventually(CONVERGE_TIMEOUT, "the node has a replica", async || {
            let stats = node.ctl().run(&["broker", "stats", "--node", node.name()]).await.ok();
            if stats["store.copies"] == 1 { Ok(()) } else { Err(stats.to_string()) }
        })
        .await;
    }
    cluster.nodes[1].kill9();
    cluster.nodes[2].kill9();
    let node = &cluster.nodes[0];
    let logged = async |text: &str| {
        let has_text = async || if node.log().contains(text) { Ok(()) } else { Err(String::new()) };
        tests::wait::eventually(CONVERGE_TIMEOUT, text, has_text).await;
    };
    logged("no_quorum").await;
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    assert_eq!(device.try_publish("t", b"x").await, 0x83);
    logged(r#"\"reason\":\"unavailable\""#).await;
}

/// The failing node also has the queue of the events.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn event_rules_report_the_clients_of_a_failed_node() {
    let sql = "SELECT coalesce(reason, node) + ' ' + client_attrs.id AS line FROM \"$events/client/+\" WHERE clientid = 'device'";
    let mut cluster = Cluster::start_with(3, |options| {
        with_rule(
            options.set("persistence.backend", "disk").set("client_attrs", "[{ name = 'id', from = 'clientid' }]"),
            sql,
        )
    })
    .await;
    let failing =
        tests::wait::eventually(CONVERGE_TIMEOUT, "a node has the events and all have replicas", async || {
            let mut has_events = None;
            for (place, node) in cluster.nodes.iter().enumerate() {
                let stats = node.ctl().run(&["broker", "stats", "--node", node.name()]).await.ok();
                if stats["store.copies"] != 1 {
                    return Err(stats.to_string());
                }
                let bridges = node.ctl().run(&["bridges", "list", "--node", node.name()]).await.stdout;
                has_events = has_events.or(bridges.contains("\"up\"").then_some(place));
            }
            has_events.ok_or_else(String::new)
        })
        .await;
    let mut subscriber = Raw::connect(cluster.nodes[(failing + 1) % 3].mqtt(), &Connect::v5("subscriber"))
        .await
        .timeout(CONVERGE_TIMEOUT);
    subscriber.subscribe("seen", 1).await;
    let _device = Raw::connect(cluster.nodes[failing].mqtt(), &Connect::v5("device")).await;
    let name = format!("{} device", cluster.nodes[failing].name());
    assert_eq!(subscriber.receive().await.text(), name);
    cluster.nodes[failing].kill9();
    let mut last = subscriber.receive().await;
    if last.text() == name {
        last = subscriber.receive().await; // the node died before it acknowledged the first event
    }
    assert_eq!(last.text(), "node_down device");
}
