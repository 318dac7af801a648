//! The dashboard, as browsers receive it. `pictures.mjs` beside this file shows what it looks like.

use std::time::Duration;

use serde_json::Value;
use tests::api::Api;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually, within_max_wait};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::{Logins, api_as, base64, single_node};

#[tokio::test]
async fn every_file_has_a_strict_csp() {
    let (node, _) = single_node().await;
    let browser = Api::new(node.http());
    let page = browser.get("/").await;
    for file in page.text.split('"').filter(|word| word.starts_with("./")) {
        let file = browser.get(&file[1..]).await;
        assert_eq!(file.status, 200);
        let policy = file.header("content-security-policy").unwrap();
        assert!(policy.starts_with("default-src 'none'; script-src 'self';") && !policy.contains("unsafe"), "{policy}");
        assert_eq!(
            (file.header("x-content-type-options"), file.header("cache-control")),
            (Some("nosniff"), Some("no-cache"))
        );
    }
    let tag = page.header("etag").unwrap();
    let again = browser.header("if-none-match", tag).get("/").await;
    assert_eq!((again.status, again.text.as_str()), (304, ""));
}

struct LiveStream(BufReader<TcpStream>);

impl LiveStream {
    async fn open(address: std::net::SocketAddr) -> Self {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let login = base64("viewer:viewer");
        let request = format!("GET /api/v5/live HTTP/1.1\r\nHost: {address}\r\nAuthorization: Basic {login}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        Self(BufReader::new(stream))
    }

    async fn next(&mut self) -> Value {
        let mut line = String::new();
        within_max_wait("a look", async {
            while !line.starts_with("data: ") {
                line.clear();
                assert!(self.0.read_line(&mut line).await.unwrap() > 0, "the stream has ended");
            }
        })
        .await;
        serde_json::from_str(&line["data: ".len()..]).unwrap()
    }
}

#[tokio::test]
async fn live_view_has_rates_and_outliers() {
    let (node, _) = single_node().await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("<img src=x onerror=alert(1)>")).await;
    client.publish("t", b"x", 1).await;
    let (mut one, mut other) = (LiveStream::open(node.http()).await, LiveStream::open(node.http()).await);
    let look = one.next().await;
    assert_eq!((&look["nodes"][0]["name"], &look["nodes"][0]["state"]), (&"n1".into(), &"up".into()), "{look}");
    assert_eq!(look["nodes"][0]["stats"]["live_connections.count"], 1);
    assert!(look["nodes"][0]["stats"]["memory.used.bytes"].as_u64().unwrap() > 1_000_000);
    assert_eq!(look["worst"][0]["clientid"], "<img src=x onerror=alert(1)>");
    let second = one.next().await;
    assert!(second["nodes"][0]["rates"]["in"].is_number(), "{second}");
    assert_eq!(other.next().await["node"], "n1");
    drop((one, other));
    // Nobody watches any more. The next viewer is served like the first.
    tokio::time::timeout(Duration::from_secs(60), async { LiveStream::open(node.http()).await.next().await })
        .await
        .unwrap();
}

#[tokio::test]
#[ignore = "long: tests/nightly runs it"]
async fn dashboard_is_accessible() {
    let doors = Logins::new();
    // The page adds a user without a group, and publishes as this user.
    let options = NodeOptions::single("n1").set("auth.identities", "true").set("auth.unrestricted_users", "true");
    let node = Node::start(doors.enable_http(options)).await;
    let link = node.ctl().run(&["dashboard"]).await.ok()["url"].as_str().unwrap().to_owned();
    tests::npm::run_browser("views.mjs", &[&link]).await;
}

#[tokio::test]
#[ignore = "long: tests/nightly runs it"]
async fn open_dashboard_does_not_leak() {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1")).set("auth.identities", "true")).await;
    let link = node.ctl().run(&["dashboard"]).await.ok()["url"].as_str().unwrap().to_owned();
    tests::npm::run_browser("day.mjs", &[&link]).await;
}

#[tokio::test]
async fn dashboard_shows_clients_of_dead_node_in_browser() {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1"))).await;
    let link = node.ctl().run(&["dashboard"]).await.ok()["url"].as_str().unwrap().to_owned();
    tests::npm::run_browser("dead_node.mjs", &[&link]).await;
}

#[tokio::test]
async fn dashboard_writes_tests_and_watches_rules_in_browser() {
    let options = NodeOptions::single("n1")
        .set("bridges.shop.address", &format!("http://{}", tests::ports::free()))
        .set("rules.fixed.sql", r#"SELECT topic FROM "fixed/+""#);
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(options)).await;
    let link = node.ctl().run(&["dashboard"]).await.ok()["url"].as_str().unwrap().to_owned();
    tests::npm::run_browser("rules.mjs", &[&link, &node.mqtt().to_string()]).await;
}

#[tokio::test]
async fn dashboard_serves_daily_work_in_browser() {
    let (doors, webhook, file) = (Logins::new(), tests::ports::free(), tempfile::NamedTempFile::new().unwrap());
    let options = |options: NodeOptions| {
        let options = options.set("bridges.shop.address", &format!("http://{webhook}"));
        doors.enable_http(options.set("bridges.shop.topic", "['orders/#']").set("bridges.shop.format", "single"))
    };
    let first = NodeOptions { config_file: Some(file.path().into()), ..NodeOptions::clustered("n1", &[]) };
    let first = Node::start(options(first).set("mqtt.response_information", "<img src=x onerror=alert(1)>")).await;
    let _second = Node::start(options(NodeOptions::clustered("n2", &[first.cluster()]))).await;
    tests::cluster::wait_for_states(&first, &[("n1", "up"), ("n2", "up")]).await;
    std::fs::write(&file, "mqtt.max_qos = 1").unwrap();
    first.ctl().run(&["conf", "reload"]).await.ok();
    let link = first.ctl().run(&["dashboard"]).await.ok()["url"].as_str().unwrap().to_owned();
    let arguments = [&*link, &first.mqtt().to_string(), &webhook.to_string()];
    tests::npm::run_browser("daily.mjs", &arguments).await;
}

/// EMQX's exporter reads the metrics of each listed bridge, and gives up without them.
#[tokio::test]
async fn bridges_are_listed_with_metrics() {
    let options = NodeOptions::single("n1")
        .set("bridges.cloud.address", &format!("mqtt://{}", tests::ports::free()))
        .set("bridges.cloud.topic", "['a/#']");
    let node = Node::start(Logins::new().enable_http(options)).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("client")).await;
    client.publish("a/b", b"x", 1).await;
    let api = api_as(&node, "viewer");
    let row = eventually(MAX_WAIT, "a message waits for the bridge", async || {
        let rows = api.get("/api/v5/bridges").await.json;
        if rows[0]["waiting"] == 1 { Ok(rows[0].clone()) } else { Err(rows.to_string()) }
    })
    .await;
    assert_eq!(
        (&row["type"], &row["name"], &row["status"], &row["node"]),
        (&"mqtt".into(), &"cloud".into(), &"disconnected".into(), &"n1".into())
    );
    assert!(row["reason"].as_str().unwrap().contains("cannot connect"), "{row}");
    assert_eq!(api.get("/api/v5/bridges/mqtt:cloud/metrics").await.json["metrics"]["queuing"], 1);
    assert_eq!(api.get("/api/v5/bridges/http:cloud/metrics").await.status, 404);
    assert_eq!(LiveStream::open(node.http()).await.next().await["bridges"][0]["name"], "cloud");
}
