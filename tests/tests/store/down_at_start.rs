//! A store server that is down when the broker starts. The broker waits for it with closed listeners. It does not wait
//! for a server that denies access.

use std::net::SocketAddr;

use store::contract::redis;
use store::contract::servers::{Kind, Server};
use tests::http::get;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};
use tokio::net::TcpStream;

fn in_redis(server: &redis::Server) -> NodeOptions {
    let options = NodeOptions::single("n1").set("persistence.backend", "redis");
    options.set("persistence.redis.address", &server.address())
}

fn in_sql(server: &Server, backend: &str) -> NodeOptions {
    let key = |name: &str| format!("persistence.{backend}.{name}");
    let options = NodeOptions::single("n1").set("persistence.backend", backend);
    let options = options.set(&key("address"), &server.address());
    options.set(&key("database"), &server.database()).set(&key("user"), server.user())
}

async fn assert_waiting(node: &mut Node, address: Option<SocketAddr>) {
    eventually(MAX_WAIT, "it says that it waits", async || {
        let log = node.log();
        let count = log.matches("the store does not answer: waiting for it before serving clients").count();
        if count >= 3 { Ok(()) } else { Err(format!("{count} times in {log}")) }
    })
    .await;
    assert_eq!(node.exit_status(), None);
    if let Some(address) = address {
        assert!(TcpStream::connect(address).await.is_err(), "its listener is open");
    }
}

async fn assert_session_restored(node: &mut Node) {
    node.wait_until_ready().await;
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5("kept").persistent()).await;
    assert!(connack.session_present);
    assert_eq!(client.receive().await.text(), "while it was away");
}

async fn offline_session(node: &Node) {
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("kept").persistent()).await;
    assert_eq!(client.subscribe("t", 1).await, 1);
    client.abort();
    Raw::connect(node.mqtt(), &Connect::v5("publisher")).await.publish("t", b"while it was away", 1).await;
}

#[tokio::test]
async fn broker_waits_for_redis() {
    let mut server = redis::Server::start();
    let mut node = Node::start(in_redis(&server)).await;
    offline_session(&node).await;
    let address = node.mqtt();
    server.kill();
    node.respawn();
    assert_waiting(&mut node, Some(address)).await;
    server.start_again();
    assert_session_restored(&mut node).await;
}

#[tokio::test]
async fn readyz_reports_the_missing_store() {
    let mut server = redis::Server::start();
    let health = tests::ports::free();
    let mut node = Node::start(in_redis(&server).set("health.listen", &health.to_string())).await;
    offline_session(&node).await;
    server.kill();
    node.respawn();
    assert_waiting(&mut node, None).await;
    let why = "waiting for the store, which does not answer\n".to_owned();
    assert_eq!(get(health, "/readyz").await, Some((503, why)));
    server.start_again();
    assert_session_restored(&mut node).await;
    assert_eq!(get(health, "/readyz").await, Some((200, "ready\n".to_owned())));
}

#[tokio::test]
async fn broker_waits_for_postgres() {
    check_waits_for_sql_server(Kind::Postgres, "postgres").await;
}

#[tokio::test]
async fn broker_waits_for_mariadb() {
    check_waits_for_sql_server(Kind::Mariadb, "mysql").await;
}

async fn check_waits_for_sql_server(kind: Kind, backend: &str) {
    let server = Server::start(kind);
    let mut node = Node::start(in_sql(&server, backend)).await;
    offline_session(&node).await;
    let address = node.mqtt();
    server.kill();
    node.respawn();
    assert_waiting(&mut node, Some(address)).await;
    server.go_on();
    assert_session_restored(&mut node).await;
}

#[tokio::test]
async fn a_signal_ends_a_broker_that_waits() {
    let mut server = redis::Server::start();
    server.kill();
    let mut node = Node::launch(in_redis(&server));
    assert_waiting(&mut node, None).await;
    assert!(node.terminate().await.success());
}

async fn assert_start_fails(options: NodeOptions, key: &str, said: &str) {
    let mut node = Node::launch(options);
    let status = node.wait_for_exit().await;
    let log = node.log();
    assert!(!status.success() && log.contains(key) && log.contains(said), "{status}: {log}");
    assert!(!log.contains("does not answer") && !log.contains("hunter2"), "{log}");
}

#[tokio::test]
async fn wrong_login_ends_the_start() {
    let server = redis::Server::with(&["--requirepass", "open sesame"]);
    let wrong = in_redis(&server).set("persistence.redis.password", "hunter2");
    assert_start_fails(wrong, "persistence.redis.address", "WRONGPASS").await;
    assert_start_fails(in_redis(&server), "persistence.redis.address", "NOAUTH").await;
    for (kind, backend) in [(Kind::Postgres, "postgres"), (Kind::Mariadb, "mysql")] {
        let server = Server::start(kind);
        let database = format!("persistence.{backend}.database");
        let wrong =
            in_sql(&server, backend).set(&database, "nowhere").set(&database.replace("database", "user"), "nobody");
        assert_start_fails(wrong, &format!("persistence.{backend}.address"), "nobody").await;
    }
}
