//! The advice to operators about clients that are refused repeatedly. The command helps, and names no file that does
//! not exist.

use serde_json::Value;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, Will};
use tests::raw::Raw;
use tests::tokens::Tokens;
use tests::wait::{MAX_WAIT, eventually};

async fn alarm_advice(node: &Node, name: &str, subject: &str) -> (String, String) {
    let mut found = Value::Null;
    eventually(MAX_WAIT, "an alarm", async || {
        let alarms = node.ctl().run(&["alarms", "list"]).await.ok();
        let is_it = |alarm: &&Value| alarm["name"] == name && alarm["subject"] == subject;
        found = alarms.as_array().unwrap().iter().find(is_it).cloned().unwrap_or_default();
        if found.is_null() { Err(alarms.to_string()) } else { Ok(()) }
    })
    .await;
    let text = |field: &str| found[field].as_str().unwrap().to_owned();
    (text("what"), text("next"))
}

#[tokio::test]
async fn remedy_names_user_and_group() {
    let node = Node::start(NodeOptions::single("n1").set("auth.identities", "true")).await;
    let rules = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(rules.path(), "allow all all d/%u/#\n").unwrap();
    node.ctl().run(&["groups", "set", "pumps", &rules.path().display().to_string()]).await.ok();
    let add = async |words: &[&str]| {
        node.ctl().run(&[&["users", "add"], words].concat()).await.ok()["secret"].as_str().unwrap().to_owned()
    };
    let (member, alone) = (add(&["pump-1", "--group", "pumps"]).await, add(&["pump-2"]).await);
    let denied = PublishOut::new("plant/1", b"x", 0, 0).encode(Version::V5).repeat(5);
    for (name, secret) in [("pump-1", &member), ("pump-2", &alone)] {
        let mut client = Raw::connect(node.mqtt(), &Connect::v5(name).login(name, secret)).await;
        client.send(&denied).await;
        client.ping().await;
    }
    for _ in 0..5 {
        for name in ["pump-1", "unknown"] {
            Raw::try_connect(node.mqtt(), &Connect::v5("c").login(name, "wrong")).await;
        }
    }
    for (name, subject, next) in [
        ("forbidden", "pump-1", "brokerctl groups set pumps FILE"),
        ("forbidden", "pump-2", "brokerctl users edit --group GROUP pump-2"),
        ("login", "pump-1", "brokerctl users rotate pump-1"),
        ("login", "unknown", "brokerctl users add unknown"),
    ] {
        let (what, command) = alarm_advice(&node, name, subject).await;
        assert_eq!(command, next, "{what}");
        assert!(!what.contains("_file"), "{what}");
        assert_eq!(next.ends_with("FILE"), what.contains("replaces all rules"), "{what}");
    }
    let explained = node.ctl().run(&["authz", "explain", "pump-1", "publish", "plant/1"]).await.ok();
    assert_eq!(explained["next"], "brokerctl groups set pumps FILE", "{explained}");
}

#[tokio::test]
async fn remedy_fits_the_cause_of_a_refused_login() {
    let tokens = Tokens::default();
    let options = tokens.configure(NodeOptions::single("n1")).set("auth.sources", "identities,jwt");
    let node = Node::start(options).await;
    let add = async |words: &[&str]| {
        node.ctl().run(&[&["users", "add"], words].concat()).await.ok()["secret"].as_str().unwrap().to_owned()
    };
    let (fan, meter) = (add(&["fan"]).await, add(&["meter", "--client-id", "m1", "--client-id", "m2"]).await);
    add(&["shadowed"]).await;
    let forged = format!("{}AAAA", tokens.issue("pump", None));
    for _ in 0..5 {
        for connect in [
            Connect::v5("p").login("pump", &forged),
            Connect::v5("s").login("shadowed", &tokens.issue("shadowed", None)),
            Connect::v5("f").login("fan", &fan).will(Will::new("forbidden", "gone")),
            Connect::v5("m3").login("meter", &meter),
        ] {
            assert_ne!(Raw::try_connect(node.mqtt(), &connect).await.1.code, 0);
        }
    }
    for (user, cause, next) in [
        ("pump", "a valid token", "brokerctl trace user pump"),
        ("shadowed", "a user name that is not in the database", "brokerctl users show shadowed"),
        ("fan", "its will", "brokerctl trace client f"),
        ("meter", "ids that you leave out are refused", "brokerctl users show meter"),
    ] {
        let (what, command) = alarm_advice(&node, "login", user).await;
        assert!(what.contains(cause) && command == next, "{what} -> {command}");
    }
}
