use serde_json::json;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

use super::{Logins, api_as, single_node};

#[tokio::test]
async fn publish_delivers_or_reports_no_subscribers() {
    let (node, api) = single_node().await;
    let nobody = api.call("POST", "/api/v5/publish", Some(json!({ "topic": "pumps/7", "payload": "on" }))).await;
    assert_eq!(
        (nobody.status, &nobody.json),
        (202, &json!({ "reason_code": 16, "message": "no_matching_subscribers" }))
    );
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("one")).await;
    client.subscribe("pumps/+", 1).await;
    let message = json!({ "topic": "pumps/7", "payload": "AP8=", "payload_encoding": "base64", "qos": 1,
                          "properties": { "content_type": "x", "user_properties": { "a": "b" } } });
    let done = api.call("POST", "/api/v5/publish", Some(message)).await;
    assert!(done.status == 200 && done.json["id"].is_string(), "{done:?}");
    let got = client.receive().await;
    assert_eq!((got.topic.as_str(), &got.payload[..], got.qos), ("pumps/7", &[0, 255][..], 1));

    let both = json!([{ "topic": "pumps/1", "payload": "a" }, { "topic": "other", "payload": "b" }]);
    let both = api.call("POST", "/api/v5/publish/bulk", Some(both)).await;
    assert_eq!((both.status, &both.json[1]["reason_code"]), (202, &json!(16)), "{both:?}");
    assert_eq!(client.receive().await.payload, b"a");
    let wrong = json!([{ "topic": "pumps/1", "payload": "c" }, { "topic": "a/#" }]);
    let wrong = api.call("POST", "/api/v5/publish/bulk", Some(wrong)).await;
    assert_eq!((wrong.status, &wrong.json["reason_code"]), (400, &json!(144)));
    let after = api.call("POST", "/api/v5/publish", Some(json!({ "topic": "pumps/1", "payload": "d" }))).await;
    assert_eq!(
        (after.status, client.receive().await.payload),
        (200, b"d".to_vec()),
        "of a wrong list none is published"
    );
}

#[tokio::test]
async fn acknowledged_publish_survives_restart() {
    let doors = Logins::new();
    let options = NodeOptions::single("n1").set("persistence.backend", "disk").set("node.workers", "2");
    let mut node = Node::start(doors.enable_http(options)).await;
    let away = Connect::v5("away").persistent();
    let mut client = Raw::connect(node.mqtt(), &away).await;
    client.subscribe("t", 1).await;
    client.abort();
    let api = api_as(&node, "publisher");
    for number in 0..20 {
        // The client id decides which worker publishes the message.
        let message = json!({ "topic": "t", "payload": number.to_string(), "qos": 1, "clientid": number.to_string() });
        assert_eq!(api.call("POST", "/api/v5/publish", Some(message)).await.status, 200);
    }
    let kept = json!({ "topic": "r", "payload": "kept", "qos": 1, "retain": true });
    assert_eq!(api.call("POST", "/api/v5/publish", Some(kept)).await.status, 202);
    node.restart().await;
    let mut client = Raw::connect(node.mqtt(), &away).await;
    let mut numbers: Vec<u32> = Vec::new();
    for _ in 0..20 {
        numbers.push(String::from_utf8(client.receive().await.payload).unwrap().parse().unwrap());
    }
    numbers.sort_unstable();
    assert_eq!(numbers, (0..20).collect::<Vec<_>>());
    client.subscribe("r", 1).await;
    assert_eq!(client.receive().await.payload, b"kept");
}

/// The rules apply to clients, not to the API. This is still true when a restarted node publishes the message.
#[tokio::test]
async fn delayed_message_outlives_restart() {
    let doors = Logins::new();
    let options = NodeOptions::single("n1").set("persistence.backend", "disk").set("auth.identities", "true");
    let options = options.set("authz.no_match", "allow");
    let mut node = Node::start(doors.enable_http(options.set("listeners.tcp.default.allow_anonymous", "true"))).await;
    let api = api_as(&node, "administrator");
    let rules = json!({ "rules": [{ "topic": "later", "permission": "deny", "action": "publish" }] });
    let path = "/api/v5/authorization/sources/built_in_database/rules/all";
    assert_eq!(api.call("POST", path, Some(rules)).await.status, 204);
    let kept = Connect::v5("kept").persistent();
    let mut client = Raw::connect(node.mqtt(), &kept).await;
    client.subscribe("later", 1).await;
    for (delay, payload) in [(0, "at once"), (2, "later")] {
        let message = json!({ "topic": format!("$delayed/{delay}/later"), "payload": payload, "qos": 1 });
        let done = api.call("POST", "/api/v5/publish", Some(message)).await;
        assert!(done.status == 200 && done.json["id"].is_string(), "{done:?}");
    }
    assert_eq!(client.receive().await.text(), "at once");
    client.abort();
    node.restart().await;
    let mut client = Raw::connect(node.mqtt(), &kept).await;
    while client.receive().await.text() != "later" {}
}

#[tokio::test]
async fn idle_store_answers_publish_without_subscribers() {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1").set("persistence.backend", "disk"))).await;
    let message = json!({ "topic": "t", "payload": "on", "qos": 1 });
    let answer = api_as(&node, "publisher").call("POST", "/api/v5/publish", Some(message)).await;
    assert_eq!(answer.status, 202, "{answer:?}");
}

#[tokio::test]
async fn sparkplug_certificates_cannot_be_published() {
    let logins = super::Logins::new();
    let options = logins.enable_http(tests::node::NodeOptions::single("n1")).set("sparkplug.aware", "true");
    let node = tests::node::Node::start(options).await;
    for prefix in ["", "$delayed/1/"] {
        let body = json!({ "topic": format!("{prefix}$sparkplug/certificates/spBv1.0/g/NBIRTH/n"), "payload": "x" });
        assert_eq!(super::api_as(&node, "operator").call("POST", "/api/v5/publish", Some(body)).await.status, 400);
    }
}

#[tokio::test]
async fn publisher_cannot_forge_presence_events() {
    let logins = Logins::new();
    let node = Node::start(logins.enable_http(NodeOptions::single("n1").set("mqtt.presence", "true"))).await;
    let api = api_as(&node, "publisher");
    for (topic, status) in [("$presence/pump", 400), ("$delayed/1/$presence/pump", 400), ("a/1/$presence", 202)] {
        let answer = api.call("POST", "/api/v5/publish", Some(json!({ "topic": topic, "payload": "x" }))).await;
        assert_eq!(answer.status, status, "{topic}");
    }
}

#[tokio::test]
async fn retained_payload_above_the_limit_is_a_bad_request() {
    let options = NodeOptions::single("n1").set("persistence.max_retained_payload", "2");
    let node = Node::start(Logins::new().enable_http(options)).await;
    let api = api_as(&node, "administrator");
    for (payload, retain, status) in [("ab", true, 202), ("abc", true, 400), ("abc", false, 202)] {
        let message = json!({ "topic": "a", "payload": payload, "retain": retain });
        assert_eq!(api.call("POST", "/api/v5/publish", Some(message)).await.status, status, "{payload} {retain}");
    }
}
