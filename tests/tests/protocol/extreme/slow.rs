//! Clients that send one byte at a time, forever. Every phase of a connection has a timeout.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use tests::cluster::metric;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, subscribe};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually, within};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// Interval between bytes. It stands for one second of a real attack, as the timeout here stands for ten seconds.
const BYTE_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_millis(400);

async fn send_slowly(address: SocketAddr, bytes: &[u8]) -> (usize, Duration) {
    let (mut reading, mut writing) = TcpStream::connect(address).await.unwrap().into_split();
    let started = Instant::now();
    let mut sent = 0;
    let dripping = async {
        let mut pace = tokio::time::interval(BYTE_INTERVAL);
        for byte in bytes {
            pace.tick().await;
            sent += usize::from(writing.write_all(&[*byte]).await.is_ok());
        }
        std::future::pending::<()>().await;
    };
    let ending = async { while reading.read(&mut [0; 256]).await.is_ok_and(|read| read > 0) {} };
    within(MAX_WAIT, "the end of a connection that drips", async {
        tokio::select! {
            () = dripping => {}
            () = ending => {}
        }
    })
    .await;
    (sent, started.elapsed())
}

/// Checks that the node closes the connection at its timeout, with bytes still to come. An earlier end would be a
/// refusal of the bytes.
async fn assert_timed_out(node: &Node, id: &str, bytes: &[u8], what: &str) {
    let (sent, took) = send_slowly(node.listener(id), bytes).await;
    assert!(sent < bytes.len(), "{what}: all {sent} bytes were waited for");
    assert!(took >= TIMEOUT * 9 / 10, "{what}: ended after {took:?}, that is no timeout");
    assert!(took < TIMEOUT * 8, "{what}: ended after {took:?} only");
}

/// Checks that no connection is left, and that clients are served.
async fn assert_no_connections(node: &Node) {
    eventually(MAX_WAIT, "no connection is left", async || {
        let rows = node.ctl().run(&["listeners"]).await.ok();
        let left: u64 = rows.as_array().unwrap().iter().filter_map(|row| row["current_conn"].as_u64()).sum();
        if left == 0 { Ok(()) } else { Err(rows.to_string()) }
    })
    .await;
    Raw::connect(node.mqtt(), &Connect::v5("witness")).await.ping().await;
}

fn options() -> NodeOptions {
    NodeOptions::single("n1").set("mqtt.connect_timeout", "400ms")
}

fn long_connect() -> Vec<u8> {
    Connect::v311(&"x".repeat(5000)).encode()
}

#[tokio::test]
async fn slow_connect_times_out() {
    let node = Node::start(options()).await;
    assert_timed_out(&node, "tcp:default", &long_connect(), "CONNECT").await;
    assert_no_connections(&node).await;
}

#[tokio::test]
async fn slow_proxy_header_times_out() {
    let options = options()
        .set("listeners.tcp.balanced.bind", "127.0.0.1:0")
        .set("listeners.tcp.balanced.proxy_protocol", "true")
        .set("listeners.tcp.balanced.allow_anonymous", "true");
    let node = Node::start(options).await;
    let v1 = b"PROXY TCP6 2001:db8:1111:2222:3333:4444:5555:6666 2001:db8::1 49153 1883\r\n";
    let v2 = [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x04\0"[..], &[0; 1024]].concat();
    assert_timed_out(&node, "tcp:balanced", v1, "version 1").await;
    assert_timed_out(&node, "tcp:balanced", &v2, "version 2").await;
    let short = [&b"PROXY TCP4 1.2.3.4 1.2.3.4 1 2\r\n"[..], &long_connect()].concat();
    assert_timed_out(&node, "tcp:balanced", &short, "CONNECT behind version 1").await;
    assert_no_connections(&node).await;
}

#[tokio::test]
async fn slow_websocket_upgrade_times_out() {
    let node = Node::start(options().set("listeners.ws.default.bind", "127.0.0.1:0")).await;
    let request = format!("GET /mqtt HTTP/1.1\r\nHost: x\r\nX-Long: {}\r\n", "x".repeat(2000));
    assert_timed_out(&node, "ws:default", request.as_bytes(), "the upgrade").await;
    assert_no_connections(&node).await;
    assert_eq!(metric(&node, "packets.connect.received").await, 1, "the witness alone");
}

fn write_certificate(directory: &Path) {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    std::fs::write(directory.join("server.pem"), made.cert.pem()).unwrap();
    std::fs::write(directory.join("server.key"), made.signing_key.serialize_pem()).unwrap();
}

#[tokio::test]
async fn slow_tls_handshake_times_out() {
    let directory = tempfile::tempdir().unwrap();
    write_certificate(directory.path());
    let file = |name: &str| directory.path().join(name).display().to_string();
    let options = options()
        .set("listeners.tls.default.bind", "127.0.0.1:0")
        .set("listeners.tls.default.certificate", &file("server.pem"))
        .set("listeners.tls.default.key", &file("server.key"))
        .set("listeners.tls.default.max_handshakes", "1");
    let node = Node::start(options).await;
    // A record of 512 bytes with the start of a ClientHello.
    let hello = [&[0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc, 0x03, 0x03][..], &[0x5a; 501]].concat();
    for attempt in ["first", "second, in its place"] {
        assert_timed_out(&node, "tls:default", &hello, attempt).await;
    }
    assert_no_connections(&node).await;
}

#[tokio::test]
async fn single_bytes_do_not_reset_keep_alive() {
    let node = Node::start(options()).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("drips").keep_alive(1)).await;
    let packet = PublishOut::new("t", &[0; 1000], 0, 0).encode(Version::V5);
    let started = Instant::now();
    let mut pace = tokio::time::interval(BYTE_INTERVAL);
    // Half of the packet takes ten seconds, much longer than the keep alive.
    let closed = async {
        for byte in &packet[..500] {
            pace.tick().await;
            if client.send_and_peek(&[*byte]).await {
                break;
            }
        }
        client.expect_close().await
    };
    assert_eq!(within(MAX_WAIT, "an end by the keep alive", closed).await, Some(0x8d));
    assert!(started.elapsed() >= Duration::from_millis(1400), "after {:?}", started.elapsed());
    assert_no_connections(&node).await;
}

/// The packet takes more than two keep alives, and the client can send nothing else meanwhile.
#[tokio::test]
async fn slow_large_upload_resets_keep_alive() {
    let node = Node::start(options()).await;
    let mut camera = Raw::connect(node.mqtt(), &Connect::v5("camera").keep_alive(1)).await;
    let packet = PublishOut::new("t", &vec![7; 400_000], 1, 1).encode(Version::V5);
    let (started, mut pace) = (Instant::now(), tokio::time::interval(BYTE_INTERVAL));
    for part in packet.chunks(packet.len() / 160) {
        pace.tick().await;
        camera.send(part).await;
    }
    assert!(started.elapsed() > Duration::from_secs(3));
    camera.ping().await;
}

#[tokio::test]
async fn slow_large_download_resets_keep_alive() {
    let node = Node::start(options()).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(16 << 10).unwrap();
    let mut viewer = socket.connect(node.mqtt()).await.unwrap();
    let hello = [Connect::v311("viewer").keep_alive(1).encode(), subscribe(Version::V311, 1, &[("t", 0)])].concat();
    viewer.write_all(&hello).await.unwrap();
    viewer.read_exact(&mut [0; 4 + 5]).await.unwrap(); // CONNACK and SUBACK
    let mut camera = Raw::connect(node.mqtt(), &Connect::v5("camera")).await;
    let packet = PublishOut::new("t", &vec![7; 1_000_000], 0, 0).encode(Version::V311);
    camera.send(&PublishOut::new("t", &vec![7; 1_000_000], 0, 0).encode(Version::V5)).await;
    let (started, mut pace, mut left) = (Instant::now(), tokio::time::interval(BYTE_INTERVAL), packet.len());
    let mut part = vec![0; packet.len() / 160];
    while left > 0 {
        pace.tick().await;
        let most = part.len().min(left);
        let read = within(MAX_WAIT, "more of the packet", viewer.read(&mut part[..most])).await.unwrap();
        assert!(read > 0, "closed {left} bytes before the end");
        left -= read;
    }
    assert!(started.elapsed() > Duration::from_secs(3));
    viewer.write_all(&[0xc0, 0]).await.unwrap();
    viewer.read_exact(&mut [0; 2]).await.expect("PINGRESP");
}
