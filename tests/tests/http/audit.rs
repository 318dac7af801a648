//! The audit log, and the permissions of tokens from `brokerctl admins`, as scripts and brokerctl use them.

use serde_json::{Value, json};
use tests::api::Api;
use tests::ctl::Ctl;
use tests::node::{Node, NodeOptions};
use tests::wait::{MAX_WAIT, eventually};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{Logins, api_as, base64};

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

const USERS: &str = "/api/v5/authentication/password_based%3Abuilt_in_database/users";
const RULES: &str = "/api/v5/authorization/sources/built_in_database/rules";

/// The details of the entries that a search finds, with a mark on those that failed. Ids of credentials are cut out.
async fn search(node: &Node, name: &str) -> Vec<String> {
    let found = node.ctl().run(&["audit", "list", "--sort", "at", "--filter", &format!("subject={name}")]).await.ok();
    assert!(!found.to_string().contains("hunter2"), "{found}");
    let line = |row: &Value| {
        let parts = row["detail"].as_str().unwrap_or_default().split(" (id ").enumerate();
        let detail: String =
            parts.map(|(at, part)| if at == 0 { part } else { part.split_once(')').unwrap().1 }).collect();
        if row["done"] == true { detail } else { format!("FAILED {detail}") }
    };
    found.as_array().unwrap().iter().map(line).collect()
}

#[tokio::test]
async fn changes_by_http_and_by_brokerctl_read_alike() {
    let (node, _doors) = with_identities().await;
    let (ctl, rules) = (node.ctl(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&rules, "deny all publish \"a\"\nallow all all \"b\"\n").unwrap();
    let run = async |command: &str| ctl.run(&Vec::from_iter(command.split(' ').chain(["--tenant", "acme"]))).await.ok();
    run(&format!("groups set pumps {}", rules.path().display())).await;
    run("users add ann --group pumps").await;
    run("users edit ann --no-group").await;
    run("users disable ann").await;
    run("users enable ann").await;
    let rotated = run("users rotate ann").await;
    let id = rotated["credential"].as_str().unwrap_or_else(|| panic!("{rotated}"));
    run(&format!("users revoke ann {id}")).await;
    run("banned add user ann --reason stolen").await;
    run("banned delete user ann").await;
    run("users delete ann --yes").await;

    let api = api_as(&node, "security");
    let call = async |method: &str, path: &str, body: Option<Value>| {
        let reply = api.call(method, &format!("{path}?tenant=acme"), body).await;
        assert!(reply.status < 300, "{method} {path}: {reply:?}");
        reply.json
    };
    let rule = |permission, action, topic| json!({ "permission": permission, "action": action, "topic": topic });
    let rules = json!({ "rules": [rule("deny", "publish", "a"), rule("allow", "all", "b")] });
    call("PUT", &format!("{RULES}/groups/fans"), Some(rules)).await;
    call("POST", USERS, Some(json!({ "user_id": "bob", "groups": ["pumps"] }))).await;
    for change in [json!({ "groups": [] }), json!({ "enable": false }), json!({ "enable": true })] {
        call("PUT", &format!("{USERS}/bob"), Some(change)).await;
    }
    let rotated = call("POST", &format!("{USERS}/bob/credentials"), None).await;
    call("DELETE", &format!("{USERS}/bob/credentials/{}", rotated["id"].as_str().unwrap()), None).await;
    let ban = json!({ "as": "user", "who": "bob", "reason": "stolen", "tenant": "acme" });
    assert_eq!(api.call("POST", "/api/v5/banned", Some(ban)).await.status, 200);
    call("DELETE", "/api/v5/banned", None).await;
    call("DELETE", &format!("{USERS}/bob"), None).await;

    let expected = [
        "user added with a secret, group pumps, no rules",
        "user set, no group, no rules",
        "user disabled",
        "user enabled",
        "new secret",
        "credential revoked",
        "user banned permanently, reason: stolen",
        "ban of user lifted",
        "user deleted",
    ];
    for user in ["ann", "bob"] {
        assert_eq!(search(&node, user).await, expected.map(|effect| format!("tenant acme, {effect}")), "{user}");
    }
    for group in ["pumps", "fans"] {
        let expected = r#"tenant acme, group set, rules: deny all publish "a"; allow all all "b""#;
        assert_eq!(search(&node, group).await, [expected]);
    }
    let log = ctl.run(&["audit", "list"]).await.ok().to_string();
    assert!(log.contains(id) && !log.contains(rotated["password"].as_str().unwrap()), "{log}");
}

#[tokio::test]
async fn entries_of_administrators_have_the_role_and_the_true_name() {
    let (node, _doors) = with_identities().await;
    let login = json!({ "username": "anna", "password": "anna", "name": "mallory" });
    let reply = Api::new(node.http()).call("POST", "/api/v5/login", Some(login)).await;
    let anna =
        Api::new(node.http()).header("authorization", &format!("Bearer {}", reply.json["token"].as_str().unwrap()));
    token(&node.ctl(), "ci", "viewer").await;
    anna.call("PUT", "/api/v5/api_key/ci", Some(json!({ "enable": false }))).await;
    anna.call("PUT", "/api/v5/api_key/ci", Some(json!({ "enable": true, "role": "operator" }))).await;
    anna.call("PUT", "/api/v5/api_key/ci", Some(json!({ "role": "king" }))).await;
    let expected = [
        "added with a token, role viewer, enabled, never expires",
        "role viewer, disabled, never expires",
        "role operator, enabled, never expires",
        "FAILED ci king",
    ];
    assert_eq!(search(&node, "ci").await, expected);
    node.ctl().run(&["admins", "add", "eve", "hunter2"]).await.ok();
    node.ctl().run(&["admins", "passwd", "eve", "hunter22"]).await.ok();
    assert_eq!(search(&node, "eve").await[1..], ["new password"]);
    let logins = anna.get("/api/v5/audit?operation_id=/login").await.json;
    assert_eq!(logins["data"][0]["source"], "anna");
}

#[tokio::test]
async fn bulk_change_is_done_only_for_the_names_that_it_has_changed() {
    let (node, _doors) = with_identities().await;
    node.ctl().run(&["users", "add", "ann"]).await.ok();
    let users = tempfile::Builder::new().suffix(".csv").tempfile().unwrap();
    let hash = "5d5ad6b49991058f76455600fa1e93af4790a19ace478344edeed4d439ffef2b,de1024f462fb83910fd13151bd4bd235";
    std::fs::write(&users, format!("user_id,password_hash,salt\nann,{hash}\nbob,{hash}\n")).unwrap();
    node.ctl().run(&["users", "import", users.path().to_str().unwrap(), "--hash", "sha256:prefix"]).await;
    let done = async |name| search(&node, name).await.iter().filter(|line| !line.starts_with("FAILED")).count();
    assert_eq!((done("ann").await, done("bob").await), (1, 1), "the import has left ann as she was");
}

#[tokio::test]
async fn change_is_recorded_although_its_caller_hangs_up() {
    let (node, _doors) = with_identities().await;
    // The node hashes passwords for a while, and then adds all users.
    let user = |number| json!({ "user_id": format!("pump-{number}"), "password": "hunter2" });
    let body = Value::from_iter((0..10).map(user)).to_string();
    let request = format!(
        "POST /api/v5/authentication/password_based%3Abuilt_in_database/import_users?type=plain HTTP/1.1\r\nHost: a\r\n\
         Authorization: Basic {}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        base64("security:security"),
        body.len()
    );
    let mut socket = TcpStream::connect(node.http()).await.unwrap();
    socket.write_all(request.as_bytes()).await.unwrap();
    api_as(&node, "viewer").get("/api/v5/nodes").await; // one thread serves both, so the import has begun
    drop(socket);
    eventually(MAX_WAIT, "an entry", async || match &search(&node, "pump-7").await[..] {
        [only] if only == "user added or replaced" => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

#[tokio::test]
async fn dry_run_has_no_entry_and_a_refusal_is_not_done() {
    let options = NodeOptions::single("n1").set("stored.writers", "administrator");
    let node = Node::start(Logins::new().enable_http(options)).await;
    let (api, ctl) = (api_as(&node, "administrator"), node.ctl());
    let tenant = json!({ "name": "acme", "max_connections": 1 });
    assert_eq!(api.call("POST", "/api/v5/tenants?dry_run=true", Some(tenant.clone())).await.status, 200);
    assert_eq!(api.call("POST", "/api/v5/tenants", Some(tenant)).await.status, 201);
    assert_eq!(api.call("DELETE", "/api/v5/tenants/acme?dry_run=true", None).await.status, 200);
    assert_eq!(api.call("DELETE", "/api/v5/tenants/acme", None).await.code(), "CONFIRMATION_NEEDED");
    ctl.run(&["tenants", "delete", "acme", "--dry-run"]).await.ok();
    ctl.run(&["tenants", "delete", "acme", "--yes"]).await.ok();
    let found = ctl.run(&["audit", "list", "--sort", "at", "--filter", "subject=acme"]).await.ok();
    let line = |row: &Value| format!("{} {}", row["action"].as_str().unwrap(), row["done"]);
    let lines = Vec::from_iter(found.as_array().unwrap().iter().map(line));
    assert_eq!(lines, ["POST /tenants true", "DELETE /tenants/{} false", "tenants delete true"]);
}

#[tokio::test]
async fn audit_log_is_true_in_browser() {
    let options = NodeOptions::single("n1").set("auth.identities", "true").set("stored.writers", "anna");
    let logins = Logins::new();
    let node = Node::start(logins.enable_http(options)).await;
    tests::npm::run_browser("audit_log.mjs", &[&node.http().to_string()]).await;
}
