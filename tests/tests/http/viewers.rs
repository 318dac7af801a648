//! A viewer sees the configuration, but no key in it.

use serde_json::json;
use tests::ctl::Ctl;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use super::{Logins, api_as};

/// Has the key `hunter2` wherever a service may expect it. No service answers, so that alarms name them.
fn with_keys(options: NodeOptions) -> NodeOptions {
    let closed = tests::ports::free();
    options
        .set("auth.identities", "true")
        .set("auth.http.url", &format!("http://{closed}/hunter2/login?key=hunter2"))
        .set("auth.http.body", r#"'{"key": "hunter2", "user": "${username}", "password": "${password}"}'"#)
        .set("auth.http.headers", "['X-Key: hunter2']")
        .set("authz.http.url", &format!("http://{closed}/acl?from=a@b&key=hunter2"))
        .set("authz.http.body", r#"'{"key": "hunter2", "user": "${username}", "topic": "${topic}"}'"#)
        .set("auth.jwt.keys", &format!("http://{closed}/hunter2/jwks"))
        .set("auth.jwt.issuer", "plant")
        .set("auth.jwt.audience", "mqtt")
        .set("auth.postgres.address", &closed.to_string())
        .set(
            "auth.postgres.query",
            "SELECT pgp_sym_decrypt(a, 'hunter2') AS password_hash FROM u WHERE n = ${username}",
        )
        .set("bridges.pager.address", &format!("http://{closed}/hunter2"))
        .set("bridges.pager.topic", "['alarms/#']")
        .set("bridges.pager.body", r#"'{"routing_key": "hunter2"}'"#)
}

#[tokio::test]
async fn no_request_of_a_viewer_shows_a_key() {
    let logins = Logins::new();
    let options = logins.enable_http(with_keys(NodeOptions::single("n1"))).set("stored.writers", "administrator");
    let node = Node::start(options.set("admin.listen", "127.0.0.1:0")).await;
    let (administrator, viewer) = (api_as(&node, "administrator"), api_as(&node, "viewer"));
    let address = format!("http://{}/hunter2", tests::ports::free());
    let bridge = json!({ "name": "shop", "address": address, "topic": ["a"], "body": r#"{"key": "hunter2"}"# });
    let added = administrator.call("POST", "/api/v5/bridges", Some(bridge.clone())).await;
    assert_eq!(added.status, 201, "{added:?}");
    assert_eq!(
        administrator.get("/api/v5/bridges/shop").await.json["body"],
        bridge["body"],
        "so that it can be edited"
    );
    eventually(MAX_WAIT, "alarms of the login sources", async || {
        Raw::try_connect(node.mqtt(), &Connect::v5("device").login("ann", "secret")).await;
        let alarms = viewer.get("/api/v5/alarms").await.text;
        if alarms.contains("auth.http.url") && alarms.contains("auth.jwt.keys") { Ok(()) } else { Err(alarms) }
    })
    .await;

    let stored = ["/configs", "/configs/bridges.shop", "/configs/bridges.shop/versions", "/bridges/shop"];
    for path in ["/configuration", "/alarms", "/bridges"].into_iter().chain(stored) {
        let reply = viewer.get(&format!("/api/v5{path}")).await;
        assert!(reply.status == 200 && !reply.text.contains("hunter2"), "{path}: {}", reply.text);
    }
    let ctl = Ctl::new(&node.startup_info().admin_address.unwrap().to_string());
    let token = tempfile::NamedTempFile::new().unwrap();
    let added = ctl.run(&["admins", "add", "eve", "--role", "viewer"]).await.ok();
    std::fs::write(&token, added["token"].as_str().unwrap()).unwrap();
    for (command, shown) in [
        ("conf show", "auth.http.body"),
        ("conf show --stored", "shop"),
        ("conf versions bridges.shop", "administrator"),
        ("bridges list", "pager"),
        ("alarms list", "auth.http.url"),
        ("doctor", "auth.http"),
    ] {
        let words = ["--token-file", token.path().to_str().unwrap()].into_iter().chain(command.split(' '));
        let output = ctl.run(&Vec::from_iter(words)).await;
        let text = output.stdout + &output.stderr;
        assert!(text.contains(shown) && !text.contains("hunter2"), "{command}: {text}");
    }
    assert!(!node.log().contains("hunter2"));
}

#[tokio::test]
async fn viewer_sees_no_key_in_browser() {
    let logins = Logins::new();
    let node = Node::start(logins.enable_http(with_keys(NodeOptions::single("n1")))).await;
    tests::npm::run_browser("viewer.mjs", &[&node.http().to_string()]).await;
}
