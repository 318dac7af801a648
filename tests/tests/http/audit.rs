//! The audit log, and the permissions of tokens from `brokerctl admins`, as scripts and brokerctl use them.

use serde_json::{Value, json};
use tests::api::Api;
use tests::ctl::Ctl;
use tests::node::{Node, NodeOptions};

use super::{Logins, base64};

async fn with_identities() -> (Node, Logins) {
    let doors = Logins::new();
    let options = doors.enable_http(NodeOptions::single("n1")).set("auth.identities", "true");
    (Node::start(options).await, doors)
}

async fn token(ctl: &Ctl, name: &str, role: &str) -> String {
    let made = ctl.run(&["admins", "add", name, "--role", role]).await.ok();
    made["token"].as_str().unwrap().to_owned()
}

fn api_with_key(node: &Node, token: &str) -> Api {
    Api::new(node.http()).header("authorization", &format!("Basic {}", base64(token)))
}

#[tokio::test]
async fn token_has_its_role_until_deleted() {
    let (node, _doors) = with_identities().await;
    let ctl = node.ctl();
    let (viewer, boss) = (token(&ctl, "ci", "viewer").await, token(&ctl, "boss", "admin").await);
    let ci = api_with_key(&node, &viewer);
    assert_eq!(ci.get("/api/v5/login").await.json["role"], "viewer");
    assert_eq!(ci.call("DELETE", "/api/v5/clients/x", None).await.code(), "UNAUTHORIZED_ROLE");
    let boss = api_with_key(&node, &boss);
    assert_eq!(boss.call("DELETE", "/api/v5/clients/x", None).await.code(), "CLIENTID_NOT_FOUND");
    let user = json!({ "user_id": "pump-7", "password": "hunter2" });
    let users = "/api/v5/authentication/password_based%3Abuilt_in_database/users";
    assert_eq!(boss.call("POST", users, Some(user)).await.status, 201);
    ctl.run(&["admins", "delete", "ci"]).await.ok();
    assert_eq!(ci.get("/api/v5/nodes").await.code(), "BAD_API_KEY_OR_SECRET");

    let told = ctl.run(&["audit", "list", "--since", "1h", "--sort", "at"]).await.ok();
    let line = |row: &Value| ["who", "action", "subject"].map(|name| row[name].as_str().unwrap().to_owned()).join(" ");
    let lines: Vec<String> = told.as_array().unwrap().iter().map(line).collect();
    let wanted = [
        "boss DELETE /clients/{} x",
        "boss POST /authentication/{}/users pump-7",
        "admins delete ci", // by the user who runs this test
    ];
    for (found, wanted) in lines[2..].iter().zip(wanted) {
        assert!(found.ends_with(wanted), "{found} is not {wanted}: {lines:?}");
    }
    assert_eq!((lines.len(), &told[2]["done"], &told[3]["done"]), (5, &json!(false), &json!(true)), "{told}");
    assert!(!told.to_string().contains("hunter2") && !told.to_string().contains(&viewer));
    let page = boss.get("/api/v5/audit?limit=1&from=rest_api").await.json;
    assert_eq!((&page["data"][0]["source"], &page["meta"]["count"]), (&json!("boss"), &json!(2)), "{page}");
}

#[tokio::test]
async fn search_finds_bulk_changes() {
    let (node, _doors) = with_identities().await;
    let (ctl, directory) = (node.ctl(), tempfile::tempdir().unwrap());
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    ctl.run(&["groups", "set", "pumps", &file("acl", "allow all all d/%u/#\n")]).await.ok();
    let hash = "5d5ad6b49991058f76455600fa1e93af4790a19ace478344edeed4d439ffef2b,de1024f462fb83910fd13151bd4bd235";
    let rows: String = (0..50).map(|number| format!("dev-{number:03},{hash},false\n")).collect();
    let users = file("users.csv", &format!("user_id,password_hash,salt,is_superuser\n{rows}"));
    ctl.run(&["users", "import", &users, "--hash", "sha256:prefix", "--group", "pumps"]).await.ok();
    let secrets = directory.path().join("secrets").display().to_string();
    assert_eq!(ctl.run(&["users", "rotate", "--group", "pumps", "--secrets", &secrets]).await.code, 0);
    ctl.run(&["users", "edit", "dev-007", "--no-group"]).await.ok();

    for (filter, count) in [("subject=dev-007", 3), ("subject=*dev-007*", 3), ("subject=dev-00*", 21)] {
        let found = ctl.run(&["audit", "list", "--sort", "at", "--filter", filter]).await.ok();
        let found = found.as_array().unwrap();
        assert_eq!(found.len(), count, "{filter}: {found:?}");
        assert!(found[0]["detail"].as_str().unwrap().ends_with("users.csv, group pumps"), "{found:?}");
    }
    let all = ctl.run(&["audit", "list", "--filter", "action=users*"]).await.ok();
    assert_eq!(all.as_array().unwrap().len(), 1 + 1 + 2, "40 names are rotated at a time: {all}");
    let api = api_with_key(&node, &token(&ctl, "boss", "admin").await);
    let page = api.get("/api/v5/audit?subject=dev-007&limit=2").await.json;
    assert_eq!((&page["data"][0]["args"], &page["meta"]["count"]), (&json!(["dev-007"]), &json!(3)), "{page}");
    let rules = json!([{ "username": "dev-001", "rules": [] }, { "username": "dev-002", "rules": [] }]);
    api.call("POST", "/api/v5/authorization/sources/built_in_database/rules/users", Some(rules)).await;
    let found = api.get("/api/v5/audit?subject=dev-002&from=rest_api").await.json;
    assert_eq!(found["meta"]["count"], 1, "{found}");
}

#[tokio::test]
async fn api_keys_need_a_dashboard_login() {
    let (node, _doors) = with_identities().await;
    let login = json!({ "username": "anna", "password": "anna" });
    let reply = Api::new(node.http()).call("POST", "/api/v5/login", Some(login)).await;
    let bearer = format!("Bearer {}", reply.json["token"].as_str().unwrap());
    let anna = Api::new(node.http()).header("authorization", &bearer);
    let given = json!({ "name": "ci", "enable": true, "expired_at": null, "desc": "for builds" });
    let made = anna.call("POST", "/api/v5/api_key", Some(given.clone())).await.json;
    assert_eq!((&made["role"], &made["enable"]), (&json!("administrator"), &json!(true)), "{made}");
    assert_eq!(anna.call("POST", "/api/v5/api_key", Some(given)).await.status, 400, "it is there");
    let pair = format!("{}:{}", made["api_key"].as_str().unwrap(), made["api_secret"].as_str().unwrap());
    let key = api_with_key(&node, &pair);
    assert_eq!(key.get("/api/v5/nodes").await.status, 200);
    assert_eq!(key.get("/api/v5/api_key").await.code(), "API_KEY_NOT_ALLOW");
    let change = async |body: Value| anna.call("PUT", "/api/v5/api_key/ci", Some(body)).await.json;
    assert_eq!(change(json!({ "role": "viewer" })).await["desc"], "for builds", "what is not said stays");
    assert_eq!(key.get("/api/v5/login").await.json["role"], "viewer");
    assert_eq!(change(json!({ "expired_at": "2020-01-01T00:00:00+00:00" })).await["expired"], true);
    assert_eq!(key.get("/api/v5/nodes").await.status, 401);
    assert!(!anna.get("/api/v5/api_key").await.text.contains("api_secret"));
    assert_eq!(anna.call("DELETE", "/api/v5/api_key/ci", None).await.status, 204);
    assert_eq!(anna.call("DELETE", "/api/v5/api_key/ci", None).await.status, 404);
}
