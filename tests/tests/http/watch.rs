//! What the dashboard's Watch view requests: a live trace, and MQTT at the address of the page.

use std::net::SocketAddr;

use tests::node::{Node, NodeOptions};
use tests::wait::within_max_wait;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::{Logins, base64};

/// Sends a request whose answer is a stream, and returns its status.
async fn open(address: SocketAddr, role: &str, path: &str, more: &str) -> (u16, BufReader<TcpStream>) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let login = base64(&format!("{role}:{role}"));
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Basic {login}\r\n{more}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut stream = BufReader::new(stream);
    let status = line(&mut stream).await.split(' ').nth(1).unwrap().parse().unwrap();
    while !line(&mut stream).await.trim().is_empty() {}
    (status, stream)
}

async fn line(stream: &mut BufReader<TcpStream>) -> String {
    let mut line = String::new();
    within_max_wait("a line", stream.read_line(&mut line)).await.unwrap();
    assert!(!line.is_empty(), "it has ended");
    line
}

/// A packet as browsers send it: in a binary frame with a mask of zeros.
pub(super) fn frame(packet: &[u8]) -> Vec<u8> {
    [&[0x82, 0x80 | u8::try_from(packet.len()).unwrap(), 0, 0, 0, 0], packet].concat()
}

fn connect(name: &str, password: &str) -> Vec<u8> {
    let field = |text: &str| [&[0, u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    let body = [field("MQTT"), vec![5, 0xc2, 0, 60, 0], field("page-1"), field(name), field(password)].concat();
    [&[0x10, u8::try_from(body.len()).unwrap()], &*body].concat()
}

pub(super) const UPGRADE: &str = "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n";

#[tokio::test]
async fn dashboard_traces_a_user() {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1")).set("auth.identities", "true")).await;
    let secret = node.ctl().run(&["users", "add", "pump-7"]).await.ok()["secret"].as_str().unwrap().to_owned();
    let (http, trace) = (node.http(), "/api/v5/trace?user=pump-7");
    assert_eq!(open(http, "viewer", trace, "").await.0, 403);
    assert_eq!(open(http, "operator", "/api/v5/trace?user=a&topic=b", "").await.0, 400);
    assert_eq!(open(http, "operator", "/api/v5/trace?address=nowhere", "").await.0, 400);
    let (status, mut lines) = open(http, "operator", trace, "").await;
    assert_eq!(status, 200);
    while !line(&mut lines).await.starts_with("data: ") {} // the trace has started at all nodes

    assert_eq!(open(http, "viewer", "/mqtt", UPGRADE).await.0, 403);
    assert_eq!(open(http, "operator", "/mqtt", "").await.0, 426);
    assert_eq!(open(http, "operator", "/mqtt", &UPGRADE.replace("13", "8")).await.0, 426);
    for (password, code) in [("wrong", 0x86), (&*secret, 0)] {
        let (status, mut socket) = open(http, "operator", "/mqtt", UPGRADE).await;
        assert_eq!(status, 101);
        socket.write_all(&frame(&connect("pump-7", password))).await.unwrap();
        let mut answer = [0; 6]; // the header of the frame, and of CONNACK
        within_max_wait("a CONNACK", socket.read_exact(&mut answer)).await.unwrap();
        assert_eq!((answer[0], answer[2], answer[5]), (0x82, 0x20, code));
    }
    let (mut seen, events) = (String::new(), ["refused", "connected"]); // together, or one after the other
    let all = async {
        while !events.iter().all(|event| seen.contains(&format!("\"event\":\"{event}\""))) {
            seen += &line(&mut lines).await;
        }
    };
    within_max_wait("both events", all).await;
}

#[tokio::test]
async fn dashboard_client_uses_reloaded_login_sources() {
    let (doors, file) = (Logins::new(), tempfile::NamedTempFile::new().unwrap());
    let node = Node::start(
        doors.enable_http(NodeOptions { config_file: Some(file.path().into()), ..NodeOptions::single("n1") }),
    )
    .await;
    std::fs::write(&file, format!("auth.password_file = '{}'", doors.people.passwords().display())).unwrap();
    node.ctl().run(&["conf", "reload"]).await.ok();
    for (password, code) in [("wrong", 0x86), ("anna", 0)] {
        let (_, mut socket) = open(node.http(), "operator", "/mqtt", UPGRADE).await;
        socket.write_all(&frame(&connect("anna", password))).await.unwrap();
        let mut answer = [0; 6]; // the header of the frame, and of CONNACK
        within_max_wait("a CONNACK", socket.read_exact(&mut answer)).await.unwrap();
        assert_eq!(answer[5], code);
    }
}
