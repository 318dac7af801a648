//! `node.reload_on_change`, and the alarms that it leaves behind.

use tests::node::{Node, NodeOptions};
use tests::wait::{MAX_WAIT, eventually};

use super::ConfiguredNode;

async fn wait_for_column(node: &Node, words: &[&str], field: &str, expected: &[&str]) {
    eventually(MAX_WAIT, &words.join(" "), async || {
        let rows = node.ctl().run(words).await.ok();
        let found = Vec::from_iter(rows.as_array().unwrap().iter().map(|row| row[field].as_str().unwrap()));
        (found == expected).then_some(()).ok_or(rows.to_string())
    })
    .await;
}

#[tokio::test]
async fn changed_file_reloads_or_raises_alarm() {
    let options = NodeOptions::single("n1").set("node.reload_on_change", "true").set("node.zone", "");
    let mut one = ConfiguredNode::start_with(options, "mqtt.max_inflight = 5").await;
    one.write("mqtt.max_inflight = -1");
    wait_for_column(&one.node, &["alarms", "list"], "name", &["reload_failed"]).await;
    wait_for_column(&one.node, &["conf", "get", "mqtt.max_inflight"], "value", &["5"]).await;
    one.write("mqtt.max_inflight = 6");
    wait_for_column(&one.node, &["conf", "get", "mqtt.max_inflight"], "value", &["6"]).await;
    wait_for_column(&one.node, &["alarms", "list"], "name", &[]).await;
    one.node.terminate().await;
    one.node.restart().await;
    wait_for_column(&one.node, &["alarms", "history"], "name", &["reload_failed"]).await;
}

/// On Kubernetes, a Secret can arrive after the ConfigMap that names it.
#[tokio::test]
async fn reload_retries_until_missing_file_appears() {
    let options = NodeOptions::single("n1").set("node.reload_on_change", "true");
    let (one, folder) = (ConfiguredNode::start_with(options, "").await, tempfile::tempdir().unwrap());
    let acl = folder.path().join("acl");
    one.write(&format!("mqtt.max_inflight = 6\nauth.acl_file = {acl:?}"));
    wait_for_column(&one.node, &["alarms", "list"], "name", &["reload_failed"]).await;
    std::fs::write(acl, "allow all all #").unwrap();
    wait_for_column(&one.node, &["conf", "get", "mqtt.max_inflight"], "value", &["6"]).await;
}
