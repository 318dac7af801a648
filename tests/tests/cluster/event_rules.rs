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

/// The failing node also has the queue of the events.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn event_rules_report_the_clients_of_a_failed_node() {
    let sql = "SELECT coalesce(reason, node) AS line FROM \"$events/client/+\" WHERE clientid = 'device'";
    let mut cluster =
        Cluster::start_with(3, |options| with_rule(options.set("persistence.backend", "disk"), sql)).await;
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
    let name = cluster.nodes[failing].name().to_owned();
    assert_eq!(subscriber.receive().await.text(), name);
    cluster.nodes[failing].kill9();
    let mut last = subscriber.receive().await;
    if last.text() == name {
        last = subscriber.receive().await; // the node died before it acknowledged the first event
    }
    assert_eq!(last.text(), "node_down");
}
