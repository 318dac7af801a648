//! `bridges rejected`, with a broker that rejects messages.

use serde_json::{Value, json};
use tests::ctl::CtlOutput;
use tests::mock_broker::{BridgeConn, MockBroker};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use crate::terminal::on_terminal;

const PAYLOAD_FORMAT_INVALID: u8 = 0x99;
const ACCEPTED: &str = "a/accepted";

async fn run_rejected_command(node: &Node, line: &str) -> CtlOutput {
    let words: Vec<_> = ["bridges", "rejected", "cloud"].into_iter().chain(line.split_whitespace()).collect();
    node.ctl().run(&words).await
}

async fn wait_for_rows(node: &Node, count: usize) -> Vec<Value> {
    eventually(MAX_WAIT, "the dead-letter queue has its size", async || {
        let listed = run_rejected_command(node, "").await;
        listed.json.as_array().filter(|rows| rows.len() == count).cloned().ok_or(listed.stderr)
    })
    .await
}

async fn reject_all_but_accepted_topic(visit: &mut BridgeConn) {
    while let Some(message) = visit.message().await {
        let [high, low] = message.id.to_be_bytes();
        let code = if message.topic == ACCEPTED { 0 } else { PAYLOAD_FORMAT_INVALID };
        visit.send(&[0x40, 3, high, low, code]).await;
    }
}

/// Starts a node whose dead-letter queue has these messages, and returns their ids.
async fn node_with_dead_letters(cloud: &MockBroker, messages: &[(&str, &[u8])]) -> (Node, BridgeConn, Vec<String>) {
    let options = NodeOptions::single("n1")
        .set("bridges.cloud.address", &format!("mqtt://{}", cloud.address()))
        .set("bridges.cloud.topic", "['a/#']");
    let node = Node::start(options).await;
    let mut visit = cloud.accept(&[]).await;
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    let publishing = async {
        for (topic, payload) in messages {
            device.publish(topic, payload, 1).await;
            // While the remote broker accepts nothing, the bridge counts as down and keeps its messages.
            device.publish(ACCEPTED, b"", 1).await;
        }
        wait_for_rows(&node, messages.len()).await
    };
    let rows = tokio::select! {
        rows = publishing => rows,
        () = reject_all_but_accepted_topic(&mut visit) => panic!("the bridge has closed its connection"),
    };
    (node, visit, rows.iter().map(|row| row["id"].as_str().unwrap().to_owned()).collect())
}

#[tokio::test]
async fn rejected_messages_are_safe_to_print() {
    let (cloud, long) = (MockBroker::start().await, format!("a/{}", "building-7/".repeat(20)));
    let (node, _visit, ids) = node_with_dead_letters(&cloud, &[("a/text", b"\x1b[2J"), (&long, b"\xff\x00")]).await;
    let table = on_terminal(&node, "bridges rejected cloud").await;
    assert!(table.lines().all(|line| line.chars().count() <= 80), "{table}");
    assert!(ids.iter().all(|id| table.contains(id)) && table.contains("REASON"), "{table}");
    let shown = on_terminal(&node, &format!("bridges rejected cloud show {}", ids[0])).await;
    assert!(shown.ends_with(": \\u{1b}[2J\n"), "{shown}");
    assert_eq!(run_rejected_command(&node, &format!("show {}", ids[0])).await.ok()["payload"], "\x1b[2J");
    assert_eq!(run_rejected_command(&node, &format!("show {}", ids[1])).await.ok()["payload_base64"], "/wA=");
    assert_eq!(on_terminal(&node, "-o csv bridges rejected cloud list --topic a/text").await.lines().count(), 2);
    assert_eq!(node.ctl().run(&["bridges", "list"]).await.ok()[0]["rejected"], 2);
}

#[tokio::test]
async fn retry_and_drop_select_messages() {
    let cloud = MockBroker::start().await;
    let (node, mut visit, ids) =
        node_with_dead_letters(&cloud, &[("a/1", b"1"), ("a/2", b"2"), ("a/3", b"3"), ("a/4", b"4")]).await;
    for line in ["drop", "drop --all", "drop --topic a/#", "retry", "retry --topic a/#/b", "show 7"] {
        assert_eq!(run_rejected_command(&node, line).await.code, 2, "{line}");
    }
    assert_eq!(run_rejected_command(&node, "retry --topic a/2").await.ok(), json!({ "name": "cloud", "retrying": 1 }));
    loop {
        let message = visit.message().await.unwrap();
        visit.acknowledge(&message).await;
        if message.topic != ACCEPTED {
            break assert_eq!(message.text(), "2");
        }
    }
    wait_for_rows(&node, 3).await;
    assert_eq!(run_rejected_command(&node, &format!("show {}", ids[1])).await.code, 4);
    let partly = run_rejected_command(&node, &format!("drop {} {}", ids[0], ids[1])).await;
    assert_eq!((partly.code, &partly.json["dropped"]), (4, &json!(1)), "{partly:?}");
    assert_eq!(run_rejected_command(&node, "drop --all --yes").await.ok()["dropped"], 2);
    wait_for_rows(&node, 0).await;
}

#[tokio::test]
async fn long_dead_letter_queue_is_listed_in_pages() {
    let cloud = MockBroker::start().await;
    let (node, _visit, ids) = node_with_dead_letters(&cloud, &vec![("a/1", &b"x"[..]); 1500]).await;
    assert_eq!(ids.iter().collect::<std::collections::HashSet<_>>().len(), 1500);
    let limited = run_rejected_command(&node, "--limit 1200").await;
    assert!(limited.stderr.contains("--limit 0"), "{}", limited.stderr);
    assert_eq!(limited.ok().as_array().unwrap().len(), 1200);
}
