//! The rule engine's endpoints, as scripts for EMQX and the dashboard use them.

use serde_json::{Value, json};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use super::{Logins, api_as, single_node};

const HIGH_TEMP_SQL: &str = "SELECT payload.temp AS temp FROM \"t/#\" WHERE payload.temp > 30";

#[tokio::test]
async fn rule_is_added_counted_changed_and_deleted() {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1")).set("health.listen", "127.0.0.1:0")).await;
    let api = api_as(&node, "administrator");
    let given = json!({ "id": "hot", "sql": HIGH_TEMP_SQL, "actions": [{ "function": "console" }], "metadata": {} });
    let added = api.call("POST", "/api/v5/rules", Some(given.clone())).await;
    let wanted = json!({
        "id": "hot", "name": "", "description": "", "sql": HIGH_TEMP_SQL, "actions": given["actions"], "enable": true,
        "from": ["t/#"], "origin": "cluster", "error": null,
    });
    assert_eq!((added.status, &added.json), (201, &wanted));
    for (wrong, why) in [
        (given, "already exists"),
        (json!({ "sql": "SELECT FROM" }), "sql: line 1, column"),
        (json!({ "sql": HIGH_TEMP_SQL, "action": [] }), "`action` is no key"),
        (json!({ "sql": HIGH_TEMP_SQL, "enable": "yes" }), "enable: "),
        (json!({ "sql": HIGH_TEMP_SQL, "id": "a b" }), "id: "),
        (json!({ "sql": HIGH_TEMP_SQL, "actions": ["http:shop"] }), "there is no bridge `shop`"),
    ] {
        let refused = api.call("POST", "/api/v5/rules", Some(wrong)).await;
        assert!(refused.code() == "BAD_REQUEST" && refused.text.contains(why), "{refused:?}");
    }

    let mut client = Raw::connect(node.mqtt(), &Connect::v5("pump")).await;
    for payload in [r#"{"temp": 31}"#, r#"{"temp": 3}"#, "junk"] {
        client.publish("t/1", payload.as_bytes(), 1).await;
    }
    let counted = api_as(&node, "viewer").get("/api/v5/rules/hot/metrics").await.json;
    let metrics = json!({
        "matched": 3, "passed": 1, "failed": 2, "failed.exception": 1, "failed.no_result": 1,
        "actions.total": 1, "actions.success": 1, "actions.failed": 0,
    });
    assert_eq!(counted["node_metrics"], json!([{ "node": "n1", "metrics": metrics }]));
    assert_eq!((&counted["metrics"], &counted["errors"][0]["topic"]), (&metrics, &json!("t/1")));
    let (_, page) = tests::http::get(node.health(), "/metrics").await.unwrap();
    assert!(page.contains("# HELP brokerd_rule_matched_total ") && page.contains("_matched_total{name=\"hot\"} 3\n"));
    assert_eq!(api.call("PUT", "/api/v5/rules/hot/metrics/reset", None).await.status, 204);

    assert_eq!(api.call("PUT", "/api/v5/rules/hot", Some(wanted)).await.status, 200, "an answer can be sent back");
    let changed = api.call("PUT", "/api/v5/rules/hot", Some(json!({ "enable": false }))).await.json;
    assert_eq!((&changed["enable"], &changed["sql"]), (&json!(false), &json!(HIGH_TEMP_SQL)));
    let unnamed = api.call("POST", "/api/v5/rules", Some(json!({ "sql": HIGH_TEMP_SQL }))).await.json;
    assert_eq!(api.get("/api/v5/rules?enable=true").await.json["data"][0]["id"], unnamed["id"]);
    let listed = api.get("/api/v5/rules?like_id=ho").await.json;
    assert_eq!((&listed["meta"]["count"], &listed["data"][0]["metrics"]["matched"]), (&json!(1), &json!(0)));

    assert_eq!(api.call("DELETE", "/api/v5/rules/hot", None).await.status, 204);
    for (method, path) in [("GET", ""), ("PUT", ""), ("DELETE", ""), ("GET", "/metrics"), ("PUT", "/metrics/reset")] {
        let missing = api.call(method, &format!("/api/v5/rules/hot{path}"), Some(json!({}))).await;
        assert_eq!(missing.code(), "NOT_FOUND", "{method} {path}");
    }
    let audit = node.ctl().run(&["audit", "list", "--since", "1h", "--sort", "at"]).await.ok();
    assert_eq!((&audit[0]["action"], &audit[0]["subject"]), (&json!("POST /rules"), &json!("hot")));
}

#[tokio::test]
async fn many_large_rules_are_listed_completely() {
    let (_node, api) = single_node().await;
    for number in 0..12 {
        let rule = json!({ "id": format!("r{number}"), "sql": HIGH_TEMP_SQL, "description": "x".repeat(60_000) });
        assert_eq!(api.call("POST", "/api/v5/rules", Some(rule)).await.status, 201);
    }
    let meta = &api.get("/api/v5/rules?limit=5&page=2").await.json["meta"];
    assert_eq!(*meta, json!({ "page": 2, "limit": 5, "count": 12, "hasnext": true }));
}

#[tokio::test]
async fn rule_test_answers_as_emqx_does() {
    let (node, api) = single_node().await;
    let test = async |sql: &str, context: Value| {
        let reply = api.call("POST", "/api/v5/rule_test", Some(json!({ "sql": sql, "context": context }))).await;
        (reply.status, if reply.status == 200 { reply.json } else { json!(reply.code()) })
    };
    let message = |payload: &str| json!({ "event_type": "message_publish", "topic": "t/1", "payload": payload });
    assert_eq!(test(HIGH_TEMP_SQL, message(r#"{"temp": 31}"#)).await, (200, json!({ "temp": 31 })));
    assert_eq!(test(HIGH_TEMP_SQL, message(r#"{"temp": 3}"#)).await, (412, json!("NOT_MATCH")));
    assert_eq!(test(HIGH_TEMP_SQL, message("junk")).await, (400, json!("BAD_REQUEST")));
    assert_eq!(test(HIGH_TEMP_SQL, json!({ "event_type": "other" })).await.0, 400);
    let each = "FOREACH payload.all DO item AS n FROM \"t/#\"";
    assert_eq!(test(each, message(r#"{"all": [1]}"#)).await, (200, json!([{ "n": 1 }])));
    let dropped = json!({ "event_type": "delivery_dropped", "reason": "queue_full" });
    assert_eq!(
        test("SELECT reason FROM \"$events/delivery_dropped\"", dropped).await,
        (200, json!({ "reason": "queue_full" }))
    );
    let event = json!({ "event_type": "client_connected", "clientid": "pump" });
    assert_eq!(test("SELECT clientid FROM \"$events/client_connected\"", event).await.1, json!({ "clientid": "pump" }));

    let (viewer, path) = (api_as(&node, "viewer"), "/api/v5/rule_test?details=true");
    let failed = viewer
        .call("POST", path, Some(json!({ "sql": HIGH_TEMP_SQL, "context": message("x"), "on_error": "e" })))
        .await;
    assert_eq!((failed.status, &failed.json["outputs"][0]["topic"]), (200, &json!("e")));
    assert_eq!(
        viewer.call("POST", path, Some(json!({ "sql": HIGH_TEMP_SQL, "actions": ["http:shop"] }))).await.status,
        403
    );
    assert_eq!(node.ctl().run(&["audit", "list", "--since", "1h"]).await.ok(), json!([]), "a test changes nothing");
}

#[tokio::test]
async fn rule_try_has_samples_of_live_traffic() {
    let (node, api) = single_node().await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("pump")).await;
    let trial =
        |sql: &str, seconds: u32| api.call("POST", "/api/v5/rule_try", Some(json!({ "sql": sql, "seconds": seconds })));
    assert_eq!((trial(HIGH_TEMP_SQL, 11).await.status, trial("SELECT", 1).await.status), (400, 400));
    let tried = eventually(3 * MAX_WAIT, "a trial with samples", async || {
        let mut trying = std::pin::pin!(trial(HIGH_TEMP_SQL, 1));
        loop {
            client.publish("t/1", br#"{"temp": 31}"#, 1).await;
            tokio::select! {
                biased;
                tried = &mut trying => break if tried.json["metrics"]["passed"] == 0 { Err(tried.text) } else { Ok(tried.json) },
                () = tokio::task::yield_now() => {}
            }
        }
    })
    .await;
    let sample = &tried["samples"][0];
    assert_eq!((&sample["node"], &sample["report"]["rows"]), (&json!("n1"), &json!([{ "temp": 31 }])), "{tried}");
}

#[tokio::test]
async fn rejected_publication_is_a_bad_request() {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1"))).await;
    let api = api_as(&node, "administrator");
    assert_eq!(
        api.call("POST", "/api/v5/rules", Some(json!({ "sql": HIGH_TEMP_SQL, "actions": ["reject"] }))).await.status,
        201
    );
    let refused =
        api.call("POST", "/api/v5/publish", Some(json!({ "topic": "t/1", "payload": r#"{"temp": 31}"# }))).await;
    assert_eq!((refused.status, &refused.json["reason_code"]), (400, &json!(153)));
}
