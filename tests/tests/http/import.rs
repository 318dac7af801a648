//! Users from the lists that EMQX imports.

use serde_json::{Value, json};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tokio::process::Command;

use super::{Logins, api_as};

const PATH: &str = "/api/v5/authentication/password_based:built_in_database";

#[tokio::test]
async fn import_keeps_groups_and_rules() {
    let node = Node::start(Logins::new().enable_http(NodeOptions::single("n1").set("auth.identities", "true"))).await;
    let api = api_as(&node, "security");
    let import =
        async |query: &str, users: Value| api.call("POST", &format!("{PATH}/import_users?{query}"), Some(users)).await;
    let code = async |name, password| {
        let connect = Connect::v5(name).login(name, password);
        Raw::try_connect(node.mqtt(), &connect).await.1.code
    };
    let user = json!({ "user_id": "ann", "password": "old" });
    assert_eq!(api.call("POST", &format!("{PATH}/users"), Some(user)).await.status, 201);
    let rules = "/api/v5/authorization/sources/built_in_database/rules/users";
    let own = json!([{ "username": "ann", "rules": [{ "topic": "a", "permission": "allow", "action": "all" }] }]);
    assert_eq!(api.call("POST", rules, Some(own.clone())).await.status, 204);

    let both = json!([{ "user_id": "ann", "password": "new" }, { "user_id": "bob", "password": "pw" }]);
    for wrong in [json!({ "user_id": "ann" }), json!({ "user_id": "eve", "password": "x", "until": 5 })] {
        let mut list = both.clone();
        list.as_array_mut().unwrap().push(wrong);
        let refused = import("type=plain", list).await;
        assert!(refused.status == 400 && refused.text.contains("user 3"), "{refused:?}");
    }
    assert_eq!((code("ann", "old").await, code("bob", "pw").await), (0, 0x86), "a wrong list changes nothing");

    let done = import("type=plain", both).await;
    assert_eq!(done.json, json!({ "total": 2, "success": 1, "override": 1, "skipped": 0, "failed": 0 }), "{done:?}");
    assert_eq!((code("ann", "old").await, code("ann", "new").await, code("bob", "pw").await), (0x86, 0, 0));
    assert_eq!(api.get(rules).await.json["data"], own);

    let hash = "ef0a1e6d93ba7bdbc7c749a6062377c4d8c7a928fe458a3395a667ecf8f9afcc"; // of the salt and `secret`
    let hashed = json!([{ "user_id": "eve", "password_hash": hash, "salt": "de1024f462fb83910fd13151bd4bd235" }]);
    assert_eq!(import("type=hash", hashed.clone()).await.code(), "INVALID_PARAMETER", "the algorithm is unknown");
    assert_eq!(import("hash=md5:prefix", hashed.clone()).await.status, 400);
    assert_eq!(import("type=hash&hash=sha256:prefix", hashed).await.status, 200);
    assert_eq!(code("eve", "secret").await, 0);
}

#[tokio::test]
async fn hash_becomes_a_password_only_if_confirmed() {
    let node = Node::start(Logins::new().enable_http(NodeOptions::single("n1").set("auth.identities", "true"))).await;
    let api = api_as(&node, "security");
    let bcrypt = format!("$2b$10${}", "a".repeat(53));
    for hash in [&bcrypt, "pbkdf2_sha256$1$a$b", "$argon2id$v=19$m=8,t=1,p=1$a$b"] {
        let users = Some(json!([{ "user_id": "ann", "password": hash }]));
        let refused = api.call("POST", &format!("{PATH}/import_users?type=plain"), users.clone()).await;
        assert!(refused.status == 400 && refused.text.contains("looks like a hash") && !refused.text.contains(hash));
        assert_eq!(api.call("POST", &format!("{PATH}/import_users?type=plain&hash=plain"), users).await.status, 200);
    }
}

/// The command of EMQX's manual.
#[tokio::test]
async fn curl_uploads_a_table() {
    let node = Node::start(Logins::new().enable_http(NodeOptions::single("n1").set("auth.identities", "true"))).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("users.csv");
    std::fs::write(&file, "user_id,password,is_superuser\nann,secret,false\nbob,secret,false\n").unwrap();
    let (form, url) = (format!("filename=@{}", file.display()), format!("http://{}{PATH}/import_users", node.http()));
    let arguments = ["-sS", "-u", "security:security", "-F", &form, &format!("{url}?type=plain")];
    let output = Command::new("curl").args(arguments).kill_on_drop(true).output().await.unwrap();
    let said: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!((&said["total"], &said["success"]), (&json!(2), &json!(2)), "{said}");
    Raw::connect(node.mqtt(), &Connect::v5("one").login("bob", "secret")).await;
    let log = api_as(&node, "security").get("/api/v5/audit?subject=bob").await.json;
    assert_eq!(log["meta"]["count"], 1, "the audit log has the names in the file: {log}");
}

#[tokio::test]
async fn superusers_are_shown_but_not_changed() {
    let options = NodeOptions::single("n1").set("auth.identities", "true").set("authz.superusers", "root");
    let node = Node::start(Logins::new().enable_http(options)).await;
    let (api, users) = (api_as(&node, "security"), format!("{PATH}/users"));
    for (name, is_superuser, status) in
        [("root", false, 400), ("root", true, 201), ("ann", true, 400), ("ann", false, 201)]
    {
        let user = json!({ "user_id": name, "is_superuser": is_superuser });
        assert_eq!(api.call("POST", &users, Some(user)).await.status, status, "{name} {is_superuser}");
    }
    for (name, is_superuser, status) in
        [("root", json!(false), 400), ("root", json!(true), 200), ("root", json!(null), 400), ("ann", json!(true), 400)]
    {
        let list = json!([{ "user_id": name, "password": "word", "is_superuser": is_superuser }]);
        let imported = api.call("POST", &format!("{PATH}/import_users?type=plain"), Some(list)).await;
        assert_eq!(imported.status, status, "{name} {is_superuser}: {imported:?}");
    }
    let demotion = json!({ "enable": true, "is_superuser": false });
    assert_eq!(api.call("PUT", &format!("{users}/root"), Some(demotion)).await.status, 400);
    for (is_superuser, name) in [(true, "root"), (false, "ann")] {
        let listed = api.call("GET", &format!("{users}?is_superuser={is_superuser}"), None).await.json;
        let found = Vec::from_iter(
            listed["data"].as_array().unwrap().iter().map(|it| json!([it["user_id"], it["is_superuser"]])),
        );
        assert_eq!(found, [json!([name, is_superuser])]);
    }
    assert_eq!(node.ctl().run(&["users", "show", "root"]).await.ok()["superuser"], true);
}
