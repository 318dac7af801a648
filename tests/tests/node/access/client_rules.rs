//! Rules from `brokerctl authz rules` for a client id and for all clients, beside those of the user and of its groups.

use serde_json::json;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

#[tokio::test]
async fn client_id_rules_come_first() {
    let node = Node::start(NodeOptions::single("n1").set("auth.identities", "true")).await;
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let ctl = async |words: &[&str]| node.ctl().run(words).await.ok();
    let lines = |of: &str| format!("deny all all before-{of}\nallow all all {of}\nallow all all before-all\n");
    let [client, user, group, all] = ["client", "user", "group", "all"].map(|of| file(of, &lines(of)));
    ctl(&["groups", "set", "g", &group]).await;
    let secret = ctl(&["users", "add", "ann", "--group", "g"]).await["secret"].as_str().unwrap().to_owned();
    ctl(&["users", "rules", "ann", &user]).await;
    let mut pump = Raw::connect(node.mqtt(), &Connect::v5("pump").login("ann", &secret)).await;
    assert_eq!((pump.subscribe("before-client", 0).await, pump.subscribe("all", 0).await), (0x87, 0x87));
    ctl(&["authz", "rules", "client", "pump", &client]).await;
    ctl(&["authz", "rules", "all", &all]).await;

    let explain = async |topic: &str| {
        let words = ["authz", "explain", "ann", "subscribe", topic, "--client-id", "pump"];
        let table = node.ctl().table(&words).await;
        assert_eq!(table.code, 0, "{}", table.stderr);
        table.stdout.trim().to_owned()
    };
    for (topic, code, said) in [
        ("client", 0, "allowed: rule 2 of the client id: allow all all client"),
        ("before-client", 0x87, "denied: rule 1 of the client id: deny all all before-client"),
        ("user", 0, "allowed: rule 2 of the user: allow all all user"),
        ("group", 0, "allowed: group g, rule 2: allow all all group"),
        ("all", 0, "allowed: rule 2 for all: allow all all all"),
        ("before-all", 0, "allowed: rule 3 of the client id: allow all all before-all"),
        ("else", 0x87, "denied: no rule matches, so access is denied"),
    ] {
        assert_eq!((explain(topic).await.as_str(), pump.subscribe(topic, 0).await), (said, code), "{topic}");
    }
    let listed = ctl(&["authz", "rules", "list"]).await;
    assert_eq!((&listed[0]["client_id"], &listed[1]["of"]), (&json!("pump"), &json!("all")), "{listed}");
    assert_eq!(ctl(&["authz", "rules", "client", "pump"]).await["rules"][1], "allow all all client");

    let wrong = node.ctl().run(&["authz", "rules", "all", &file("wrong", "allow all read a\n")]).await;
    assert!(wrong.stderr.contains("`read` is not one of publish, subscribe and all"), "{}", wrong.stderr);
    let none = file("none", "");
    ctl(&["authz", "rules", "client", "pump", &none]).await;
    ctl(&["authz", "rules", "all", &none]).await;
    assert_eq!(ctl(&["authz", "rules", "list"]).await, json!([]));
    assert_eq!((pump.subscribe("client", 0).await, pump.subscribe("user", 0).await), (0x87, 0));
}
