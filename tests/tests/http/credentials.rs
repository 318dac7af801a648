//! The credentials of a user by HTTP, and the page that shows them.

use serde_json::json;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

use super::{Logins, api_as};

const USERS: &str = "/api/v5/authentication/password_based:built_in_database/users";

async fn start() -> Node {
    Node::start(Logins::new().enable_http(NodeOptions::single("n1").set("auth.identities", "true"))).await
}

#[tokio::test]
async fn new_secret_replaces_old_one() {
    let node = start().await;
    let api = api_as(&node, "security");
    let user = json!({ "user_id": "pump 7" });
    let first = api.call("POST", USERS, Some(user)).await.json["password"].as_str().unwrap().to_owned();
    let login = |id: &str, secret: &str| Connect::v5(id).login("pump 7", secret);
    let mut old = Raw::connect(node.mqtt(), &login("old", &first)).await;

    let path = format!("{USERS}/pump%207/credentials");
    let lost = api.call("POST", &path, None).await;
    let made = api.call("POST", &path, None).await;
    assert_eq!((lost.status, made.status), (201, 201), "{made:?}");
    let second = made.json["password"].as_str().unwrap();
    let refused = Raw::try_connect(node.mqtt(), &login("lost", lost.json["password"].as_str().unwrap())).await;
    assert_eq!(refused.1.code, 0x86, "the next call revokes an unused secret");
    let mut new = Raw::connect(node.mqtt(), &login("new", second)).await;

    let listed = api.get(&path).await;
    assert!(!listed.text.contains(second) && !listed.text.contains(&first), "{listed:?}");
    let valid: Vec<_> = listed.json.as_array().unwrap().iter().filter(|one| one["state"] == "valid").collect();
    assert_eq!(
        (valid.len(), &valid[1]["id"], &valid[0]["type"]),
        (2, &made.json["id"], &json!("secret")),
        "{listed:?}"
    );
    let revoke = format!("{path}/{}", valid[0]["id"].as_str().unwrap());
    assert_eq!(api.call("DELETE", &revoke, None).await.status, 204);
    old.expect_close().await;
    new.ping().await;
    assert_eq!(Raw::try_connect(node.mqtt(), &login("old", &first)).await.1.code, 0x86);
    assert_eq!(api.call("DELETE", &revoke, None).await.code(), "NOT_FOUND");
    assert_eq!(api.get(&format!("{USERS}/nobody/credentials")).await.code(), "NOT_FOUND");
    assert_eq!(api_as(&node, "operator").get(&path).await.code(), "UNAUTHORIZED_ROLE");
}

#[tokio::test]
async fn dashboard_finds_users_and_replaces_secrets_in_browser() {
    let node = start().await;
    let api = api_as(&node, "security");
    let rules = json!([{ "group": "pumps", "rules": [{ "topic": "#", "permission": "allow", "action": "all" }] }]);
    let groups = "/api/v5/authorization/sources/built_in_database/rules/groups";
    assert!(api.call("POST", groups, Some(rules)).await.status < 300);
    for name in (0..60).map(|number| format!("pump-{number:02}")).chain(["<img src=x onerror=alert(1)>".to_owned()]) {
        assert_eq!(api.call("POST", USERS, Some(json!({ "user_id": name }))).await.status, 201);
    }
    let mistyped = api.call("POST", USERS, Some(json!({ "user_id": "fan", "groups": ["pmups"] }))).await;
    assert_eq!((mistyped.status, &mistyped.json["message"]), (404, &json!("there is no group `pmups`")));
    let own = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&own, "allow all all own/#\n").unwrap();
    node.ctl().run(&["users", "rules", "pump-42", own.path().to_str().unwrap()]).await.ok();
    node.ctl().run(&["admins", "add", "ann", "secret"]).await.ok();
    let link = node.ctl().run(&["dashboard"]).await.ok()["url"].as_str().unwrap().to_owned();
    tests::npm::run_browser("users.mjs", &[&link]).await;
    let user = api.get(&format!("{USERS}/pump-42")).await.json;
    assert_eq!(user["groups"], json!(["pumps"]));
    let listed = api.get(&format!("{USERS}/pump-42/credentials")).await.json;
    let states: Vec<_> = listed.as_array().unwrap().iter().map(|one| one["state"].as_str().unwrap()).collect();
    assert_eq!(states, ["revoked", "valid"], "{listed}");
}

#[tokio::test]
async fn invalid_name_is_a_client_error() {
    let node = start().await;
    let api = api_as(&node, "security");
    assert_eq!(api.call("POST", USERS, Some(json!({ "user_id": "" }))).await.status, 400);
    assert_eq!(api.call("DELETE", &format!("{USERS}/a%C2%90"), None).await.status, 404);
}
