//! Bridges to an HTTP server.

use serde_json::Value;
use tests::cluster::metric;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};
use tests::webhook::Webhook;

use super::refusals::wait_for_error;
use super::{bridge_row, wait_for_row};

fn options(shop: &Webhook) -> NodeOptions {
    NodeOptions::single("b1")
        .set("bridges.cloud.address", &format!("http://{}/mqtt", shop.address()))
        .set("bridges.cloud.topic", "['orders/#']")
}

async fn device(node: &Node) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5("device")).await
}

fn payloads(messages: &[Value]) -> Vec<&str> {
    messages.iter().map(|message| message["payload"].as_str().unwrap()).collect()
}

fn ids(messages: &[Value]) -> Vec<&str> {
    messages.iter().map(|message| message["id"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn client_text_cannot_inject_headers() {
    let mut shop = Webhook::start().await;
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(secret.path(), "hunter2\n").unwrap();
    let password = secret.path().display().to_string();
    let node = Node::start(options(&shop).set("bridges.cloud.remote_password_file", &password)).await;
    shop.request().await;
    shop.respond(200).await;
    let mut device = device(&node).await;
    let text = "a\"}]\r\nX-Admin: yes\r\n\r\n";
    device.publish("orders/\"x", text.as_bytes(), 0).await;
    let request = shop.request().await;
    assert!(request.head.starts_with("POST /mqtt HTTP/1.1\r\n"), "{}", request.head);
    assert!(request.head.contains("\r\nauthorization: Bearer hunter2"), "{}", request.head);
    assert!(!request.head.contains("X-Admin"), "{}", request.head);
    let message = &request.messages[0];
    assert_eq!((&message["topic"], &message["payload"]), (&"orders/\"x".into(), &text.into()));
    assert_eq!((&message["qos"], &message["retain"]), (&0.into(), &false.into()));
    assert!(message["at"].as_u64().unwrap() > 1_700_000_000_000, "{message}");
    shop.respond(204).await;
    wait_for_row(&node, "sent", 1).await;
    assert_eq!(bridge_row(&node).await["kind"], "http");
    let shown = node.ctl().run(&["conf", "show"]).await.stdout + &node.log();
    assert!(!shown.contains("hunter2"), "{shown}");
}

/// A message leaves the queue only after its acknowledgement, and keeps its id.
#[tokio::test]
async fn repeated_messages_keep_their_ids() {
    let mut shop = Webhook::start().await.timeout(tests::cluster::CONVERGE_TIMEOUT);
    let mut node = Node::start(options(&shop).set("persistence.backend", "disk")).await;
    let mut device = device(&node).await;
    for number in 0..5 {
        device.publish("orders/a", number.to_string().as_bytes(), (number + 1) % 2).await;
    }
    let first = shop.messages().await;
    node.kill9();
    shop.disconnect();
    node.restart().await;
    let again = shop.messages().await;
    let common = first.len().min(again.len());
    assert_eq!(ids(&first)[..common], ids(&again)[..common]);
    assert_eq!(payloads(&again)[..common], ["0", "1", "2", "3", "4"][..common]);
    shop.disconnect();
    let mut seen = Vec::new();
    while seen.len() < 5 {
        let messages = shop.messages().await;
        shop.respond(200).await;
        seen.extend(messages);
    }
    assert_eq!(payloads(&seen), ["0", "1", "2", "3", "4"]);
    assert_eq!(ids(&seen)[..common], ids(&first)[..common]);
    assert_eq!(ids(&seen).into_iter().collect::<std::collections::BTreeSet<_>>().len(), 5);
    wait_for_row(&node, "waiting", 0).await;
}

#[tokio::test]
async fn only_the_refused_message_is_rejected() {
    let mut shop = Webhook::start().await;
    let node = Node::start(options(&shop)).await;
    let mut device = device(&node).await;
    device.publish("orders/a", b"first", 1).await;
    assert_eq!(payloads(&shop.messages().await), ["first"]);
    // These wait for the answer, and then form one batch.
    for text in ["1", "2", "bad", "3", "4"] {
        device.publish(if text == "bad" { "orders/bad" } else { "orders/a" }, text.as_bytes(), 1).await;
    }
    shop.respond(200).await;
    let (mut accepted, mut largest) = (Vec::new(), 0);
    while accepted.len() < 4 {
        let messages = shop.messages().await;
        largest = largest.max(messages.len());
        let is_bad = payloads(&messages).contains(&"bad");
        shop.respond(if is_bad { 422 } else { 200 }).await;
        accepted.extend(messages.into_iter().filter(|_| !is_bad));
    }
    assert_eq!(payloads(&accepted), ["1", "2", "3", "4"]);
    assert!(largest > 1, "messages of the same time form a batch");
    wait_for_row(&node, "waiting", 0).await;
    assert_eq!(bridge_row(&node).await["refused"], 1);
    eventually(MAX_WAIT, "an alarm names the topic and the answer", async || {
        let alarms = node.ctl().run(&["alarms"]).await.ok().to_string();
        let is_told = alarms.contains("bridge_refused") && alarms.contains("orders/bad") && alarms.contains("422");
        if is_told { Ok(()) } else { Err(alarms) }
    })
    .await;
}

/// Otherwise, a wrong path could empty the queue.
#[tokio::test]
async fn nothing_is_skipped_if_all_is_refused() {
    let mut shop = Webhook::start().await;
    let node = Node::start(options(&shop)).await;
    let mut device = device(&node).await;
    for _ in 0..3 {
        device.publish("orders/a", b"x", 1).await;
    }
    let refusing = tokio::spawn(async move {
        loop {
            shop.request().await;
            shop.respond(400).await;
        }
    });
    wait_for_error(&node, "accepts no message, and refuses one to `orders/a`: the server answers 400").await;
    wait_for_row(&node, "waiting", 3).await;
    assert_eq!(bridge_row(&node).await["refused"], 0);
    refusing.abort();
}

#[tokio::test]
async fn other_statuses_count_as_an_outage() {
    for (answer, wanted) in [
        ("HTTP/1.1 301 Moved\r\nlocation: /x\r\ncontent-length: 0\r\n\r\n", "bridges follow no redirects"),
        ("HTTP/1.1 401 No\r\ncontent-length: 0\r\n\r\n", "the server answers 401 Unauthorized"),
        ("HTTP/1.1 503 No\r\ncontent-length: 0\r\n\r\n", "the server answers 503 Service Unavailable"),
        ("SSH-2.0-OpenSSH_9.2\r\n", "no answer from http://"),
        ("", "no answer from http://"),
    ] {
        let mut shop = Webhook::start().await;
        let node = Node::start(options(&shop)).await;
        let mut device = device(&node).await;
        device.publish("orders/a", b"x", 1).await;
        let messages = shop.messages().await;
        shop.send(answer.as_bytes()).await;
        shop.disconnect();
        // A broken connection is tried once more at once, with a new one.
        if wanted.starts_with("no answer") {
            assert_eq!(ids(&shop.request().await.messages), ids(&messages));
            shop.send(answer.as_bytes()).await;
            shop.disconnect();
        }
        wait_for_error(&node, wanted).await;
        assert_eq!(ids(&shop.messages().await), ids(&messages));
        shop.respond(200).await;
        wait_for_row(&node, "waiting", 0).await;
    }
}

#[tokio::test]
async fn hanging_server_delays_no_publisher() {
    let mut shop = Webhook::start().await;
    let node = Node::start(options(&shop)).await;
    let mut device = device(&node).await;
    device.publish("orders/a", b"0", 1).await;
    assert_eq!(payloads(&shop.messages().await), ["0"]);
    device.publish_numbers("orders/a", 1..2500).await;
    assert_eq!(metric(&node, "delivery.publishers_waited").await, 0);
    assert_eq!(bridge_row(&node).await["state"], "up");
    shop.respond(200).await;
    let mut next = 1;
    while next < 2500 {
        for payload in payloads(&shop.messages().await) {
            assert_eq!(payload, next.to_string(), "in order, and nothing was dropped");
            next += 1;
        }
        shop.respond(200).await;
    }
}

#[tokio::test]
async fn test_command_reports_the_error() {
    let mut shop = Webhook::start().await;
    let node = Node::start(options(&shop)).await;
    assert_eq!(shop.request().await.messages.len(), 0);
    shop.respond(200).await;
    wait_for_row(&node, "state", "up").await;
    for (status, code, wanted) in [(204, 0, "works"), (400, 0, "works"), (403, 1, "the server answers 403 Forbidden")] {
        let ctl = node.ctl();
        let (ran, ()) = tokio::join!(ctl.run(&["bridges", "test", "cloud"]), async {
            assert_eq!(shop.request().await.messages.len(), 0, "no message moves");
            shop.respond(status).await;
        });
        assert_eq!(ran.code, code);
        assert!((ran.stdout + &ran.stderr).contains(wanted));
    }
    assert_eq!(node.ctl().run(&["bridges", "test", "other"]).await.code, 4);
}
