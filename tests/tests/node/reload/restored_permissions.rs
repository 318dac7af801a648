//! A withdrawn permission ends at once, and a restored one works again.

use tests::packet;
use tests::users::AuthFiles;

use super::*;

const RULES: &str = "allow all all meters/#\n";
const MISTAKE: &str = "allow all publish meters/#\n";

async fn reload(node: &Node, files: &AuthFiles, rules: &str) {
    files.write_rules(rules);
    node.ctl().run(&["auth", "reload"]).await.ok();
}

fn collector() -> Connect {
    Connect::v5("collector").login("ann", "ann").persistent()
}

async fn publish(node: &Node, text: &str) {
    Raw::connect(node.mqtt(), &Connect::v5("meter").login("ann", "ann"))
        .await
        .publish("meters/1", text.as_bytes(), 1)
        .await;
}

#[tokio::test]
async fn subscription_resumes_after_a_brief_denial() {
    let files = AuthFiles::new(&["ann"], RULES);
    let node = Node::start(files.node().set("mqtt.exclusive_subscription", "true")).await;
    for filter in ["meters/#", "$share/g/meters/#", "$exclusive/meters/#"] {
        let mut client = Raw::connect(node.mqtt(), &collector()).await;
        assert_eq!(client.subscribe(filter, 1).await, 1);
        reload(&node, &files, MISTAKE).await;
        publish(&node, "denied").await;
        assert_eq!(node.ctl().run(&["subscriptions", "list"]).await.ok(), serde_json::json!([]));
        reload(&node, &files, RULES).await;
        publish(&node, "allowed").await;
        let message = client.receive().await;
        assert_eq!((message.text(), message.qos), ("allowed", 1), "{filter}");

        reload(&node, &files, MISTAKE).await;
        assert_eq!(client.unsubscribe(filter).await, [0]);
        reload(&node, &files, RULES).await;
        publish(&node, "unwanted").await;
        client.expect_silence().await;
        client.send(packet::DISCONNECT).await;
    }
}

#[tokio::test]
async fn operator_ends_a_suspended_subscription_for_good() {
    let files = AuthFiles::new(&["ann"], RULES);
    let mut node = Node::start(files.node().set("persistence.backend", "disk")).await;
    let mut client = Raw::connect(node.mqtt(), &collector()).await;
    client.subscribe("meters/#", 1).await;
    client.subscribe("$share/g/meters/#", 1).await;
    reload(&node, &files, MISTAKE).await;
    node.ctl().run(&["subscriptions", "del", "collector", "$share/g/meters/#"]).await.ok();
    client.disconnect().await;
    node.ctl().run(&["subscriptions", "del", "collector", "meters/#"]).await.ok();
    node.kill9();
    node.restart().await;
    reload(&node, &files, RULES).await;
    publish(&node, "unwanted").await;
    let (mut client, connack) = Raw::try_connect(node.mqtt(), &collector()).await;
    assert!(connack.session_present);
    client.expect_silence().await;
}

#[tokio::test]
async fn offline_member_keeps_its_jobs_through_a_denial() {
    let files = AuthFiles::new(&["ann"], RULES);
    let node = Node::start(files.node()).await;
    let mut client = Raw::connect(node.mqtt(), &collector()).await;
    client.subscribe("$share/g/meters/#", 1).await;
    client.disconnect().await;
    publish(&node, "job").await;
    reload(&node, &files, MISTAKE).await;
    reload(&node, &files, RULES).await;
    assert_eq!(Raw::connect(node.mqtt(), &collector()).await.receive().await.text(), "job");
}

#[tokio::test]
async fn offline_client_keeps_its_queue_through_a_denial_and_a_restart() {
    let files = AuthFiles::new(&["ann"], RULES);
    let mut node = Node::start(files.node().set("persistence.backend", "disk")).await;
    let mut client = Raw::connect(node.mqtt(), &collector()).await;
    client.subscribe("meters/#", 1).await;
    client.disconnect().await;
    publish(&node, "before").await;
    reload(&node, &files, MISTAKE).await;
    node.restart().await;
    publish(&node, "denied").await;
    reload(&node, &files, RULES).await;
    publish(&node, "after").await;
    let mut client = Raw::connect(node.mqtt(), &collector()).await;
    assert_eq!([client.receive().await.text(), client.receive().await.text()], ["before", "after"]);
}

#[tokio::test]
async fn subscription_resumes_when_its_group_or_the_open_default_returns() {
    let (files, rules) = (AuthFiles::new(&["ann"], MISTAKE), secret_file(RULES));
    let users = format!("auth.password_file = '{}'\n", files.passwords().display());
    let it = ConfiguredNode::start(&users).await;
    let mut client = Raw::connect(it.node.mqtt(), &collector()).await;
    client.subscribe("meters/#", 1).await;
    it.reload(&format!("{users}auth.acl_file = '{}'", files.rules().display())).await;
    publish(&it.node, "denied").await;
    it.reload(&users).await;
    publish(&it.node, "allowed").await;
    assert_eq!(client.receive().await.text(), "allowed");

    let node = ConfiguredNode::start("auth.identities = true").await.node;
    let set_group = async || node.ctl().run(&["groups", "set", "readers", rules.path().to_str().unwrap()]).await.ok();
    set_group().await;
    let added = node.ctl().run(&["users", "add", "bob", "--group", "readers"]).await.ok();
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("b").login("bob", added["secret"].as_str().unwrap())).await;
    client.subscribe("meters/#", 1).await;
    node.ctl().run(&["groups", "delete", "readers"]).await.ok();
    assert_eq!(client.try_publish("meters/1", b"denied").await, NOT_AUTHORIZED);
    set_group().await;
    client.publish("meters/1", b"allowed", 1).await;
    assert_eq!(client.receive().await.text(), "allowed");
}

#[tokio::test]
async fn changed_password_closes_only_its_connections() {
    let files = AuthFiles::new(&["ann", "bob"], RULES);
    let node = Node::start(files.node()).await;
    let login = async |name| Raw::connect(node.mqtt(), &Connect::v5(name).login(name, name).persistent()).await;
    let (mut ann, mut bob) = (login("ann").await, login("bob").await);
    reload(&node, &files, RULES).await;
    assert_eq!(ann.subscribe("meters/#", 1).await, 1);
    files.rehash_user("ann");
    reload(&node, &files, RULES).await;
    assert_eq!(ann.expect_close().await, Some(NOT_AUTHORIZED));
    bob.publish("meters/1", b"queued", 1).await;
    let mut ann = login("ann").await;
    assert_eq!(ann.receive().await.text(), "queued");
    reload(&node, &files, RULES).await;
    assert_eq!([ann.ping_or_close().await, bob.ping_or_close().await], [None, None]);
}
