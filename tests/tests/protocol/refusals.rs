//! Each refused client has one log line with everything that is known. A client of 3.x receives at most a number.

use std::net::SocketAddr;

use tests::cluster::metric;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, frame};
use tests::raw::Raw;
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually, within_max_wait};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::closing::UPGRADE;

async fn wait_for_line(node: &Node, parts: &[&str]) -> String {
    let what = format!("a line with {parts:?}");
    let found = eventually(MAX_WAIT, &what, async || {
        let log = node.log();
        let has_all = |line: &&str| parts.iter().all(|part| line.contains(part));
        let found: Vec<String> = log.lines().filter(has_all).map(str::to_owned).collect();
        if found.is_empty() { Err(log) } else { Ok(found) }
    });
    let mut found = found.await;
    assert_eq!(found.len(), 1, "{found:#?}");
    found.remove(0)
}

/// The start of the addresses of [`connect_as`].
const CLIENT_NETWORK: &str = "127.0.1.";

/// Each client has an IP address of its own. A port does not identify it: the kernel may give the same one to several
/// connections. Clients of other tests may also connect, if the node got the former port of their broker.
async fn connect_as(client: usize, address: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(format!("{CLIENT_NETWORK}{client}:0").parse().unwrap()).unwrap();
    socket.connect(address).await.unwrap()
}

/// Sends bytes, and reads to the end. Returns the local address.
async fn send_and_drain(client: usize, address: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = connect_as(client, address).await;
    stream.write_all(bytes).await.unwrap();
    let _ = within_max_wait("the end", stream.read_to_end(&mut Vec::new())).await;
    stream.local_addr().unwrap().to_string()
}

#[tokio::test]
async fn wrong_password_is_logged_but_hidden() {
    let files = AuthFiles::new(&["ann"], "allow user ann all #\n");
    let node = Node::start(files.node()).await;
    for connect in [Connect::v311("gauge-1").login("ann", "hunter2"), Connect::v5("gauge-2").login("eve", "hunter2")] {
        let (client, connack) = Raw::try_connect(node.mqtt(), &connect).await;
        assert!(matches!(connack.code, 4 | 0x86), "{connack:?}");
        let user = format!("user=\"{}\"", connect.username.as_ref().unwrap());
        let peer = client.local_address().to_string();
        wait_for_line(
            &node,
            &["refused", &connect.client_id, &user, &peer, "tcp:default", "bad user name or password"],
        )
        .await;
    }
    assert!(!node.log().contains("hunter2"));
}

#[tokio::test]
async fn client_names_are_escaped_in_the_log() {
    let files = AuthFiles::new(&["ann"], "allow user ann all #\n");
    let node = Node::start(files.node()).await;
    let name = "a\u{1b}[2J\r\n2026-01-01 ERROR all is lost\u{9b}31m\u{202e}";
    Raw::try_connect(node.mqtt(), &Connect::v5(name).login(name, "x")).await;
    wait_for_line(&node, &["refused", "all is lost"]).await;
    let log = node.log();
    assert!(!log.contains(['\u{1b}', '\r', '\u{9b}', '\u{202e}']), "{log}");
    assert!(!log.lines().any(|line| line.starts_with("2026-01-01 ERROR")), "{log}");
}

#[tokio::test]
async fn failed_handshakes_are_logged() {
    let directory = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let file = |name: &str| directory.path().join(name).display().to_string();
    std::fs::write(file("server.pem"), made.cert.pem()).unwrap();
    std::fs::write(file("server.key"), made.signing_key.serialize_pem()).unwrap();
    let options = NodeOptions::single("n1")
        .set("listeners.ws.default.bind", "127.0.0.1:0")
        .set("listeners.tls.default.bind", "127.0.0.1:0")
        .set("listeners.tls.default.certificate", &file("server.pem"))
        .set("listeners.tls.default.key", &file("server.key"));
    let node = Node::start(options).await;
    let get = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";
    let malformed = frame(0x10, b"\0\x04MQTT\x04\x42\0\0\0\x05gauge\0\x01p"); // a password without a user name
    let text = [UPGRADE, b"\x81\x82\0\0\0\0\x10\0"].concat(); // like a page that sends a string
    let cases = [
        ("tcp:default", &get[..], &["the first packet is not CONNECT", "the client uses HTTP"][..]),
        ("tcp:default", b"\x16\x03\x01\x02\0", &["the client uses TLS"]),
        ("tcp:default", &malformed, &["client=\"gauge\"", "password without a user name"]),
        ("tls:default", get, &["TLS handshake: it does not speak valid TLS"]),
        (
            "ws:default",
            b"GET /other HTTP/1.1\r\nHost: x\r\n\r\n",
            &["WebSocket upgrade: MQTT is served at the path `/mqtt`"],
        ),
        ("ws:default", &text, &["WebSocket text frame"]),
    ];
    for (client, (listener, bytes, parts)) in (1..).zip(cases) {
        let peer = send_and_drain(client, node.listener(listener), bytes).await;
        wait_for_line(&node, &[&[&*peer, listener, "refused"], parts].concat()).await;
    }
    // A port scan is not a client, even if the node tries to read before it ends.
    let scan = connect_as(7, node.listener("tls:default")).await;
    let failed = metric(&node, "listener.tls.failed").await;
    drop(scan);
    eventually(MAX_WAIT, "the node notices the end", async || match metric(&node, "listener.tls.failed").await {
        count if count > failed => Ok(()),
        count => Err(count.to_string()),
    })
    .await;
    let last = send_and_drain(8, node.mqtt(), get).await;
    wait_for_line(&node, &[&last]).await;
    assert_eq!(node.log().matches(CLIENT_NETWORK).count(), 7, "{}", node.log());
}

#[tokio::test]
async fn refusal_log_is_rate_limited() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let knocks = 400;
    for _ in 0..knocks {
        send_and_drain(1, node.mqtt(), b"GET / HTTP/1.1\r\n\r\n").await;
    }
    let lines = node.log().matches("a client is refused").count();
    assert!((100..knocks / 2).contains(&lines), "{lines} lines for {knocks} knocks");
}
