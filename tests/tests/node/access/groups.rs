//! What a user of the built-in database may do without a group, and how users get groups.

use serde_json::{Value, json};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

fn options() -> NodeOptions {
    NodeOptions::single("n1").set("auth.identities", "true").set("persistence.backend", "disk")
}

async fn ctl(node: &Node, words: &str) -> Value {
    node.ctl().run(&words.split(' ').collect::<Vec<_>>()).await.ok()
}

async fn add_devices_group(node: &Node) -> tempfile::NamedTempFile {
    let rules = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(rules.path(), "allow all all d/%u/#\n").unwrap();
    ctl(node, &format!("groups set devices {}", rules.path().display())).await;
    rules
}

async fn connect(node: &Node, name: &str, added: &Value) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(name).login(name, added["secret"].as_str().unwrap())).await
}

#[tokio::test]
async fn user_without_group_has_no_permissions() {
    let node = Node::start(options()).await;
    let _rules = add_devices_group(&node).await;
    let added = node.ctl().table(&["users", "add", "new"]).await;
    assert!(added.stderr.contains("brokerctl users edit --group GROUP new"), "{added:?}");
    ctl(&node, "groups set nameless").await;
    let mut clients = Vec::new();
    for words in ["dev-2", "dev-3 --group nameless"] {
        let name = words.split(' ').next().unwrap();
        clients.push(connect(&node, name, &ctl(&node, &format!("users add {words}")).await).await);
    }
    for client in &mut clients {
        for filter in ["#", "+/#", "d/+/gps", "d/dev-1/gps", "$share/g/#"] {
            assert_eq!(client.subscribe(filter, 1).await, 0x87, "{filter}");
        }
    }
    let client = &mut clients[0];
    let edited = ctl(&node, "users edit dev-2 --group devices").await;
    assert_eq!(edited["nodes"][0]["closed"], 0, "its connection stays: {edited}");
    assert_eq!((client.subscribe("d/dev-2/cmd", 1).await, client.subscribe("d/dev-1/gps", 1).await), (1, 0x87));
    let shown = ctl(&node, "users show dev-2").await;
    assert_eq!((&shown["groups"], &shown["unrestricted"]), (&json!(["devices"]), &json!(false)), "{shown}");
    ctl(&node, "users limit dev-2 --messages-rate 50").await;
    ctl(&node, "users edit dev-2 --no-group").await;
    assert_eq!((client.subscribe("d/dev-2/cmd", 1).await, client.subscribe("#", 1).await), (0x87, 0x87));
    let unknown = node.ctl().run(&["users", "edit", "dev-2", "--group", "pumps"]).await;
    assert!(unknown.code == 4 && unknown.stderr.contains("no group `pumps`"), "{unknown:?}");
}

/// With `auth.unrestricted_users`, a node creates the same rows as version 0.1.0.
#[tokio::test]
async fn users_are_unrestricted_only_with_the_key() {
    let data = tempfile::tempdir().unwrap();
    let options = || options().set("node.data_dir", &data.path().display().to_string());
    let mut former = Node::start(options().set("auth.unrestricted_users", "true")).await;
    let added = ctl(&former, "users add old").await;
    former.terminate().await;
    let mut node = Node::start(options()).await;
    assert_eq!(connect(&node, "old", &added).await.subscribe("#", 1).await, 0x87);
    assert_eq!(ctl(&node, "users show old").await["unrestricted"], false);
    node.terminate().await;
    let node = Node::start(options().set("auth.unrestricted_users", "true")).await;
    let _rules = add_devices_group(&node).await;
    ctl(&node, "users limit old --messages-rate 1000").await;
    let mut old = connect(&node, "old", &added).await;
    assert_eq!(old.subscribe("#", 1).await, 1);
    assert_eq!(ctl(&node, "users show old").await["unrestricted"], true);
    ctl(&node, "users edit old --group devices").await;
    assert_eq!((old.subscribe("d/old/cmd", 1).await, old.subscribe("#", 1).await), (1, 0x87));
}
