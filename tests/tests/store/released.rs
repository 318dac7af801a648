//! The data of released versions opens completely. `tests/released` has a folder for each format, named after the
//! commit that represents it. A brokerd of that format wrote it (the first: 259d855). `away` had disconnected, and
//! `busy` had one unacknowledged message.

use std::path::PathBuf;
use std::process::Command;

use store::contract::redis;
use store::contract::servers::{Kind, Server};
use tests::mock_broker::MockBroker;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::webhook::Webhook;

const FIRST_FORMAT: &str = "026bd80";

fn fixture_path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("released").join(FIRST_FORMAT).join(name)
}

fn read_fixture(name: &str) -> String {
    std::fs::read_to_string(fixture_path(name)).unwrap()
}

pub(crate) fn options(backend: &str, settings: &[(&str, &str)]) -> NodeOptions {
    let node = NodeOptions::single("n1").set("persistence.backend", backend);
    settings.iter().fold(node, |node, (key, value)| node.set(&format!("persistence.{backend}.{key}"), value))
}

async fn assert_complete(options: NodeOptions) {
    let node = Node::start(options).await;
    for (client, is_again) in [("away", false), ("busy", true)] {
        let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5(client).persistent()).await;
        assert!(connack.session_present);
        let first = client.receive().await;
        assert_eq!((first.text(), first.dup), ("one", is_again));
        assert_eq!(client.receive().await.text(), "two");
        // The subscription remains too.
        Raw::connect(node.mqtt(), &Connect::v5("publisher")).await.publish("t/c", b"three", 1).await;
        assert_eq!(client.receive().await.text(), "three");
    }
    let mut reader = Raw::connect(node.mqtt(), &Connect::v5("reader")).await;
    reader.subscribe("r/#", 1).await;
    assert_eq!(reader.receive().await.text(), "kept");
}

#[tokio::test]
async fn disk_store_of_first_release_opens() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().display().to_string();
    let unpacked =
        Command::new("tar").args(["xzf", &fixture_path("disk.tar.gz").display().to_string(), "-C", &data]).status();
    assert!(unpacked.unwrap().success());
    assert_complete(options("disk", &[]).set("node.data_dir", &data)).await;
}

#[tokio::test]
async fn redis_keys_of_first_release_open() {
    let server = redis::Server::start();
    for command in read_fixture("redis.txt").lines() {
        let answer = server.tell(command);
        assert!(!answer.starts_with('-'), "{command}: {answer}");
    }
    assert_complete(options("redis", &[("address", &server.address())])).await;
}

#[tokio::test]
async fn sql_tables_of_first_release_open() {
    let server = Server::start(Kind::Postgres);
    assert!(server.ask(&read_fixture("postgres.sql")));
    let database = [("address", &*server.address()), ("user", "brokerd"), ("database", "postgres")];
    assert_complete(options("postgres", &database)).await;
    let server = Server::start(Kind::Mariadb);
    assert!(server.ask(&format!("CREATE DATABASE released; USE released; {}", read_fixture("mysql.sql"))));
    let database = [("address", &*server.address()), ("user", "root"), ("database", "released")];
    assert_complete(options("mysql", &database)).await;
}

/// `one` and `two` wait in a bridge to an MQTT broker, and in one to a webhook.
#[tokio::test]
async fn bridge_queues_of_an_earlier_release_open() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().display().to_string();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/released/fe899f6/bridges.tar.gz");
    assert!(Command::new("tar").args(["xzf", archive, "-C", &data]).status().unwrap().success());
    let (cloud, mut shop) = (MockBroker::start().await, Webhook::start().await);
    let mut options = options("disk", &[]).set("node.data_dir", &data);
    for (name, address) in
        [("cloud", format!("mqtt://{}", cloud.address())), ("shop", format!("http://{}/in", shop.address()))]
    {
        options =
            options.set(&format!("bridges.{name}.address"), &address).set(&format!("bridges.{name}.topic"), "['t/#']");
    }
    let node = Node::start(options).await;
    Raw::connect(node.mqtt(), &Connect::v5("publisher")).await.publish("t/c", b"three", 1).await;
    let (mut visit, mut posted) = (cloud.accept(&[]).await, Vec::new());
    while posted.len() < 3 {
        posted.extend(shop.messages().await);
        shop.respond(200).await;
    }
    for (text, posted) in ["one", "two", "three"].into_iter().zip(posted) {
        let message = visit.message().await.unwrap();
        assert_eq!((message.text(), posted["payload"].as_str()), (text, Some(text)));
        visit.acknowledge(&message).await;
    }
}

/// The directory has every entry whose name an operator could have too. It is from a node of a pair.
#[tokio::test]
async fn entries_of_a_released_directory_keep_their_names() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().display().to_string();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/released/8eee570/directory.tar.gz");
    assert!(Command::new("tar").args(["xzf", archive, "-C", &data]).status().unwrap().success());
    std::fs::write(directory.path().join("members"), "the only file of the operator\n").unwrap();
    let node = Node::start(options("disk", &[]).set("node.data_dir", &data).set("auth.identities", "true")).await;
    node.ctl().run(&["rules", "show", "copy"]).await.ok();
    node.ctl().run(&["users", "show", "pump"]).await.ok();
    let log = node.log();
    let warnings: Vec<_> = log.lines().filter(|line| line.contains("does not recognize")).collect();
    assert!(matches!(warnings[..], [only] if only.contains("members.brokerd")), "{log}");
}

/// The offline member `ends` has the jobs `one` and `two`. Its record names no former groups.
#[tokio::test]
async fn jobs_of_a_released_directory_outlive_their_session() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().display().to_string();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/released/d0a5c69/group.tar.gz");
    assert!(Command::new("tar").args(["xzf", archive, "-C", &data]).status().unwrap().success());
    let node = Node::start(options("disk", &[]).set("node.data_dir", &data)).await;
    node.ctl().run(&["subscriptions", "add", "other", "$share/g/jobs", "1"]).await.ok();
    node.ctl().run(&["sessions", "delete", "ends", "--yes"]).await.ok();
    let mut other = Raw::connect(node.mqtt(), &Connect::v5("other").persistent()).await;
    assert_eq!([other.receive().await.text(), other.receive().await.text()], ["one", "two"]);
}
