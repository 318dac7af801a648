//! Bridges to PostgreSQL.

use store::contract::servers::{Kind, Server};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually, within};

use super::refusals::wait_for_error;
use super::{bridge_row, wait_for_row};

const TABLE: &str = "CREATE TABLE log (number serial, id uuid PRIMARY KEY, topic text, payload text, raw bytea)";
const STATEMENT: &str = "INSERT INTO log (id, topic, payload, raw) SELECT id, topic, payload, \
                         decode(payload_base64, 'base64') FROM json_to_recordset($1) AS m(id uuid, topic text, payload \
                         text, payload_base64 text) ON CONFLICT DO NOTHING";

/// A server with the table `log`.
async fn server() -> Server {
    let server = tokio::task::spawn_blocking(|| Server::start(Kind::Postgres)).await.unwrap();
    server.tell(TABLE).expect("a table");
    server
}

fn options(server: &Server, statement: &str) -> NodeOptions {
    NodeOptions::single("b1")
        .set("bridges.cloud.address", &format!("postgres:///postgres?host={}", server.address()))
        .set("bridges.cloud.topic", "['sensors/#']")
        .set("bridges.cloud.statement", statement)
}

async fn device(node: &Node) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5("device")).await
}

#[tokio::test]
async fn client_text_cannot_inject_sql() {
    let server = server().await;
    let node = Node::start(options(&server, STATEMENT)).await;
    let mut device = device(&node).await;
    let text = "'); DROP TABLE log; -- $1 \\u0000 \"";
    device.publish("sensors/'a", text.as_bytes(), 0).await;
    device.publish("sensors/b", b"a\0b", 2).await;
    wait_for_row(&node, "sent", 2).await;
    let rows = server.tell("SELECT topic, payload, encode(raw, 'hex') FROM log ORDER BY number").unwrap();
    assert_eq!(rows, format!("sensors/'a|{text}|\nsensors/b||610062"));
    assert_eq!(bridge_row(&node).await["kind"], "postgres");
}

#[tokio::test]
async fn killed_server_and_node_lose_nothing() {
    const MESSAGES: usize = 3000;
    let server = server().await;
    let mut node = Node::start(options(&server, STATEMENT).set("persistence.backend", "disk")).await;
    wait_for_row(&node, "state", "up").await;
    let mut device = device(&node).await;
    for number in 0..MESSAGES {
        match number {
            1000 => server.kill(),
            2000 => {
                wait_for_row(&node, "state", "down").await;
                node.kill9();
                node.restart().await;
                device = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
            }
            _ => {}
        }
        device.publish("sensors/a", number.to_string().as_bytes(), 1).await;
    }
    server.go_on();
    wait_for_row(&node, "waiting", 0).await;
    let in_order = "SELECT count(*), count(*) FILTER (WHERE payload::int = place) FROM \
                    (SELECT payload, row_number() OVER (ORDER BY number) - 1 AS place FROM log) rows";
    assert_eq!(server.tell(in_order).unwrap(), format!("{MESSAGES}|{MESSAGES}"), "each once, in order");
}

#[tokio::test]
async fn only_bad_data_is_skipped() {
    let server = server().await;
    let statement = "INSERT INTO log (id, payload) SELECT id, payload::int FROM json_to_recordset($1) AS m(id uuid, \
                     payload text)";
    let node = Node::start(options(&server, statement)).await;
    let mut device = device(&node).await;
    for text in ["1", "2", "warm", "3"] {
        device.publish(&format!("sensors/{text}"), text.as_bytes(), 1).await;
    }
    wait_for_row(&node, "waiting", 0).await;
    assert_eq!(server.tell("SELECT string_agg(payload, ' ' ORDER BY number) FROM log").unwrap(), "1 2 3");
    eventually(MAX_WAIT, "an alarm names the topic and the reason", async || {
        let alarms = node.ctl().run(&["alarms"]).await.ok().to_string();
        let is_told = alarms.contains("sensors/warm") && alarms.contains("invalid input syntax for type integer");
        if is_told { Ok(()) } else { Err(alarms) }
    })
    .await;
}

#[tokio::test]
async fn wrong_statement_is_named_and_loses_nothing() {
    let server = server().await;
    for (statement, wanted) in [
        ("INSERT INTO missing SELECT $1::json", "relation \\\"missing\\\" does not exist"),
        ("INSERT INTO log SELEC $1", "syntax error"),
        ("SELECT $1::int", "$1 has the type int4"),
        ("SELECT $1::json, $2::json", "it has 2 parameters"),
    ] {
        let node = Node::start(options(&server, statement)).await;
        device(&node).await.publish("sensors/a", b"1", 1).await;
        wait_for_error(&node, wanted).await;
        wait_for_row(&node, "waiting", 1).await;
        let tested = node.ctl().run(&["bridges", "test", "cloud"]).await;
        assert_eq!(tested.code, 1, "{}", tested.stdout);
    }
    let node = Node::start(options(&server, "INSERT INTO later SELECT $1::json")).await;
    device(&node).await.publish("sensors/a", b"1", 1).await;
    wait_for_error(&node, "does not exist").await;
    server.tell("CREATE TABLE later (messages json)").unwrap();
    wait_for_row(&node, "waiting", 0).await;
}

#[tokio::test]
async fn encrypted_connection_checks_the_certificate() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), &certificate).unwrap();
    let starting = tokio::task::spawn_blocking(move || Server::start_with_tls(Kind::Postgres, &certificate, &key));
    let (server, address) = within(MAX_WAIT * 3, "PostgreSQL starts", starting).await.unwrap();
    server.tell(TABLE).expect("a table");
    let (_, port) = address.rsplit_once(':').unwrap();
    let options = |host: &str, ca: &str| {
        options(&server, STATEMENT)
            .set("bridges.cloud.address", &format!("postgres://{host}:{port}/postgres?sslmode=verify-full"))
            .set("bridges.cloud.tls_ca", ca)
    };
    let ca = file.path().display().to_string();
    let node = Node::start(options("localhost", &ca)).await;
    device(&node).await.publish("sensors/a", b"1", 1).await;
    wait_for_row(&node, "sent", 1).await;
    let node = Node::start(options("127.0.0.1", &ca)).await;
    wait_for_error(&node, "certificate").await;
}
