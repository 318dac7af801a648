//! Dashboard logins: the permissions of roles, and the end of a login.

use serde_json::{Value, json};
use tests::api::{Api, Reply};
use tests::node::{Node, NodeOptions};

use super::{Logins, api_as, single_node};

async fn log_in(api: &Api, name: &str, password: &str) -> Reply {
    api.call("POST", "/api/v5/login", Some(json!({ "username": name, "password": password }))).await
}

fn bearer(node: &Node, reply: &Reply) -> Api {
    Api::new(node.http()).header("authorization", &format!("Bearer {}", reply.json["token"].as_str().unwrap()))
}

#[tokio::test]
async fn logout_ends_one_login() {
    let (node, _) = single_node().await;
    let nobody = Api::new(node.http());
    let anna = log_in(&nobody, "anna", "anna").await;
    assert_eq!((anna.status, &anna.json["role"]), (200, &json!("administrator")), "{anna:?}");
    assert_eq!((anna.header("set-cookie"), &anna.json["license"]["edition"]), (None, &json!("opensource")));
    let by_token = bearer(&node, &anna);
    assert_eq!(by_token.get("/api/v5/clients").await.status, 200);
    let bob = bearer(&node, &log_in(&nobody, "bob", "bob").await);
    assert_eq!(bob.get("/api/v5/login").await.json["role"], "viewer");
    assert_eq!(bob.get("/api/v5/clients").await.status, 200);
    let refused = bob.call("DELETE", "/api/v5/clients/x", None).await;
    assert_eq!((refused.status, refused.code()), (403, "UNAUTHORIZED_ROLE"));

    let of_a_script = bearer(&node, &log_in(&nobody, "anna", "anna").await);
    assert_eq!(by_token.call("POST", "/api/v5/logout", None).await.status, 204);
    assert_eq!(by_token.get("/api/v5/clients").await.code(), "TOKEN_TIME_OUT");
    assert_eq!(bob.get("/api/v5/clients").await.status, 200, "somebody else's is good still");
    assert_eq!(of_a_script.get("/api/v5/clients").await.status, 200, "and so is another login of hers");
    let log = node.log();
    assert!(log.contains("/api/v5/logout") && log.contains("anna"), "no line says who changed what: {log}");
}

#[tokio::test]
async fn failed_logins_look_alike_and_lock_out() {
    let (node, _) = single_node().await;
    let nobody = Api::new(node.http());
    let unknown = log_in(&nobody, "nobody", "x").await;
    for password in ["x", "x", "x", "x", "x", "y", "z", "anna ", "Anna"] {
        let wrong = log_in(&nobody, "anna", password).await;
        assert_eq!((wrong.status, wrong.code(), &wrong.json), (401, "BAD_USERNAME_OR_PWD", &unknown.json));
    }
    assert_eq!(log_in(&nobody, "anna", "anna").await.code(), "LOGIN_LOCKED");
    assert_eq!(log_in(&nobody, "bob", "bob").await.status, 200);
}

#[tokio::test]
async fn dashboard_users_work_as_in_emqx() {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1").set("auth.identities", "true"))).await;
    let nobody = Api::new(node.http());
    let boss = bearer(&node, &log_in(&nobody, "anna", "anna").await);
    let new = json!({ "username": "eve", "password": "one", "role": "viewer", "description": "night shift" });
    let made = boss.call("POST", "/api/v5/users", Some(new.clone())).await;
    let shown = json!({ "username": "eve", "role": "viewer", "description": "night shift", "backend": "local" });
    assert_eq!((made.status, &made.json), (200, &shown), "{made:?}");
    assert_eq!(boss.call("POST", "/api/v5/users", Some(new)).await.status, 400, "there already");
    assert_eq!(api_as(&node, "administrator").get("/api/v5/users").await.code(), "API_KEY_NOT_ALLOW");

    let eve = bearer(&node, &log_in(&nobody, "eve", "one").await);
    assert_eq!(eve.get("/api/v5/users").await.code(), "UNAUTHORIZED_ROLE");
    let change = async |old: &str| {
        let both = json!({ "old_pwd": old, "new_pwd": "two" });
        eve.call("POST", "/api/v5/users/eve/change_pwd", Some(both)).await
    };
    assert_eq!(change("wrong").await.code(), "ERROR_PWD_NOT_MATCH");
    assert_eq!(change("one").await.status, 204);
    assert_eq!(eve.get("/api/v5/nodes").await.code(), "TOKEN_TIME_OUT");

    let eve = bearer(&node, &log_in(&nobody, "eve", "two").await);
    let changed = boss.call("PUT", "/api/v5/users/eve", Some(json!({ "role": "administrator" }))).await;
    assert_eq!((&changed.json["role"], &changed.json["description"]), (&json!("administrator"), &json!("night shift")));
    assert_eq!(eve.get("/api/v5/users").await.status, 200, "a new role applies at once");
    for code in ["", "USER_NOT_FOUND"] {
        assert_eq!(boss.call("DELETE", "/api/v5/users/eve", None).await.code(), code);
    }
    assert_eq!(log_in(&nobody, "eve", "two").await.status, 401);
}

#[tokio::test]
async fn dashboard_link_logs_in_once() {
    let (node, _) = single_node().await;
    let printed = node.ctl().run(&["dashboard"]).await.ok();
    let url = printed["url"].as_str().unwrap();
    let secret = url.strip_prefix(&format!("http://{}/#/link/", node.http())).unwrap_or_else(|| panic!("{url}"));
    let page = Api::new(node.http()).header("sec-fetch-site", "same-origin");
    let open = async || page.call("POST", "/api/v5/login", Some(json!({ "link": secret }))).await;
    let first = open().await;
    let cookie = first.header("set-cookie").unwrap_or_else(|| panic!("{first:?}")).to_owned();
    assert!(cookie.contains("; HttpOnly; SameSite=Strict") && !cookie.contains("Secure"), "{cookie}");
    assert_eq!(open().await.code(), "BAD_LINK", "it opens once");
    let page = page.header("cookie", cookie.split(';').next().unwrap());
    assert_eq!(page.get("/api/v5/login").await.json["username"], "brokerctl");
    assert_eq!(page.call("DELETE", "/api/v5/clients/x", None).await.code(), "CLIENTID_NOT_FOUND");
}

#[tokio::test]
async fn logout_ends_only_its_own_session() {
    let (node, _) = single_node().await;
    let open = async || {
        let printed = node.ctl().run(&["dashboard"]).await.ok();
        let link = printed["url"].as_str().unwrap().rsplit('/').next().unwrap().to_owned();
        bearer(&node, &Api::new(node.http()).call("POST", "/api/v5/login", Some(json!({ "link": link }))).await)
    };
    let (one, other) = (open().await, open().await);
    assert_eq!(one.call("POST", "/api/v5/logout", None).await.status, 204);
    assert_eq!(
        (one.get("/api/v5/login").await.code(), other.get("/api/v5/login").await.status),
        ("TOKEN_TIME_OUT", 200)
    );
}

#[tokio::test]
async fn http_is_off_by_default() {
    let node = Node::start(NodeOptions::single("n1")).await;
    assert_eq!(node.startup_info().http, None);
    let refused = node.ctl().run(&["dashboard"]).await;
    assert!(refused.code != 0 && refused.stderr.contains("http.listen"), "{refused:?}");
}

#[tokio::test]
async fn auth_reload_rereads_keys_and_users() {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1"))).await;
    let former = bearer(&node, &log_in(&Api::new(node.http()), "anna", "anna").await);
    std::fs::write(doors.keys.path(), "operator:operator\n").unwrap();
    doors.people.write_users(&["eve"]);
    assert_eq!(api_as(&node, "viewer").get("/api/v5/nodes").await.status, 200, "nothing was said yet");
    node.ctl().run(&["auth", "reload"]).await.ok();
    assert_eq!(api_as(&node, "viewer").get("/api/v5/nodes").await.code(), "BAD_API_KEY_OR_SECRET");
    assert_eq!(former.get("/api/v5/nodes").await.code(), "TOKEN_TIME_OUT", "her password is none any more");
    assert_eq!(api_as(&node, "operator").get("/api/v5/login").await.json["role"], "administrator");
    let nobody = Api::new(node.http());
    assert_eq!(log_in(&nobody, "eve", "eve").await.status, 200);
    assert_eq!(log_in(&nobody, "anna", "anna").await.status, 401);
    std::fs::write(doors.keys.path(), "junk\n").unwrap();
    doors.people.write_users(&["anna"]);
    let refused = node.ctl().run(&["auth", "reload"]).await;
    assert_eq!(log_in(&nobody, "eve", "eve").await.status, 401, "the other file is in force");
    assert!(refused.code != 0 && refused.stderr.contains("http.api_key_file"), "{refused:?}");
    assert_eq!(api_as(&node, "operator").get("/api/v5/nodes").await.status, 200, "nothing has changed");
}

#[tokio::test]
async fn an_api_key_neither_logs_in_nor_out() {
    let (node, api) = single_node().await;
    assert_eq!(api.call("POST", "/api/v5/logout", None).await.status, 400);
    let basic = Api::new(node.http()).header("authorization", "Basic YW5uYTphbm5h"); // anna:anna
    assert_eq!(basic.get("/api/v5/nodes").await.code(), "BAD_API_KEY_OR_SECRET", "a person is no key");
    assert_eq!(api_as(&node, "viewer").get("/api/v5/nodes").await.status, 200);
    assert_eq!(api.get("/api/v5/login").await.json["role"], Value::from("administrator"));
}
