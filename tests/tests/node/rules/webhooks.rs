//! The formats of webhooks.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use tests::wait::{MAX_WAIT, eventually};
use tests::webhook::Recorder;

use super::*;

async fn with_webhook(server: &Recorder, keys: &str) -> ConfiguredNode {
    ConfiguredNode::start(&format!("[bridges.out]\naddress = 'http://{}/in?token=1'\n{keys}", server.address())).await
}

#[tokio::test]
async fn single_messages_have_their_own_path_and_body() {
    let mut server = Recorder::start(|_| 200).await;
    let broker =
        with_webhook(&server, "topic = ['#']\nmethod = 'PUT'\npath = '/${clientid}?t=${topic}'\nbody = '${payload}'")
            .await;
    broker.client("a/b c").await.publish("x/y", &[0xff, 0], 0).await;
    let request = server.next().await;
    assert!(
        request.head.starts_with("PUT /in/a%2Fb%20c?token=1&t=x%2Fy ") && request.head.contains("text/plain"),
        "{request:?}"
    );
    assert_eq!(request.body, [0xff, 0]);
}

#[tokio::test]
async fn rows_and_messages_share_an_array() {
    let mut server = Recorder::start(|_| 200).await;
    let broker =
        with_webhook(&server, "topic = ['a']\n[rules.r]\nsql = 'SELECT qos FROM \"a\"'\nactions = ['http:out']").await;
    broker.client("device").await.publish("a", b"x", 2).await;
    let mut all = Vec::new();
    while all.len() < 2 {
        all.extend(server.next().await.messages);
    }
    assert_eq!((&all[0]["payload"], &all[1]), (&"x".into(), &serde_json::json!({"qos": 2})));
}

/// The server fails now and then, and never accepts one message.
#[tokio::test]
async fn single_messages_of_a_publisher_keep_their_order() {
    static REQUESTS: AtomicUsize = AtomicUsize::new(0);
    let mut server = Recorder::start(|request| match REQUESTS.fetch_add(1, Ordering::Relaxed) {
        _ if request.text() == "bad 0" => 400,
        40 | 90 => 500,
        _ => 200,
    })
    .await;
    let rule = "body = '${clientid} ${payload}'\n[rules.r]\nsql = 'SELECT * FROM \"#\"'\nactions = ['http:out']";
    let broker = with_webhook(&server, rule).await;
    broker.client("bad").await.publish("t/bad", b"0", 1).await;
    for device in ["a", "b", "c", "d"] {
        broker.client(device).await.publish_numbers(&format!("t/{device}"), 0..50).await;
    }
    let mut next: BTreeMap<String, u32> = BTreeMap::new();
    while next.values().sum::<u32>() < 200 {
        let request = server.next().await;
        let (device, number) = request.text().split_once(' ').unwrap();
        let (next, number) = (next.entry(device.to_owned()).or_default(), number.parse::<u32>().unwrap());
        assert!(number <= *next, "{device} {number} has overtaken {next}");
        *next = (*next).max(number + 1);
    }
    eventually(MAX_WAIT * 3, "the refused message is a dead letter", async || {
        let rejected = broker.node.ctl().run(&["bridges", "rejected", "out"]).await.ok().to_string();
        if rejected.contains("t/bad") { Ok(()) } else { Err(rejected) }
    })
    .await;
}
