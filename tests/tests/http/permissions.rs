//! Rules of EMQX's built-in database, for users, client ids and all clients. Changes apply at once to connected
//! clients.

use serde_json::{Value, json};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::tokens::Tokens;
use tests::users::AuthFiles;

use super::{Logins, api_as};

const CLIENT_RULES_PATH: &str = "/api/v5/authorization/sources/built_in_database/rules/clients";
const USER_RULES_PATH: &str = "/api/v5/authorization/sources/built_in_database/rules/users";
const ACCOUNTS: &str = "/api/v5/authentication/password_based:built_in_database/users";
const ALL_RULES_PATH: &str = "/api/v5/authorization/sources/built_in_database/rules/all";

async fn start_node() -> Node {
    let options = NodeOptions::single("n1").set("auth.identities", "true");
    Node::start(Logins::new().enable_http(options.set("listeners.tcp.default.allow_anonymous", "true"))).await
}

fn rule(permission: &str, action: &str, topic: &str) -> Value {
    json!({ "topic": topic, "permission": permission, "action": action })
}

#[tokio::test]
async fn client_id_rules_apply_at_once() {
    let node = start_node().await;
    let api = api_as(&node, "security");
    assert_eq!(
        api.call("POST", ALL_RULES_PATH, Some(json!({ "rules": [rule("allow", "all", "#")] }))).await.status,
        204
    );
    let mut pump = Raw::connect(node.mqtt(), &Connect::v5("pump 7")).await;
    let mut fan = Raw::connect(node.mqtt(), &Connect::v5("fan")).await;
    let own = [rule("allow", "all", "pumps/${clientid}/#"), rule("deny", "subscribe", "pumps/#")];
    assert_eq!((pump.subscribe("pumps/#", 0).await, pump.subscribe("pumps/pump 7/on", 0).await), (0, 0));

    let wrong = [
        json!({ "clientid": "fan", "rules": [rule("allow", "read", "a")] }),
        json!({ "clientid": "fan", "rules": [rule("allow", "all", "a/#/b")] }),
        json!({ "clientid": "a\u{7}b", "rules": [] }),
        json!({ "clientid": "pump 7", "rules": [] }),
        json!({ "username": "ann", "rules": [] }),
        json!({ "rules": [] }),
    ];
    for wrong in wrong {
        let list = json!([{ "clientid": "pump 7", "rules": own }, wrong]);
        let answer = api.call("POST", CLIENT_RULES_PATH, Some(list)).await;
        assert!([400, 409].contains(&answer.status), "{wrong}: {answer:?}");
        assert_eq!(api.get(CLIENT_RULES_PATH).await.json["meta"]["count"], 0, "{wrong}: half of it was done");
    }
    let list =
        json!([{ "clientid": "pump 7", "rules": own }, { "clientid": "x", "rules": [rule("deny", "all", "#")] }]);
    assert_eq!(api.call("POST", CLIENT_RULES_PATH, Some(list.clone())).await.status, 204);
    assert_eq!(api.call("POST", CLIENT_RULES_PATH, Some(list)).await.code(), "ALREADY_EXISTS");
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish("pumps/8/on", b"lost", 1).await;
    publisher.publish("pumps/pump 7/on", b"mine", 1).await;
    assert_eq!(pump.receive().await.text(), "mine", "what it may not have had ended");
    assert_eq!(
        (pump.subscribe("pumps/#", 0).await, fan.subscribe("pumps/#", 0).await),
        (0x87, 0),
        "one alone has them"
    );

    let listed = api.get(&format!("{CLIENT_RULES_PATH}?like_clientid=ump&limit=1")).await.json;
    assert_eq!(
        listed,
        json!({ "data": [{ "clientid": "pump 7", "rules": own }], "meta": { "page": 1, "limit": 1, "count": 1, "hasnext": false } })
    );
    assert_eq!(api.get(&format!("{CLIENT_RULES_PATH}?like_username=a")).await.code(), "INVALID_PARAMETER");
    let one = format!("{CLIENT_RULES_PATH}/pump%207");
    assert_eq!(api.get(&one).await.json, json!({ "clientid": "pump 7", "rules": own }));
    let other = json!({ "clientid": "pump 7", "rules": [rule("allow", "all", "#")] });
    assert_eq!(
        api.call("PUT", &format!("{CLIENT_RULES_PATH}/fan"), Some(other.clone())).await.status,
        400,
        "not the one of the path"
    );
    assert_eq!(api.call("PUT", &one, Some(other)).await.status, 204);
    assert_eq!(pump.subscribe("pumps/#", 0).await, 0);
    assert_eq!(api.call("DELETE", &one, None).await.status, 204);
    for method in ["GET", "DELETE"] {
        assert_eq!(api.call(method, &one, None).await.code(), "NOT_FOUND");
    }
    assert_eq!(api_as(&node, "viewer").get(CLIENT_RULES_PATH).await.status, 403, "as those of users");
}

#[tokio::test]
async fn user_rules_need_no_database_user() {
    let (tokens, files) = (Tokens::default(), AuthFiles::new(&["ann"], ""));
    let options = tokens.configure(NodeOptions::single("n1")).set("auth.sources", "file,jwt,identities");
    let options = options.set("auth.password_file", &files.passwords().display().to_string());
    let node = Node::start(Logins::new().enable_http(options)).await;
    let api = api_as(&node, "security");
    let ann = Connect::v5("of file").login("ann", "ann");
    let bob = Connect::v5("of token").login("bob", &tokens.issue("bob", Some(0)));
    let mut clients = [Raw::connect(node.mqtt(), &ann).await, Raw::connect(node.mqtt(), &bob).await];
    let list =
        ["ann", "bob"].map(|name| json!({ "username": name, "rules": [rule("allow", "all", "own/${username}")] }));
    assert_eq!(clients[0].subscribe("own/ann", 0).await, 0x87);
    assert_eq!(api.call("POST", USER_RULES_PATH, Some(json!(list))).await.status, 204);
    assert_eq!(api.call("POST", USER_RULES_PATH, Some(json!(list))).await.code(), "ALREADY_EXISTS");
    for (client, topic) in clients.iter_mut().zip(["own/ann", "own/bob"]) {
        assert_eq!((client.subscribe(topic, 0).await, client.subscribe("plant", 0).await), (0, 0x87), "{topic}");
    }
    assert_eq!(api.get(USER_RULES_PATH).await.json["data"], json!(list));

    let shown = json!({ "user_id": "bob", "password": "b" });
    assert_eq!(api.call("POST", ACCOUNTS, Some(shown)).await.status, 201);
    let one = format!("{USER_RULES_PATH}/bob");
    assert_eq!(api.get(&one).await.json, list[1], "they still apply");
    let may = async |topic: &str| {
        node.ctl().run(&["authz", "explain", "bob", "publish", topic]).await.ok()["allowed"] == true
    };
    assert!(may("own/bob").await && !may("plant").await);
    let other = json!({ "rules": [rule("allow", "all", "plant")] });
    assert_eq!(api.call("PUT", &one, Some(other)).await.status, 204);
    assert!(!may("own/bob").await && may("plant").await, "they are replaced");
    assert_eq!(clients[1].subscribe("plant", 0).await, 0, "they stay with the name");

    let rules = files.rules().display().to_string();
    files.write_rules("allow all all plant");
    node.ctl().run(&["users", "rules", "bob", &rules]).await.ok();
    files.write_rules("allow all all more");
    node.ctl().run(&["authz", "rules", "user", "bob", &rules]).await.ok();
    let listed = node.ctl().run(&["authz", "rules", "list"]).await.ok();
    assert_eq!(listed[1], json!({ "of": "user", "client_id": null, "user": "bob", "rules": ["allow all all more"] }));
    let missing = node.ctl().run(&["users", "rules", "ann", &rules]).await;
    assert!(missing.code == 4 && missing.stderr.contains("`brokerctl authz rules user`"), "{missing:?}");
    node.ctl().run(&["authz", "rules", "user", "bob", &rules, "--tenant", "acme"]).await.ok();
    let of_tenant = node.ctl().run(&["authz", "rules", "list", "--tenant", "acme"]).await.ok();
    assert_eq!(of_tenant, json!([listed[1]]));
    let both = json!([rule("allow", "all", "more"), rule("allow", "all", "plant")]);
    assert_eq!(api.get(&one).await.json["rules"], both, "in their order");
    assert_eq!(api.call("DELETE", &format!("{ACCOUNTS}/bob"), None).await.status, 204);
    assert_eq!(api.get(&one).await.code(), "NOT_FOUND", "a later user must not inherit them");
    assert_eq!(api.call("DELETE", &format!("{USER_RULES_PATH}/ann"), None).await.status, 204);
    assert_eq!([clients[0].subscribe("own/ann", 0).await, clients[0].subscribe("plant", 0).await], [0x87; 2]);
}

#[tokio::test]
async fn global_rules_apply_last() {
    let node = start_node().await;
    let api = api_as(&node, "security");
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("c")).await;
    assert_eq!(api.get(ALL_RULES_PATH).await.json, json!({ "rules": [] }));
    let post = async |rules: &[Value]| api.call("POST", ALL_RULES_PATH, Some(json!({ "rules": rules }))).await.status;
    assert_eq!(post(&[rule("deny", "all", "secret/#")]).await, 204);
    assert_eq!((client.subscribe("secret/1", 0).await, client.subscribe("plant", 0).await), (0x87, 0x87));
    assert_eq!(post(&[rule("allow", "all", "plant")]).await, 204, "they are replaced");
    assert_eq!((client.subscribe("secret/1", 0).await, client.subscribe("plant", 0).await), (0x87, 0));
    let own = json!([{ "clientid": "c", "rules": [rule("allow", "all", "secret/1")] }]);
    assert_eq!(api.call("POST", CLIENT_RULES_PATH, Some(own)).await.status, 204);
    assert_eq!((client.subscribe("secret/1", 0).await, client.subscribe("secret/2", 0).await), (0, 0x87));
    let mut next = Raw::connect(node.mqtt(), &Connect::v5("next")).await;
    assert_eq!((next.subscribe("secret/1", 0).await, next.subscribe("plant", 0).await), (0x87, 0));
    for _ in 0..2 {
        assert_eq!(api.call("DELETE", ALL_RULES_PATH, None).await.status, 204);
    }
    assert_eq!([next.subscribe("secret/1", 0).await, next.subscribe("plant", 0).await], [0x87; 2]);
    assert_eq!(api.call("POST", ALL_RULES_PATH, Some(json!([]))).await.status, 400);
    assert_eq!(api.call("DELETE", CLIENT_RULES_PATH, None).await.code(), "NOT_FOUND");
    let log = api.get("/api/v5/audit?http_method=post").await.json["data"].clone();
    let of_client = log.as_array().unwrap().iter().find(|row| row["args"].to_string().contains("clients c"));
    assert_eq!(of_client.map(|row| &row["source"]), Some(&json!("security")), "{log}");
}
