//! Tenants and their users, by HTTP and in the dashboard.

use serde_json::json;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

use super::{Logins, api_as};

const USERS: &str = "/api/v5/authentication/password_based:built_in_database/users";
const RULES: &str = "/api/v5/authorization/sources/built_in_database/rules";

/// The tenant `acme` has the group `dev`, and its connected member `ann`. There is also an `ann` without a tenant.
async fn start() -> (Node, Raw) {
    let options = NodeOptions::single("n1").set("auth.identities", "true").set("listeners.tcp.default.tenant", "acme");
    let node = Node::start(Logins::new().enable_http(options.set("tenants.limits.acme.max_connections", "5"))).await;
    let api = api_as(&node, "security");
    let rules = json!({ "rules": [{ "topic": "#", "permission": "allow", "action": "all" }] });
    assert_eq!(api.call("PUT", &format!("{RULES}/groups/dev?tenant=acme"), Some(rules)).await.status, 204);
    let ann = json!({ "user_id": "ann", "groups": ["dev"] });
    assert_eq!(api.call("POST", USERS, Some(ann.clone())).await.status, 404, "the group belongs to the tenant");
    assert_eq!(api.call("POST", USERS, Some(json!({ "user_id": "ann" }))).await.status, 201);
    let added = api.call("POST", &format!("{USERS}?tenant=acme"), Some(ann)).await;
    let login = Connect::v5("gw-1").login("ann", added.json["password"].as_str().unwrap());
    let client = Raw::connect(node.mqtt(), &login).await;
    (node, client)
}

#[tokio::test]
async fn tenants_have_the_fields_of_brokerctl() {
    let (node, _client) = start().await;
    node.ctl().run(&["users", "add", "bob", "--tenant", "beta"]).await.ok();
    let api = api_as(&node, "viewer");
    let acme = api.get("/api/v5/tenants/acme").await.json;
    assert_eq!(["users", "groups", "connections", "max_connections"].map(|key| &acme[key]), [1, 1, 1, 5], "{acme}");
    assert_eq!(acme, node.ctl().run(&["tenants", "show", "acme"]).await.ok());
    assert_eq!(api.get("/api/v5/tenants").await.json["data"], node.ctl().run(&["tenants", "list"]).await.ok());
    for query in ["like_name=et", "limit=1&page=2"] {
        assert_eq!(api.get(&format!("/api/v5/tenants?{query}")).await.json["data"][0]["name"], "beta", "{query}");
    }
    assert_eq!(api.get("/api/v5/tenants/nosuch%00").await.code(), "NOT_FOUND");
    assert_eq!(api_as(&node, "publisher").get("/api/v5/tenants").await.code(), "UNAUTHORIZED_ROLE");
}

#[tokio::test]
async fn change_with_a_tenant_leaves_the_same_name_elsewhere_alone() {
    let (node, mut client) = start().await;
    let api = api_as(&node, "security");
    let (plain, of_acme) = (format!("{USERS}/ann"), format!("{USERS}/ann?tenant=acme"));
    let credentials = async |query: &str| api.get(&format!("{plain}/credentials{query}")).await.json;
    let (untouched, first) = (credentials("").await, credentials("?tenant=acme").await[0]["id"].clone());
    assert_eq!(api.call("POST", &format!("{plain}/credentials?tenant=acme"), None).await.status, 201);
    let revoke = format!("{plain}/credentials/{}?tenant=acme", first.as_str().unwrap());
    assert_eq!(api.call("DELETE", &revoke, None).await.status, 204);
    client.expect_close().await;
    let change = json!({ "password": "another password", "groups": [] });
    assert_eq!(api.call("PUT", &of_acme, Some(change)).await.status, 200);
    Raw::connect(node.mqtt(), &Connect::v5("gw-2").login("ann", "another password")).await;

    assert_eq!(api.get(&format!("{RULES}/groups")).await.json["meta"]["count"], 0);
    assert_eq!(api.get(&format!("{RULES}/groups?tenant=acme")).await.json["data"][0]["group"], "dev");
    for path in [&of_acme, &format!("{RULES}/groups/dev?tenant=acme")] {
        assert_eq!(api.call("DELETE", path, None).await.status, 204, "{path}");
        assert_eq!(api.get(path).await.status, 404, "{path}");
    }
    assert_eq!(credentials("").await, untouched);
    assert_eq!(api.get("/api/v5/audit?subject=ann").await.json["data"][0]["detail"], "tenant acme, user deleted");
    for path in [format!("{USERS}?tenant=a%00b"), format!("{RULES}/clients?tenant=acme")] {
        assert_eq!(api.get(&path).await.code(), "INVALID_PARAMETER", "{path}");
    }
}

#[tokio::test]
async fn dashboard_shows_tenants_and_their_users_in_browser() {
    let (node, _client) = start().await;
    let markup = format!("{USERS}?tenant=%3Cimg%20src%3Dx%20onerror%3Dalert(1)%3E%26%2F%23");
    assert_eq!(api_as(&node, "security").call("POST", &markup, Some(json!({ "user_id": "eve" }))).await.status, 201);
    let link = node.ctl().run(&["dashboard"]).await.ok()["url"].as_str().unwrap().to_owned();
    tests::npm::run_browser("tenants.mjs", &[&link]).await;
    let api = api_as(&node, "security");
    for (query, expected) in [("", "ann"), ("?tenant=acme", "pump-7")] {
        let users = api.get(&format!("{USERS}{query}")).await.json;
        assert_eq!((&users["meta"]["count"], &users["data"][0]["user_id"]), (&json!(1), &json!(expected)));
    }
}
