//! Searches in the message history, and its replay.

use serde_json::json;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::webhook::Webhook;

use super::{Logins, api_as, base64};

#[tokio::test]
async fn only_operators_read_pages_of_messages() {
    let logins = Logins::new();
    let node = Node::start(logins.enable_http(NodeOptions::single("n1")).set("history.air.topic", "a/#")).await;
    let mut pump = Raw::connect(node.mqtt(), &Connect::v5("pump")).await;
    pump.publish_numbers("a/1", 0..4).await;
    let (operator, viewer) = (api_as(&node, "operator"), api_as(&node, "viewer"));
    let search = async |query: &str| operator.get(&format!("/api/v5/message_history?{query}")).await;

    let first = search("order=oldest&since=1h&limit=2").await.json;
    pump.publish_numbers("a/1", 4..5).await; // a search ends at the time of its first page
    let second = search(&format!("order=oldest&limit=2&cursor={}", first["next"].as_str().unwrap())).await.json;
    let seen = json!([first["data"][0]["payload"], second["data"][1]["payload"], second["data"][1]["clientid"]]);
    assert_eq!((seen, &second["next"]), (json!([base64("0"), base64("3"), "pump"]), &json!(null)));

    for wrong in ["topic=a/%23/b", "since=soon", "since=1m&until=1h", "limit=0", "limit=1001", "order=up", "cursor=7"] {
        assert_eq!(search(wrong).await.status, 400, "{wrong}");
    }
    assert_eq!(search("topic=b").await.code(), "NO_HISTORY");
    assert_eq!(viewer.get("/api/v5/message_history").await.status, 403);
    assert_eq!(viewer.get("/api/v5/message_histories").await.json["data"][0]["messages"], 5);
}

#[tokio::test]
async fn webhook_gets_a_replayed_message_with_its_original_id() {
    let (logins, mut webhook) = (Logins::new(), Webhook::start().await);
    let options = logins.enable_http(NodeOptions::single("n1")).set("history.air.topic", "a/#");
    let address = format!("http://{}/", webhook.address());
    let node = Node::start(options.set("bridges.shop.address", &address).set("bridges.shop.topic", "a/#")).await;
    Raw::connect(node.mqtt(), &Connect::v5("pump")).await.publish("a/1", b"on", 1).await;
    let original = webhook.messages().await;
    webhook.respond(200).await;

    let replay = async |role: &str, query: &str| {
        api_as(&node, role).call("POST", &format!("/api/v5/message_history/replay?topic=a/%23&{query}"), None).await
    };
    assert_eq!(replay("viewer", "to=shop").await.status, 403);
    assert_eq!(replay("operator", "to=nobody").await.code(), "NO_RECEIVER");
    let done = replay("operator", "to=shop").await.json;
    assert_eq!(json!([done["to"], done["sent"], done["next"]]), json!(["$bridge/shop", 1, null]));
    let replayed = webhook.messages().await;
    assert!(original[0]["id"].is_string());
    for field in ["id", "topic", "payload", "clientid", "qos"] {
        assert_eq!(replayed[0][field], original[0][field], "{field}");
    }
}
