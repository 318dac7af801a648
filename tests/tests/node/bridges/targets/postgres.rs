//! PostgreSQL: poolers, permissions, TLS and statements that hang.

use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use store::contract::servers::{Kind, Server};
use tests::node::{Node, NodeOptions};
use tests::wait::{MAX_WAIT, eventually};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::super::refusals::wait_for_error;
use super::super::wait_for_row;
use super::{device, file, options, path, self_signed};

const TABLE: &str = "CREATE TABLE log (payload text)";
const STATEMENT: &str = "INSERT INTO log SELECT payload FROM json_to_recordset($1) AS m(payload text)";

/// Returns a server with the table `log`, and its address.
async fn server() -> (Server, String) {
    let server = tokio::task::spawn_blocking(|| Server::start(Kind::Postgres)).await.unwrap();
    server.tell(TABLE).unwrap();
    let address = format!("postgres:///postgres?host={}", server.address());
    (server, address)
}

fn with_statement(address: &str, statement: &str) -> NodeOptions {
    options(address).set("bridges.cloud.statement", statement)
}

async fn wait_for_answer(server: &Server, query: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    eventually(MAX_WAIT, query, async || {
        let answer = server.tell(query).unwrap();
        if is_wanted(&answer) { Ok(answer) } else { Err(answer) }
    })
    .await
}

/// PgBouncer in transaction mode, with one server connection that it resets after each transaction.
struct Pooler {
    address: String,
    /// A shell that ends the pooler when its input closes, even if the test is killed.
    _watchdog: Child,
    _directory: tempfile::TempDir,
}

impl Pooler {
    async fn start(server: &Server) -> Self {
        let (directory, address) = (tempfile::tempdir().unwrap(), tests::ports::free());
        std::fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o755)).unwrap();
        let config = format!(
            "[databases]\npostgres = host={} user=brokerd\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\n\
             unix_socket_dir =\nauth_type = any\npool_mode = transaction\ndefault_pool_size = 1\n\
             server_reset_query_always = 1\n",
            server.address(),
            address.port()
        );
        std::fs::write(directory.path().join("pooler.ini"), config).unwrap();
        let mut keeper = Command::new("sh");
        keeper.args(["-c", r#"PATH="$PATH:/usr/sbin"; "$@" & read -r _; kill -9 $!"#, "keeper", "pgbouncer", "-q"]);
        if rustix::process::geteuid().is_root() {
            keeper.args(["-u", "nobody"]);
        }
        let keeper = keeper.arg("pooler.ini").current_dir(directory.path()).stdin(Stdio::piped()).spawn().unwrap();
        let connect = async || TcpStream::connect(address).await.map_err(|error| error.to_string());
        eventually(MAX_WAIT, "PgBouncer listens", connect).await;
        Self { address: format!("postgres://{address}/postgres"), _watchdog: keeper, _directory: directory }
    }
}

#[tokio::test]
async fn bridges_share_a_connection_of_pgbouncer() {
    let (server, _) = server().await;
    let pooler = Pooler::start(&server).await;
    let start = || Node::start(with_statement(&pooler.address, STATEMENT));
    let nodes = [start().await, start().await];
    for sent in 1..=3 {
        for node in &nodes {
            device(node).await.publish("sensors/a", b"1", 1).await;
            wait_for_row(node, "sent", sent).await;
        }
    }
    assert_eq!(server.tell("SELECT count(*) FROM log").unwrap(), "6");
    for log in nodes.map(|node| node.log()) {
        assert!(!log.contains("prepared statement"), "{log}");
    }
}

#[tokio::test]
async fn hanging_statement_is_cancelled() {
    const HANGING_SQL: &str = "SELECT pg_sleep(300) FROM json_array_elements($1)";
    for is_pooled in [false, true] {
        let (server, direct) = server().await;
        let pooler = Pooler::start(&server).await;
        let address = if is_pooled { &pooler.address } else { &direct };
        let node = Node::start(with_statement(address, HANGING_SQL).set("bridges.cloud.timeout", "2s")).await;
        device(&node).await.publish("sensors/a", b"1", 1).await;
        let sleeping = "SELECT min(query_start) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        let first = wait_for_answer(&server, sleeping, |start| !start.is_empty()).await;
        wait_for_answer(&server, sleeping, |start| start != first).await;
    }
}

#[tokio::test]
async fn missing_permission_is_found_without_a_message() {
    let (server, address) = server().await;
    server.tell("CREATE USER ann").unwrap();
    let node = Node::start(with_statement(&address, STATEMENT).set("bridges.cloud.remote_username", "ann")).await;
    wait_for_error(&node, "permission denied for table log").await;
    assert_eq!(node.ctl().run(&["bridges", "test", "cloud"]).await.code, 1);
    device(&node).await.publish("sensors/a", b"1", 1).await;
    server.tell("GRANT INSERT ON log TO ann").unwrap();
    wait_for_answer(&server, "SELECT payload FROM log", |rows| rows == "1").await;
}

#[tokio::test]
async fn read_only_database_is_skipped() {
    let (server, writable) = server().await;
    let replica = server.database();
    server.tell(&format!("ALTER DATABASE {replica} SET default_transaction_read_only = on")).unwrap();
    let read_only = format!("postgres:///{replica}?host={}", server.address());
    wait_for_error(&Node::start(with_statement(&read_only, STATEMENT)).await, "the database is read-only").await;
    let node = Node::start(with_statement(&format!("['{read_only}', '{writable}']"), STATEMENT)).await;
    device(&node).await.publish("sensors/a", b"1", 1).await;
    wait_for_answer(&server, "SELECT payload FROM log", |rows| rows == "1").await;
}

#[tokio::test]
async fn binary_payload_is_not_stored_as_null() {
    let (server, address) = server().await;
    let node = Node::start(with_statement(&address, STATEMENT)).await;
    let mut device = device(&node).await;
    device.publish("sensors/binary", b"\xff", 1).await;
    device.publish("sensors/text", b"1", 1).await;
    wait_for_row(&node, "sent", 2).await;
    assert_eq!(server.tell("SELECT encode(payload::bytea, 'hex') FROM log ORDER BY 1").unwrap(), "31\nff");
}

#[tokio::test]
async fn sslmode_require_verifies_only_with_tls_ca() {
    let (certificate, key) = self_signed(&["db.test"]);
    let start = move || Server::start_with_tls(Kind::Postgres, &certificate.pem(), &key.serialize_pem());
    let (server, address) = tokio::task::spawn_blocking(start).await.unwrap();
    server.tell(TABLE).unwrap();
    let options = || with_statement(&format!("postgres://{address}/postgres?sslmode=require"), STATEMENT);
    let node = Node::start(options()).await;
    device(&node).await.publish("sensors/a", b"1", 1).await;
    wait_for_row(&node, "sent", 1).await;
    let other = file(&self_signed(&["db.test"]).0.pem());
    wait_for_error(&Node::start(options().set("bridges.cloud.tls_ca", path(&other))).await, "certificate").await;
}
