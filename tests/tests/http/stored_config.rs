//! The stored configuration by HTTP, and who may change it.

use serde_json::{Value, json};
use tests::api::Api;
use tests::node::{Node, NodeOptions};
use tests::wait::{MAX_WAIT, eventually};
use tests::webhook::Recorder;

use super::{Logins, api_as};

async fn start(writers: &str) -> Node {
    let options = NodeOptions::single("n1").set("auth.identities", "true").set("stored.writers", writers);
    Node::start(Logins::new().enable_http(options.set("tenants.max_connections", "9"))).await
}

async fn send(api: &Api, method: &str, path: &str, body: Value) -> tests::api::Reply {
    api.call(method, &format!("/api/v5{path}"), Some(body)).await
}

#[tokio::test]
async fn put_accepts_what_get_returns() {
    let node = start("administrator").await;
    let api = api_as(&node, "administrator");
    let bridge = json!({ "name": "shop", "address": "http://127.0.0.1:1/hunter2", "headers": ["X-Key: hunter2"] });
    for (path, body) in [
        ("/bridges", bridge),
        ("/message_histories", json!({ "name": "air", "topic": ["a/#"] })),
        ("/tenants", json!({ "name": "acme", "max_messages_rate": 5 })),
    ] {
        assert_eq!(send(&api, "POST", path, body.clone()).await.status, 201, "{path}");
        assert_eq!(send(&api, "POST", path, body).await.code(), "ALREADY_EXISTS", "{path}");
    }
    assert_eq!(send(&api, "PUT", "/configs/mqtt.max_inflight", json!({ "value": 7 })).await.status, 200);
    for path in ["/bridges/shop", "/message_histories/air", "/tenants/acme", "/configs/mqtt.max_inflight", "/configs"] {
        let read = api_as(&node, "viewer").get(&format!("/api/v5{path}")).await;
        assert!(read.status == 200 && !read.text.contains("hunter2"), "{path}: {}", read.text);
        let written = send(&api, "PUT", path, read.json).await;
        assert_eq!(written.json["changes"], json!([]), "{path}: {}", written.text);
    }
    for path in ["/configuration", "/audit", "/configs/bridges.shop/versions", "/bridges"] {
        assert!(!api.get(&format!("/api/v5{path}")).await.text.contains("hunter2"), "{path}");
    }
    assert!(!node.log().contains("hunter2"));
    assert_eq!(send(&api, "PUT", "/tenants/acme", json!({ "messages_rate": 1 })).await.status, 400);
    assert_eq!(send(&api, "PUT", "/configs/mqtt.max_inflight", json!({})).await.status, 400);
    assert_eq!(send(&api, "PUT", "/message_histories/typo", json!({ "topic": ["a"] })).await.status, 404);
}

#[tokio::test]
async fn stale_form_changes_nothing() {
    let node = start("administrator").await;
    let api = api_as(&node, "administrator");
    send(&api, "POST", "/message_histories", json!({ "name": "air", "topic": ["a"] })).await;
    let form = api.clone().header("if-match", api.get("/api/v5/message_histories/air").await.header("etag").unwrap());
    assert_eq!(send(&form, "PUT", "/message_histories/air", json!({ "topic": ["b"] })).await.status, 200);
    assert_eq!(send(&form, "PUT", "/message_histories/air", json!({ "topic": ["c"] })).await.status, 412);
    assert_eq!(send(&api, "POST", "/configs/history.air/rollback", json!({})).await.status, 200);
    assert_eq!(api.get("/api/v5/message_histories/air").await.json["topic"], json!(["a"]));
}

#[tokio::test]
async fn secret_goes_only_to_its_own_server() {
    let node = start("administrator").await;
    let api = api_as(&node, "administrator");
    let (mut own, other) = (Recorder::start(|_| 200).await, Recorder::start(|_| 200).await);
    let bridge =
        json!({ "name": "shop", "address": format!("http://{}/a", own.address()), "headers": ["X-Key: hunter2"] });
    send(&api, "POST", "/bridges", bridge).await;
    let mut read = api.get("/api/v5/bridges/shop").await.json;
    assert_eq!(send(&api, "POST", "/bridges_probe", read.clone()).await.json["works"], true);
    assert!(own.next().await.head.contains("hunter2"));
    read["address"] = format!("http://{}/a", other.address()).into();
    for (method, path) in [("POST", "/bridges_probe"), ("PUT", "/bridges/shop")] {
        assert!(send(&api, method, path, read.clone()).await.text.contains("another server"), "{path}");
    }
    let broken = send(&api, "POST", "/bridges_probe", json!({ "name": "new", "address": "http://127.0.0.1:1" })).await;
    assert_eq!((broken.status, &broken.json["works"]), (200, &json!(false)));
}

#[tokio::test]
async fn other_administrators_gain_no_power() {
    let node = start("['carl', 'viewer']").await;
    let bridge = json!({ "name": "shop", "address": "http://127.0.0.1:1" });
    let key = api_as(&node, "administrator");
    for (method, path) in [("POST", "/bridges"), ("POST", "/bridges_probe"), ("DELETE", "/tenants/a?confirm=true")] {
        assert_eq!(send(&key, method, path, bridge.clone()).await.code(), "NOT_A_WRITER", "{path}");
    }
    assert_eq!(send(&api_as(&node, "viewer"), "POST", "/bridges", bridge).await.code(), "UNAUTHORIZED_ROLE");
    assert_eq!(key.get("/api/v5/configs").await.json["writable"], false);

    let login = send(&Api::new(node.http()), "POST", "/login", json!({ "username": "anna", "password": "anna" })).await;
    let anna =
        Api::new(node.http()).header("authorization", &format!("Bearer {}", login.json["token"].as_str().unwrap()));
    let user = |name| json!({ "username": name, "password": "a long password" });
    assert_eq!(send(&anna, "POST", "/users", user("carl")).await.code(), "NOT_A_WRITER");
    assert_eq!(send(&anna, "POST", "/api_key", json!({ "name": "carl" })).await.code(), "NOT_A_WRITER");
    assert_eq!(send(&anna, "POST", "/users", user("dora")).await.status, 200);
}

#[tokio::test]
async fn tenant_is_deleted_only_with_a_confirmation() {
    let node = start("*").await;
    let api = api_as(&node, "administrator");
    node.ctl().run(&["users", "add", "ann", "--tenant", "acme"]).await.ok();
    let refused = api.call("DELETE", "/api/v5/tenants/acme", None).await;
    assert!(refused.code() == "CONFIRMATION_NEEDED" && refused.text.contains("1 user"), "{}", refused.text);
    assert_eq!(api.call("DELETE", "/api/v5/tenants/acme?confirm=true", None).await.status, 202);
    eventually(MAX_WAIT, "the deletion has ended", async || {
        let progress = api.get("/api/v5/tenants/acme/deletion").await;
        if progress.json["state"] == "none" && progress.json["users"] == 1 { Ok(()) } else { Err(progress.text) }
    })
    .await;
    assert_eq!(api.get("/api/v5/tenants/acme").await.status, 404);
}

#[tokio::test]
async fn rule_tester_hides_the_path_of_a_stored_bridge() {
    let node = start("[]").await;
    node.ctl().run(&["bridges", "add", "shop", "--address", "http://127.0.0.1:1", "--set", "path=/hunter2"]).await.ok();
    let rule = json!({ "sql": "SELECT * FROM \"t\"", "actions": ["http:shop"], "context": { "topic": "t" } });
    let report = send(&api_as(&node, "administrator"), "POST", "/rule_test?details=true", rule).await;
    assert_eq!(report.json["outputs"][0]["path"], "(not shown)", "{}", report.text);
}
