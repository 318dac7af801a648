//! Refused requests: every route without a login, with each role, from a foreign page and under a foreign host name.

use serde_json::json;
use tests::api::Api;
use tests::node::Node;

use super::{ROLES, alone, key};

/// A request for each route that changes nothing even if it is allowed, and the roles that may send it.
const REQUESTS: &[(&str, &str, &[&str])] = &[
    ("GET", "/nodes", SEE),
    ("GET", "/nodes/n1", SEE),
    ("GET", "/nodes/n1/stats", SEE),
    ("GET", "/nodes/n1/metrics", SEE),
    ("GET", "/live", SEE),
    ("GET", "/clients", SEE),
    ("GET", "/clients/x", SEE),
    ("GET", "/clients/x/subscriptions", SEE),
    ("GET", "/subscriptions", SEE),
    ("GET", "/topics", SEE),
    ("GET", "/topics/x", SEE),
    ("GET", "/stats", SEE),
    ("GET", "/metrics", SEE),
    ("GET", "/alarms", SEE),
    ("GET", "/configuration", SEE),
    ("GET", "/listeners", SEE),
    ("GET", "/listeners/tcp:x", SEE),
    ("GET", "/authorization/settings", SEE),
    ("PUT", "/authorization/settings", SECURE),
    ("DELETE", "/authorization/cache", SECURE),
    ("DELETE", "/banned", SECURE),
    ("POST", "/authentication/x/import_users", SECURE),
    ("GET", "/authentication/x/status", SEE),
    ("GET", "/authorization/sources/x/status", SEE),
    ("GET", "/rules", SEE),
    ("GET", "/rules/x", SEE),
    ("GET", "/rules/x/metrics", SEE),
    ("POST", "/rule_test", SEE),
    ("POST", "/rules", GOVERN),
    ("PUT", "/rules/x", GOVERN),
    ("DELETE", "/rules/x", GOVERN),
    ("PUT", "/rules/x/metrics/reset", GOVERN),
    ("POST", "/rule_try", GOVERN),
    ("GET", "/login", &ROLES),
    ("POST", "/users/x/change_pwd", &ROLES),
    ("POST", "/logout", &ROLES),
    ("DELETE", "/clients/x", OPERATE),
    ("POST", "/clients/kickout/bulk", OPERATE),
    ("POST", "/clients/x/subscribe", OPERATE),
    ("POST", "/clients/x/unsubscribe", OPERATE),
    ("POST", "/clients/x/subscribe/bulk", OPERATE),
    ("POST", "/clients/x/unsubscribe/bulk", OPERATE),
    ("POST", "/listeners/tcp:x/stop", OPERATE),
    ("GET", "/mqtt/retainer/message/x", OPERATE),
    ("GET", "/mqtt/retainer/tree", OPERATE),
    ("GET", "/topic_samples", OPERATE),
    ("GET", "/bridges/x/rejected", OPERATE),
    ("GET", "/bridges/x/rejected/x", OPERATE),
    ("POST", "/bridges/x/rejected/retry", OPERATE),
    ("POST", "/bridges/x/rejected/drop", OPERATE),
    ("POST", "/publish", &["administrator", "security", "operator", "publisher"]),
    ("POST", "/publish/bulk", &["administrator", "security", "operator", "publisher"]),
];
const SEE: &[&str] = &["administrator", "security", "operator", "viewer"];
const GOVERN: &[&str] = &["administrator"];
const SECURE: &[&str] = &["administrator", "security"];
const OPERATE: &[&str] = &["administrator", "security", "operator"];

#[tokio::test]
async fn every_route_asks_who_it_is_and_what_they_may() {
    let (node, _) = alone().await;
    let nobody = Api::at(node.http());
    for (method, path, may) in REQUESTS {
        let path = format!("/api/v5{path}");
        let refused = nobody.call(method, &path, None).await;
        assert_eq!((refused.status, refused.code()), (401, "AUTHORIZATION_HEADER_ERROR"), "{method} {path}");
        if path.ends_with("/live") {
            continue; // its answer never ends
        }
        for role in ROLES {
            let answer = key(&node, role).call(method, &path, None).await;
            assert_eq!(answer.status != 403, may.contains(&role), "{method} {path} as {role}: {answer:?}");
        }
    }
    for path in ["/api/v5/status", "/status", "/status?format=text", "/api/v5/prometheus/stats", "/", "/main.js"] {
        assert_eq!(nobody.get(path).await.status, 200, "{path}");
    }
}

async fn page(node: &Node) -> Api {
    let api = Api::at(node.http()).with("sec-fetch-site", "same-origin");
    let login = json!({ "username": "anna", "password": "anna" });
    let reply = api.call("POST", "/api/v5/login", Some(login)).await;
    Api::at(node.http()).with("cookie", reply.header("set-cookie").unwrap().split(';').next().unwrap())
}

#[tokio::test]
async fn a_foreign_page_neither_changes_nor_reads() {
    let (node, _) = alone().await;
    let page = page(&node).await;
    assert_eq!(page.get("/api/v5/nodes").await.status, 200);
    let kick = async |api: Api| api.call("DELETE", "/api/v5/clients/x", None).await.status;
    assert_eq!(kick(page.clone().with("sec-fetch-site", "same-origin")).await, 404);
    assert_eq!(kick(page.clone().with("origin", &format!("http://{}", node.http()))).await, 404);
    for foreign in [
        page.clone(),
        page.clone().with("sec-fetch-site", "cross-site"),
        page.clone().with("origin", "http://evil.example.org"),
        page.clone().with("host", "evil.example.org").with("sec-fetch-site", "same-origin"),
    ] {
        assert_eq!(kick(foreign.clone()).await, 403, "{foreign:?}");
    }
    // DNS rebinding: somebody else points a name to this machine. Their page would have our origin.
    let foreign = page.with("host", "evil.example.org");
    for path in ["/", "/main.js", "/api/v5/nodes"] {
        assert_eq!(foreign.get(path).await.code(), "UNKNOWN_HOST", "{path}");
    }
    // Scripts with a key may call the node by any name. No answer allows a foreign page to read it.
    let script = key(&node, "viewer").with("host", "emqx").get("/api/v5/nodes").await;
    assert_eq!((script.status, script.header("access-control-allow-origin")), (200, None));
}

#[tokio::test]
async fn what_is_too_large_or_unreadable_is_refused() {
    let (node, api) = alone().await;
    let large = json!({ "topic": "t", "payload": "x".repeat(1 << 20) });
    let refused = api.call("POST", "/api/v5/publish", Some(large)).await;
    assert_eq!(refused.status, 413, "{refused:?}");
    let junk = api.call("POST", "/api/v5/publish", Some(json!("junk"))).await;
    assert_eq!((junk.status, junk.code()), (400, "BAD_REQUEST"));
    for path in ["/api/v5", "/api/v5/rules/1/x", "/../etc/passwd", "/dashboard/index.html"] {
        assert_eq!(api.get(path).await.status, 404, "{path}");
    }
    assert_eq!(Api::at(node.http()).get("/api/v5/status?x=1").await.code(), "INVALID_PARAMETER");
}
