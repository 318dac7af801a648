use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

#[tokio::test]
async fn user_has_own_rules_until_removed() {
    let node = Node::start(NodeOptions::single("n1").set("auth.identities", "true")).await;
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let (group, own) = (file("group", "deny all all secret\nallow all all #\n"), file("own", "allow all all secret\n"));
    node.ctl().run(&["groups", "set", "sensors", &group]).await.ok();
    let added = node.ctl().run(&["users", "add", "ann", "--group", "sensors", "--client-id", "c"]).await.ok();
    let login = Connect::v5("c").login("ann", added["secret"].as_str().unwrap());
    let mut client = Raw::connect(node.mqtt(), &login).await;
    assert_eq!(client.subscribe("secret", 0).await, 0x87, "by the group");

    node.ctl().run(&["users", "rules", "ann", &own]).await.ok();
    assert_eq!(client.subscribe("secret", 0).await, 0, "its own come first");
    let shown = node.ctl().run(&["users", "show", "ann"]).await.ok();
    assert_eq!(shown["rules"], serde_json::json!(["allow all all secret"]));
    assert_eq!(shown["client_ids"], serde_json::json!(["c"]), "what else is said of it stays");

    let wrong = node.ctl().run(&["users", "rules", "ann", &file("wrong", "allow all read secret\n")]).await;
    assert!(wrong.stderr.contains("`read` is not one of publish, subscribe and all"), "{}", wrong.stderr);
    node.ctl().run(&["users", "rules", "ann", &file("none", "")]).await.ok();
    client.unsubscribe("secret").await;
    assert_eq!(client.subscribe("secret", 0).await, 0x87, "by the group again");
}
