//! Mountpoints and separate client ids are turned on for a running fleet.

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::wait::{MAX_WAIT, eventually};

use super::{add_sleeper, connect, resume, with_tenants};

async fn wait_for_sessions(node: &Node, what: &str, condition: impl Fn(&[&str]) -> bool) {
    eventually(2 * MAX_WAIT, what, async || {
        let output = node.ctl().run(&["sessions", "list"]).await;
        let rows = output.json.as_array().into_iter().flatten();
        let ids: Vec<&str> = rows.filter_map(|row| row["clientid"].as_str()).collect();
        if condition(&ids) { Ok(()) } else { Err(output.stdout.clone()) }
    })
    .await;
}

async fn separate_client_ids(nodes: &mut [Node]) {
    add_sleeper(&nodes[0], "acme-valve", "orders").await;
    add_sleeper(&nodes[0], "acme-idle", "nothing").await;
    connect(&nodes[0], "acme-office").await.publish("orders", b"close", 1).await;
    for node in nodes.iter_mut() {
        node.terminate().await;
        *node.options_mut() = node.options_mut().clone().set("tenants.separate_client_ids", "true");
        node.restart().await;
    }
    let node = nodes.last().unwrap();
    wait_for_sessions(node, "only the queue is left", |ids| matches!(ids, [id] if id.starts_with("$superseded/")))
        .await;
    let (mut valve, _) = resume(node, "acme-valve").await;
    valve.subscribe("orders", 1).await;
    assert_eq!(valve.receive().await.text(), "close");
    wait_for_sessions(node, "only the new session is left", |ids| ids == ["@acme:acme-valve"]).await;
}

#[tokio::test]
async fn old_queue_goes_to_the_session_with_the_separate_id() {
    let options = |node| with_tenants(node).set("persistence.backend", "disk");
    let mut single = [Node::start(options(NodeOptions::single("n1"))).await];
    let mut cluster = Cluster::start_with(2, |node| options(node).set("persistence.replicas", "0")).await;
    tokio::join!(separate_client_ids(&mut single), separate_client_ids(&mut cluster.nodes));
}

#[tokio::test]
async fn doctor_reports_sessions_from_before_the_tenants() {
    let mut node = Node::start(NodeOptions::single("n1").set("persistence.backend", "disk")).await;
    add_sleeper(&node, "acme-valve", "orders").await;
    node.terminate().await;
    *node.options_mut() = with_tenants(node.options_mut().clone());
    node.restart().await;
    assert!(node.ctl().run(&["doctor"]).await.stdout.contains("1 offline sessions have no tenant"));
    node.ctl().run(&["sessions", "delete", "acme-valve"]).await.ok();
    assert!(!node.ctl().run(&["doctor"]).await.stdout.contains("have no tenant"));
}

#[tokio::test]
async fn own_queue_applies_in_every_tenant() {
    let options = with_tenants(NodeOptions::single("n1")).set("tenants.separate_client_ids", "true");
    let options = options.set("queue", "[{ clientid = 'acme-ingest' }]").set("persistence.queue_depth", "10");
    let node = Node::start(options).await;
    add_sleeper(&node, "acme-ingest", "readings").await;
    connect(&node, "acme-sensor").await.publish_numbers("readings", 0..50).await;
    assert_eq!(resume(&node, "acme-ingest").await.0.receive().await.text(), "0");
}

#[tokio::test]
async fn reload_and_doctor_name_the_settings_that_a_mountpoint_bypasses() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |mountpoint: &str| {
        let text = format!(
            "listeners.tcp.default = {{ tenant = 'acme', mountpoint = '{mountpoint}' }}\n\
             history.air.topic = ['sensors/#']\nhistory.all.topic = ['#']\n\
             rules.check = {{ sql = 'SELECT * FROM \"sensors/#\" WHERE NOT is_json(payload)', actions = [{{ function = 'reject' }}] }}\n"
        );
        std::fs::write(&file, text).unwrap();
    };
    write("");
    let node = Node::start(NodeOptions { config_file: Some(file.path().into()), ..NodeOptions::single("n1") }).await;
    assert!(!node.ctl().run(&["doctor"]).await.stdout.contains("tenant_settings"));
    write("tenants/${tenant}/");
    let reload = node.ctl().run(&["conf", "reload"]).await;
    for output in [reload.stdout + &reload.stderr, node.ctl().run(&["doctor"]).await.stdout] {
        assert!(output.contains("the rule check") && output.contains("the history air"), "{output}");
        assert!(!output.contains("the history all"), "{output}");
    }
}
