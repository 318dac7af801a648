//! One node answers for the whole cluster.

use serde_json::json;
use tests::api::Api;
use tests::cluster::{Cluster, wait_for_states};
use tests::node::Node;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use super::{Logins, api_as};

#[tokio::test]
async fn silent_member_fails_the_list() {
    let doors = Logins::new();
    // The silent node remains a member during this test.
    let cluster = Cluster::start_with(2, |options| {
        doors.enable_http(options).set("cluster.down_after", "10m").set("cluster.peer_timeout", "10m")
    })
    .await;
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    let _here = Raw::connect(first.mqtt(), &Connect::v5("a")).await;
    let mut client = Raw::connect(second.mqtt(), &Connect::v5("b")).await;
    client.subscribe("t", 0).await;
    let api = api_as(first, "administrator");
    let all = api.get("/api/v5/clients").await.json;
    let rows: Vec<_> =
        all["data"].as_array().unwrap().iter().map(|row| (row["clientid"].clone(), row["node"].clone())).collect();
    assert_eq!(rows, [(json!("a"), json!("n1")), (json!("b"), json!("n2"))]);
    assert_eq!(api.get("/api/v5/clients/b").await.json["node"], "n2");

    // A login is valid at every node, and so is its end.
    let login = json!({ "username": "anna", "password": "anna" });
    let log_in = async || {
        let reply = Api::new(first.http()).call("POST", "/api/v5/login", Some(login.clone())).await;
        format!("Bearer {}", reply.json["token"].as_str().unwrap())
    };
    let (bearer, another) = (log_in().await, log_in().await);
    let there = Api::new(second.http()).header("authorization", &bearer);
    assert_eq!(there.get("/api/v5/nodes").await.status, 200);
    let logout = Api::new(first.http()).header("authorization", &bearer).call("POST", "/api/v5/logout", None).await;
    assert_eq!((logout.status, there.get("/api/v5/nodes").await.code()), (204, "TOKEN_TIME_OUT"));
    let another = Api::new(second.http()).header("authorization", &another);
    assert_eq!(another.get("/api/v5/nodes").await.status, 200, "another login of hers");

    second.pause();
    let list = api.get("/api/v5/clients").await;
    second.resume();
    assert_eq!((list.status, list.code()), (500, "NODE_DOWN"), "{list:?}");
    assert!(list.json["message"].as_str().unwrap().contains("`n2`"), "{list:?}");
    eventually(MAX_WAIT, "the list is whole again", async || {
        let list = api.get("/api/v5/clients").await;
        if list.json["meta"]["count"] == 2 { Ok(()) } else { Err(list.text) }
    })
    .await;
    assert_eq!(api.call("DELETE", "/api/v5/clients/b", None).await.status, 204);
    client.expect_close().await;
}

/// Without a majority, the failover cannot end.
#[tokio::test]
async fn session_that_awaits_a_failover_is_not_reported_as_missing() {
    let doors = Logins::new();
    let mut cluster = Cluster::start_with(3, |options| {
        let options = options.set("persistence.backend", "disk").set("persistence.replicas", "1");
        doors.enable_http(options).set("cluster.down_after", "1s")
    })
    .await;
    Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("pump").persistent()).await.disconnect().await;
    let api = api_as(&cluster.nodes[0], "administrator");
    assert_eq!(api.get("/api/v5/clients/nobody").await.status, 404);
    cluster.nodes[1..].iter_mut().for_each(Node::kill9);
    eventually(3 * MAX_WAIT, "the node has no majority", async || {
        let alarms = cluster.nodes[0].ctl().run(&["alarms", "list"]).await.stdout;
        if alarms.contains("no_quorum") { Ok(()) } else { Err(alarms) }
    })
    .await;
    wait_for_states(&cluster.nodes[0], &[("n2", "down"), ("n3", "down")]).await;
    for (method, path, body) in [
        ("GET", "", None),
        ("DELETE", "", None),
        ("GET", "/subscriptions", None),
        ("GET", "/mqueue_messages", None),
        ("POST", "/subscribe", Some(json!({ "topic": "t" }))),
        ("POST", "/unsubscribe", Some(json!({ "topic": "t" }))),
    ] {
        let reply = api.call(method, &format!("/api/v5/clients/pump{path}"), body).await;
        assert_eq!((reply.status, reply.code()), (503, "SERVICE_UNAVAILABLE"), "{method} {path}: {reply:?}");
    }
    let _here = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("here")).await;
    let absent_filter = api.call("POST", "/api/v5/clients/here/unsubscribe", Some(json!({ "topic": "t" }))).await;
    assert_eq!(absent_filter.status, 204, "{absent_filter:?}");
}

#[tokio::test]
async fn admin_password_works_on_every_node() {
    let doors = Logins::new();
    let cluster = Cluster::start_with(2, |options| doors.enable_http(options).set("auth.identities", "true")).await;
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    let log_in = async |password: &str| {
        let login = json!({ "username": "ann", "password": password });
        Api::new(second.http()).call("POST", "/api/v5/login", Some(login)).await
    };
    let by = |login: &str| Api::new(second.http()).header("authorization", &format!("Bearer {login}"));
    let token = |reply: tests::api::Reply| reply.json["token"].as_str().unwrap_or_default().to_owned();
    let ctl = async |words: &[&str]| first.ctl().run(&[&["admins"], words].concat()).await;

    assert_eq!(log_in("one").await.code(), "BAD_USERNAME_OR_PWD");
    ctl(&["add", "ann", "one", "night shift", "viewer"]).await.ok();
    ctl(&["add", "ci", "--role", "viewer"]).await.ok();
    let reply = log_in("one").await;
    assert_eq!((reply.status, &reply.json["role"]), (200, &json!("viewer")), "{reply:?}");
    let ann = by(&token(reply));
    assert_eq!(ann.get("/api/v5/nodes").await.status, 200);
    let refused = ctl(&["passwd", "ci", "two"]).await;
    assert!(refused.code == 1 && refused.stderr.contains("it has a token"), "{refused:?}");

    ctl(&["passwd", "ann", "two"]).await.ok();
    assert_eq!(ann.get("/api/v5/nodes").await.code(), "TOKEN_TIME_OUT", "a new password ends all logins");
    assert_eq!(log_in("one").await.code(), "BAD_USERNAME_OR_PWD");
    let ann = by(&token(log_in("two").await));
    assert_eq!(ann.get("/api/v5/nodes").await.status, 200);

    let boss = json!({ "username": "anna", "password": "anna" });
    let boss = by(&token(Api::new(second.http()).call("POST", "/api/v5/login", Some(boss)).await));
    let keys = boss.get("/api/v5/api_key").await.json;
    assert_eq!((keys[0]["name"].as_str(), keys.as_array().map(Vec::len)), (Some("ci"), Some(1)), "{keys}");
    let people = boss.get("/api/v5/users").await.json;
    let own = json!({ "username": "ann", "role": "viewer", "description": "night shift", "backend": "local" });
    assert_eq!(people, json!([own]));
    let refused = ctl(&["del", "ann", "ldap"]).await;
    assert!(refused.code == 2 && refused.stderr.contains("the only backend is `local`"), "{refused:?}");
    ctl(&["del", "ann", "local"]).await.ok();
    assert_eq!(ann.get("/api/v5/nodes").await.code(), "TOKEN_TIME_OUT");
    assert_eq!(log_in("two").await.code(), "BAD_USERNAME_OR_PWD");
}

/// The tests of `http/history` and `http/api/monitor` cover the same without waiting.
#[tokio::test]
#[ignore = "waits for rows of ten seconds"]
async fn history_outlives_its_node() {
    let doors = Logins::new();
    let mut cluster = Cluster::start_with(3, |options| doors.enable_http(options)).await;
    let mut clients = Vec::new();
    for (number, node) in cluster.nodes.iter().enumerate() {
        clients.push(Raw::connect(node.mqtt(), &Connect::v5(&format!("c{number}"))).await);
    }
    let whole = async |node: &tests::node::Node| {
        let rows = api_as(node, "viewer").get("/api/v5/monitor?latest=300").await.json;
        let rows = rows.as_array().cloned().unwrap_or_default();
        rows.iter().filter(|row| row["live_connections"] == 3).count()
    };
    let two_rows = std::time::Duration::from_secs(60);
    eventually(two_rows, "all are in the curve", async || match whole(&cluster.nodes[0]).await {
        rows if rows > 1 => Ok(()),
        rows => Err(rows.to_string()),
    })
    .await;
    cluster.nodes[1].kill9();
    tests::cluster::wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    for at in [0, 2] {
        assert!(whole(&cluster.nodes[at]).await > 0, "n{} has forgotten n2", at + 1);
    }
}

#[tokio::test]
async fn history_keeps_last_seconds_of_killed_node() {
    let doors = Logins::new();
    let mut cluster = Cluster::start_with(2, |options| doors.enable_http(options)).await;
    let _client = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("last")).await;
    // The node copies the unfinished row, which no request shows yet.
    let copy = cluster.nodes[0].data_dir().join("history/others/0/10s");
    eventually(MAX_WAIT, "the other node has a row with the client", async || {
        let rows = std::fs::read(&copy).map_err(|error| error.to_string())?;
        let has_client = |row: &[u8; 136]| row[8..12] == 1_f32.to_le_bytes();
        rows.get(32..).unwrap_or_default().as_chunks().0.iter().any(has_client).then_some(()).ok_or_else(String::new)
    })
    .await;
    cluster.nodes[1].kill9();
    tests::cluster::wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    eventually(MAX_WAIT, "the history has the client", async || {
        let rows = api_as(&cluster.nodes[0], "viewer").get("/api/v5/monitor?latest=300").await.json;
        rows.as_array().unwrap().iter().any(|row| row["live_connections"] == 1).then_some(()).ok_or(rows.to_string())
    })
    .await;
}
