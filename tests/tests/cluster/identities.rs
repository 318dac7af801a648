//! One user database for three nodes. A change at one node applies to all, even if one of them was offline.

use serde_json::Value;
use tests::cluster::Cluster;
use tests::node::Node;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::tokens::Tokens;
use tests::wait::{MAX_WAIT, eventually};

async fn start() -> Cluster {
    Cluster::start_with(3, |options| options.set("auth.identities", "true")).await
}

fn string_field(value: &Value, name: &str) -> String {
    value[name].as_str().unwrap_or_else(|| panic!("no {name} in {value}")).to_owned()
}

async fn connack_code(node: &Node, name: &str, secret: &str) -> u8 {
    Raw::try_connect(node.mqtt(), &Connect::v5(name).login(name, secret)).await.1.code
}

#[tokio::test]
async fn user_and_revocation_apply_on_every_node() {
    let cluster = start().await;
    let [first, second, third] = &cluster.nodes[..] else { panic!("three nodes") };
    let added = first.ctl().run(&["users", "add", "pump"]).await.ok();
    assert_eq!(added["nodes"].as_array().unwrap().len(), 3, "{added}");
    let secret = string_field(&added, "secret");
    let mut client = Raw::connect(second.mqtt(), &Connect::v5("pump").login("pump", &secret)).await;
    let revoked = third.ctl().run(&["users", "revoke", "pump", "--all"]).await.ok();
    let closed: u64 = revoked["nodes"].as_array().unwrap().iter().filter_map(|node| node["closed"].as_u64()).sum();
    assert_eq!(closed, 1, "the command ends when it is closed: {revoked}");
    assert_eq!(client.expect_close().await, Some(0x87));
    for node in &cluster.nodes {
        assert_eq!(connack_code(node, "pump", &secret).await, 0x86);
    }
}

#[tokio::test]
async fn revoked_tokens_close_connections_everywhere() {
    let tokens = Tokens::default();
    let cluster = Cluster::start_with(2, |options| tokens.configure(options)).await;
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    let token = tokens.issue("pump", Some(-5));
    let mut client = Raw::connect(second.mqtt(), &Connect::v5("pump").login("pump", &token)).await;
    let revoked = first.ctl().run(&["users", "revoke", "pump", "--tokens-before", "now"]).await.ok();
    assert_eq!(revoked["nodes"][1]["closed"], 1, "the command ends when it is closed: {revoked}");
    assert_eq!(client.expect_close().await, Some(0x87));
    assert_eq!((connack_code(first, "pump", &token).await, connack_code(second, "pump", &token).await), (0x86, 0x86));
}

#[tokio::test]
async fn returned_node_applies_missed_revocations() {
    check_catch_up(20).await;
}

/// Has enough users that one rotation needs several batches.
#[tokio::test]
#[ignore = "takes a minute"]
async fn returned_node_accepts_hundreds_of_rotations() {
    check_catch_up(500).await;
}

async fn check_catch_up(devices: usize) {
    let cluster = start().await;
    let [first, _, third] = &cluster.nodes[..] else { panic!("three nodes") };
    first.ctl().run(&["groups", "set", "sensors"]).await.ok();
    let thief = string_field(&first.ctl().run(&["users", "add", "thief"]).await.ok(), "secret");
    let names: Vec<String> = (0..devices).map(|number| format!("s{number:03}")).collect();
    // The thread of the user database has a low priority. A crowd of brokerctl processes would starve it.
    for some in names.chunks(3) {
        let add = |name: &String| {
            let (ctl, name) = (first.ctl(), name.clone());
            async move { string_field(&ctl.run(&["users", "add", &name, "--group", "sensors"]).await.ok(), "secret") }
        };
        tests::wait::spawn_all(some.iter().map(add)).await;
    }
    let directory = tempfile::tempdir().unwrap();
    let secrets = |file: &str| -> Vec<(String, String)> {
        let text_of = std::fs::read_to_string(directory.path().join(file)).unwrap();
        let lines = text_of.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.map(|line| (string_field(&line, "name"), string_field(&line, "secret"))).collect()
    };
    let rotate = async |file: &str| {
        let path = directory.path().join(file).display().to_string();
        first.ctl().run(&["users", "rotate", "--group", "sensors", "--rate", "1000", "--secrets", &path]).await
    };
    assert_eq!(rotate("old").await.code, 0);

    let mut client = Raw::connect(third.mqtt(), &Connect::v5("thief").login("thief", &thief)).await;
    third.pause();
    let revoked = first.ctl().run(&["users", "revoke", "thief", "--all"]).await;
    assert!(revoked.code == 3 && revoked.stderr.contains(third.name()), "{}: {}", revoked.code, revoked.stderr);
    let rotated = rotate("new").await;
    assert!([0, 3].contains(&rotated.code), "{}", rotated.stderr);
    third.resume();

    assert_eq!(client.expect_close().await, Some(0x87));
    assert_eq!(connack_code(third, "thief", &thief).await, 0x86);
    let (old, new) = (secrets("old"), secrets("new"));
    assert_eq!((old.len(), new.len()), (devices, devices));
    for (at, ((name, old), (_, new))) in old.iter().zip(&new).enumerate() {
        let node = &cluster.nodes[at % 3];
        assert_eq!(connack_code(node, name, old).await, 0, "{name} has not got the new secret yet");
        eventually(MAX_WAIT, "the new secret is taken too", async || match connack_code(node, name, new).await {
            0 => Ok(()),
            code => Err(format!("{name}: {code:#x}")),
        })
        .await;
    }
}
