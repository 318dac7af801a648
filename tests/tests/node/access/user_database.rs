//! The built-in user database on one node: who can log in with which credentials, and what happens to clients that lose
//! them.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use serde_json::Value;
use tests::binaries;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually};

fn options() -> NodeOptions {
    NodeOptions::single("n1").set("auth.identities", "true").set("persistence.backend", "disk")
}

async fn connack_code(node: &Node, connect: &Connect) -> u8 {
    Raw::try_connect(node.mqtt(), connect).await.1.code
}

async fn ctl(node: &Node, words: &str) -> Value {
    node.ctl().run(&words.split(' ').collect::<Vec<_>>()).await.ok()
}

fn string_field(value: &Value, name: &str) -> String {
    value[name].as_str().unwrap_or_else(|| panic!("no {name} in {value}")).to_owned()
}

#[tokio::test]
async fn device_secret_works_until_revoked() {
    let mut node = Node::start(options()).await;
    let added = ctl(&node, "users add sensor-17").await;
    let (secret, id) = (string_field(&added, "secret"), string_field(&added, "credential"));
    let sensor = |password: &str| Connect::v5("s17").persistent().login("sensor-17", password);
    assert_eq!(connack_code(&node, &sensor(&secret)).await, 0);
    assert_eq!(connack_code(&node, &sensor("wrong")).await, 0x86);
    assert_eq!(connack_code(&node, &sensor(&secret.replace('.', "x"))).await, 0x86);
    assert_eq!(connack_code(&node, &Connect::v5("s17").login("sensor-18", &secret)).await, 0x86);
    assert_eq!(connack_code(&node, &Connect::v5("s17")).await, 0x87, "no user name");

    let mode = node.data_dir().join("identities").metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700, "others may look into it");
    node.terminate().await;
    node.restart().await;
    let second = string_field(&ctl(&node, "users rotate sensor-17").await, "secret");
    let mut by_first = Raw::connect(node.mqtt(), &sensor(&secret)).await;
    let mut by_second = Raw::connect(node.mqtt(), &Connect::v5("other").login("sensor-17", &second)).await;
    let revoked = ctl(&node, &format!("users revoke sensor-17 {id}")).await;
    assert_eq!(revoked["nodes"][0]["closed"], 1, "{revoked}");
    assert_eq!(by_first.expect_close().await, Some(0x87));
    by_second.ping().await;
    assert_eq!(connack_code(&node, &sensor(&secret)).await, 0x86);
    let (_, connack) = Raw::connect_with_ack(node.mqtt(), &sensor(&second)).await;
    assert!(connack.session_present, "its session waited for it to come with what is taken");
}

#[tokio::test]
async fn password_file_precedes_the_database() {
    let files = AuthFiles::new(&["ann"], "allow all all #\n");
    let node = Node::start(files.node().set("auth.identities", "true")).await;
    for name in ["ann", "bob"] {
        let mut command = Command::new(binaries::brokerctl());
        command.args(["--endpoint", &format!("unix:{}", node.admin_socket().display())]);
        command.args(["users", "add", name, "--stdin"]).stdin(Stdio::piped()).stdout(Stdio::null());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(b"of the table\n").unwrap();
        assert!(child.wait().unwrap().success());
    }
    assert_eq!(connack_code(&node, &Connect::v5("a").login("ann", "ann")).await, 0);
    assert_eq!(connack_code(&node, &Connect::v5("a").login("ann", "of the table")).await, 0x86);
    assert_eq!(connack_code(&node, &Connect::v5("b").login("bob", "of the table")).await, 0);
    assert_eq!(connack_code(&node, &Connect::v5("b").login("bob", "bob")).await, 0x86);
}

#[tokio::test]
async fn device_keeps_session_when_moved_to_database() {
    let files = AuthFiles::new(&["pump", "fan"], "allow all all #\n");
    let node = Node::start(files.node().set("auth.identities", "true")).await;
    let pump = |password: &str| Connect::v5("p1").persistent().login("pump", password);
    let mut client = Raw::connect(node.mqtt(), &pump("pump")).await;
    let secret = string_field(&ctl(&node, "users add pump").await, "secret");
    client.ping().await;
    files.write_users(&["fan"]);
    ctl(&node, "auth reload").await;
    assert_eq!(client.expect_close().await, Some(0x87));
    assert_eq!(connack_code(&node, &pump("pump")).await, 0x86);
    let (_, connack) = Raw::connect_with_ack(node.mqtt(), &pump(&secret)).await;
    assert!(connack.session_present);
}

#[tokio::test]
async fn deleted_identity_leaves_no_session() {
    let node = Node::start(options()).await;
    let pump = |secret: &str| Connect::v5("pump").persistent().login("pump", secret);
    let secret = string_field(&ctl(&node, "users add pump").await, "secret");
    let mut client = Raw::connect(node.mqtt(), &pump(&secret)).await;
    ctl(&node, "users disable pump").await;
    assert_eq!(client.expect_close().await, Some(0x87));
    assert_eq!(connack_code(&node, &pump(&secret)).await, 0x86);
    ctl(&node, "users enable pump").await;
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &pump(&secret)).await;
    assert!(connack.session_present);

    ctl(&node, "users delete pump").await;
    assert_eq!(client.expect_close().await, Some(0x87));
    let next = string_field(&ctl(&node, "users add pump").await, "secret");
    assert_eq!(connack_code(&node, &pump(&secret)).await, 0x86, "what the one before had opens the next");
    let (_, connack) = Raw::connect_with_ack(node.mqtt(), &pump(&next)).await;
    assert!(!connack.session_present);
}

#[tokio::test]
async fn rollback_restores_the_old_secret() {
    let node = Node::start(options()).await;
    let fan = |id: &str, secret: &str| Connect::v5(id).login("fan", secret);
    let old = string_field(&ctl(&node, "users add fan").await, "secret");
    let new = string_field(&ctl(&node, "users rotate fan --keep-old 0s").await, "secret");
    let mut by_old = Raw::connect(node.mqtt(), &fan("old", &old)).await;
    assert_eq!(connack_code(&node, &fan("new", &new)).await, 0);
    assert_eq!(by_old.expect_close().await, Some(0x87), "who came in by the old one is closed");
    assert_eq!(connack_code(&node, &fan("old", &old)).await, 0x86);
    ctl(&node, "users rollback fan").await;
    assert_eq!(connack_code(&node, &fan("old", &old)).await, 0);
    assert_eq!(connack_code(&node, &fan("new", &new)).await, 0x86);
}

#[tokio::test]
async fn changed_group_applies_at_once() {
    let node = Node::start(options()).await;
    let files = AuthFiles::new(&[], "allow all all plant/#\n");
    let rules = files.rules().display().to_string();
    let refused = node.ctl().run(&["users", "add", "meter", "--group", "meters"]).await;
    assert!(refused.code == 4 && refused.stderr.contains("no group `meters`"), "{}", refused.stderr);
    node.ctl().run(&["groups", "set", "meters", &rules]).await.ok();
    let secret = string_field(&ctl(&node, "users add meter --group meters --client-id m1").await, "secret");
    let of_all = files.rules().with_extension("all");
    std::fs::write(&of_all, "allow all all #\n").unwrap();
    node.ctl().run(&["groups", "set", "all", &of_all.display().to_string()]).await.ok();
    let free = string_field(&ctl(&node, "users add free --group all").await, "secret");
    let meter = || Connect::v5("m1").persistent().login("meter", &secret);
    assert_eq!(connack_code(&node, &Connect::v5("m2").login("meter", &secret)).await, 0x87, "another client id");

    let mut client = Raw::connect(node.mqtt(), &meter()).await;
    assert_eq!(client.subscribe("plant/1", 1).await, 1);
    assert_eq!(client.subscribe("plant/2", 1).await, 1);
    assert_eq!(client.subscribe("office", 1).await, 0x87);
    client.disconnect().await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("free").login("free", &free)).await;
    publisher.publish("plant/1", b"one", 1).await;
    publisher.publish("plant/2", b"two", 1).await;
    files.write_rules("allow all all plant/2\n");
    node.ctl().run(&["groups", "set", "meters", &rules]).await.ok();
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &meter()).await;
    assert!(connack.session_present);
    assert_eq!(client.receive().await.text(), "two");
    client.expect_silence().await;
}

#[tokio::test]
async fn group_rotation_resumes_from_its_file() {
    let node = Node::start(options()).await;
    ctl(&node, "groups set sensors").await;
    for number in 0..5 {
        ctl(&node, &format!("users add s{number} --group sensors")).await;
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("new.ndjson");
    let file = path.display().to_string();
    let rotate = ["users", "rotate", "--group", "sensors", "--secrets", &file];
    assert_eq!(node.ctl().run(&rotate).await.code, 0);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let lines = || -> Vec<Value> {
        std::fs::read_to_string(&path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    assert_eq!(lines().len(), 5);
    assert_eq!(node.ctl().run(&rotate).await.code, 2, "the file of another rotation is not written over");

    // As if the rotation had been interrupted in the third line.
    let whole = std::fs::read_to_string(&path).unwrap();
    let cut = whole.match_indices('\n').nth(1).unwrap().0 + 20;
    std::fs::write(&path, &whole[..cut]).unwrap();
    assert_eq!(node.ctl().run(&[&rotate[..], &["--resume"]].concat()).await.code, 0);
    let found = lines();
    assert_eq!(found.len(), 5, "{found:?}");
    for line in &found {
        let (name, secret) = (string_field(line, "name"), string_field(line, "secret"));
        assert_eq!(connack_code(&node, &Connect::v5(&name).login(&name, &secret)).await, 0, "{name}");
    }
    eventually(MAX_WAIT, "all have adopted", async || {
        let late = ctl(&node, "users list --never-used").await;
        if late.as_array().is_some_and(Vec::is_empty) { Ok(()) } else { Err(late.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn user_database_is_off_by_default() {
    let node = Node::start(NodeOptions::single("n1")).await;
    assert!(!node.data_dir().join("identities").exists());
    let refused = node.ctl().run(&["users", "add", "ann"]).await;
    assert!(
        refused.code != 0 && refused.stderr.contains("auth.identities = true"),
        "{}: {}",
        refused.code,
        refused.stderr
    );
    assert_eq!(connack_code(&node, &Connect::v5("c").login("anybody", "anything")).await, 0);
}
