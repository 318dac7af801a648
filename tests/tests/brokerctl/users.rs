//! `brokerctl users add --names`, which adds a list of users.

use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tests::binaries;
use tests::ctl::CtlOutput;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

async fn node() -> Node {
    Node::start(NodeOptions::single("n1").set("auth.identities", "true")).await
}

async fn add(node: &Node, names: &str) -> CtlOutput {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), names).unwrap();
    node.ctl().table(&["users", "add", "--names", file.path().to_str().unwrap()]).await
}

async fn connack_code(node: &Node, name: &str, secret: &str) -> u8 {
    Raw::try_connect(node.mqtt(), &Connect::v5(name).login(name, secret)).await.1.code
}

#[tokio::test]
async fn fleet_gets_secrets_as_csv() {
    let node = node().await;
    node.ctl().run(&["users", "add", "pump-7"]).await.ok();
    let names: String = (0..10_000).map(|number| format!("pump-{number}\n")).collect();
    let added = add(&node, &names).await;
    assert_eq!(added.code, 0, "{}", added.stderr);
    assert!(added.stderr.contains("line 8: `pump-7` exists\n9999 users added, 1 existed"), "{}", added.stderr);
    let lines: Vec<Vec<&str>> = added.stdout.lines().map(|line| line.split(',').collect()).collect();
    assert_eq!((lines.len(), &lines[0][..]), (10_000, &["name", "secret", "credential"][..]));
    let last = &lines[9999];
    assert_eq!((last[0], connack_code(&node, last[0], last[1]).await), ("pump-9999", 0));

    let again = add(&node, &names).await;
    assert_eq!((again.code, again.stdout.lines().count()), (0, 1), "{}", again.stderr);
    assert!(again.stderr.contains("and 9980 more\n0 users added, 10000 existed"), "{}", again.stderr);
}

#[tokio::test]
async fn limited_list_says_that_there_are_more() {
    let node = node().await;
    assert_eq!(add(&node, "ann\nbob\n").await.code, 0);
    for (limit, has_more) in [("1", true), ("2", false)] {
        let listed = node.ctl().table(&["users", "list", "--limit", limit]).await;
        assert_eq!(listed.stderr.contains("there are more"), has_more, "{listed:?}");
    }
}

#[tokio::test]
async fn bad_line_adds_nobody() {
    let node = node().await;
    let long = "x".repeat(2000);
    for (names, exit, why) in [
        ("ann\nbob,hall\n", 1, "line 2: has several columns"),
        ("ann\nbob\nann\n", 1, "line 3: this name is already used, in line 1"),
        (&*format!("ann\n\n{long}\n"), 1, "line 3: a name can have at most"),
        ("# nobody\n", 2, "contains no names"),
    ] {
        let refused = add(&node, names).await;
        assert_eq!((refused.code, refused.stdout.as_str()), (exit, ""), "{}", refused.stderr);
        assert!(refused.stderr.contains(why), "{why}: {}", refused.stderr);
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "ann\nbob\n").unwrap();
    let arguments = ["users", "add", "--group", "pumps", "--names", file.path().to_str().unwrap()];
    let refused = node.ctl().table(&arguments).await;
    assert!(refused.code == 4 && refused.stderr.starts_with("brokerctl: there is no group `pumps`"), "{refused:?}");
    assert_eq!(node.ctl().run(&["users", "list"]).await.ok(), json!([]));
}

#[tokio::test]
async fn names_come_from_standard_input() {
    let node = node().await;
    let mut command = Command::new(binaries::brokerctl());
    command.args(["--endpoint", &format!("unix:{}", node.admin_socket().display())]);
    command.args(["-o", "json", "users", "add", "--names", "-"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"ann\nbob\n").unwrap();
    let added: Value = serde_json::from_slice(&child.wait_with_output().unwrap().stdout).unwrap();
    assert_eq!((&added["existing"], &added["users"][0]["name"]), (&json!([]), &json!("ann")), "{added}");
    assert_eq!(connack_code(&node, "bob", added["users"][1]["secret"].as_str().unwrap()).await, 0);
}
