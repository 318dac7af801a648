//! WebSocket beyond what well-behaved clients do.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::mqtt::Version;
use crate::node::{Io, Node, frame, http_answer, read_frame, upgrade_request, wait_for};

async fn node() -> Node {
    Node::start(&["listeners.ws.default.bind=127.0.0.1:0", "mqtt.connect_timeout=2s"]).await
}

async fn dial(node: &Node) -> Io {
    Box::new(TcpStream::connect(node.address("ws:default")).await.unwrap())
}

async fn upgraded(node: &Node) -> Io {
    let mut stream = dial(node).await;
    stream.write_all(&upgrade_request("/mqtt", Some("mqtt"))).await.unwrap();
    assert!(http_answer(&mut stream).await.starts_with("HTTP/1.1 101 "));
    stream
}

async fn connected(node: &Node, id: &str) -> Io {
    let mut stream = upgraded(node).await;
    stream.write_all(&frame(0x82, &Version::V311.connect(id))).await.unwrap();
    assert_eq!(next_frame(&mut stream).await, Some((0x82, vec![0x20, 2, 0, 0])));
    stream
}

async fn next_frame(stream: &mut Io) -> Option<(u8, Vec<u8>)> {
    wait_for("a frame", read_frame(stream)).await
}

#[tokio::test]
async fn invalid_upgrade_gets_http_error() {
    let node = node().await;
    for (request, status) in [
        (upgrade_request("/other", Some("mqtt")), "404"),
        (upgrade_request("/mqtt", None), "400"),
        (upgrade_request("/mqtt", Some("chat")), "400"),
        (b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0".to_vec(), "400"),
        ([b"GET /mqtt HTTP/1.1\r\nX: ".to_vec(), vec![b'x'; 9000]].concat(), "431"),
    ] {
        let mut stream = dial(&node).await;
        stream.write_all(&request).await.unwrap();
        let answer = http_answer(&mut stream).await;
        assert_eq!(answer.get(9..12), Some(status), "{answer}");
        assert_eq!(wait_for("an end", stream.read(&mut [0; 8])).await.unwrap_or(0), 0);
    }
    node.wait_for_metric("listener.websocket.refused", 5).await;
    let mut old = dial(&node).await;
    old.write_all(&upgrade_request("/mqtt", Some("mqttv3.1"))).await.unwrap();
    assert!(http_answer(&mut old).await.contains("mqttv3.1"));
}

#[tokio::test]
async fn root_path_is_accepted() {
    let mut stream = dial(&node().await).await;
    stream.write_all(&upgrade_request("/", Some("mqtt"))).await.unwrap();
    assert!(http_answer(&mut stream).await.starts_with("HTTP/1.1 101 "));
}

#[tokio::test]
async fn packets_may_span_frames() {
    let node = node().await;
    let mut stream = connected(&node, "cut").await;
    let subscribe = Version::V311.subscribe("t", 0);
    stream.write_all(&frame(0x02, &subscribe[..3])).await.unwrap();
    stream.write_all(&frame(0x89, b"still there?")).await.unwrap();
    assert_eq!(next_frame(&mut stream).await, Some((0x8a, b"still there?".to_vec())));
    stream.write_all(&frame(0x00, &[])).await.unwrap();
    stream.write_all(&frame(0x80, &subscribe[3..])).await.unwrap();
    assert_eq!(next_frame(&mut stream).await, Some((0x82, vec![0x90, 3, 0, 7, 0])));
    let both = [Version::V311.publish("t", 0, b"1"), Version::V311.publish("t", 0, b"2"), vec![0xc0, 0]].concat();
    stream.write_all(&frame(0x82, &both)).await.unwrap();
    let mut came = Vec::new();
    while came.len() < both.len() {
        let (first, payload) = next_frame(&mut stream).await.unwrap();
        assert_eq!(first, 0x82);
        came.extend(payload);
    }
    let pings = came.windows(2).filter(|it| it == b"\xd0\0").count();
    assert_eq!((pings, came.len()), (1, both.len()), "{came:?}");
}

#[tokio::test]
async fn frames_sent_with_upgrade_are_kept() {
    let node = node().await;
    let mut stream = dial(&node).await;
    let hasty = [upgrade_request("/mqtt", Some("mqtt")), frame(0x82, &Version::V311.connect("hasty"))].concat();
    stream.write_all(&hasty).await.unwrap();
    assert!(http_answer(&mut stream).await.starts_with("HTTP/1.1 101 "));
    assert_eq!(next_frame(&mut stream).await, Some((0x82, vec![0x20, 2, 0, 0])));
}

#[tokio::test]
async fn framing_error_closes_with_code() {
    let node = node().await;
    for (at, (bytes, code)) in [
        (frame(0x81, b"text"), 1003_u16),
        (vec![0x82, 2, 0xc0, 0], 1002),
        (frame(0xc2, &[0xc0, 0]), 1002),
        (frame(0x80, &[0xc0, 0]), 1002),
        (vec![0x82, 0xff, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff, 1, 2, 3, 4], 1009),
    ]
    .into_iter()
    .enumerate()
    {
        for is_client in [false, true] {
            let id = format!("broken-{at}");
            let mut stream = if is_client { connected(&node, &id).await } else { upgraded(&node).await };
            stream.write_all(&bytes).await.unwrap();
            assert_eq!(next_frame(&mut stream).await, Some((0x88, code.to_be_bytes().to_vec())), "{bytes:?}");
            assert_eq!(next_frame(&mut stream).await, None);
        }
    }
}

#[tokio::test]
async fn close_frame_follows_close_and_disconnect() {
    let node = node().await;
    let mut stream = connected(&node, "closes").await;
    stream.write_all(&frame(0x88, &1001_u16.to_be_bytes())).await.unwrap();
    assert_eq!(next_frame(&mut stream).await, Some((0x88, 1001_u16.to_be_bytes().to_vec())));
    assert_eq!(next_frame(&mut stream).await, None);
    let mut stream = connected(&node, "leaves").await;
    stream.write_all(&frame(0x82, &[0xe0, 0])).await.unwrap();
    assert_eq!(next_frame(&mut stream).await, Some((0x88, 1000_u16.to_be_bytes().to_vec())));
    assert_eq!(next_frame(&mut stream).await, None);
}

#[tokio::test]
async fn incomplete_request_times_out() {
    let node = Node::start(&["listeners.ws.default.bind=127.0.0.1:0", "mqtt.connect_timeout=200ms"]).await;
    let mut stream = dial(&node).await;
    stream.write_all(b"GET /mqtt HTTP/1.1\r\n").await.unwrap();
    assert_eq!(wait_for("an end", stream.read(&mut [0; 8])).await.unwrap_or(0), 0);
}

#[tokio::test]
async fn empty_frames_count_towards_the_rate() {
    let node = Node::start(&["listeners.ws.default.bind=127.0.0.1:0", "listeners.ws.default.bytes_rate=1KB"]).await;
    let mut stream = connected(&node, "empty").await;
    stream.write_all(&frame(0x82, &[]).repeat(500)).await.unwrap();
    wait_for("a pause", async {
        while node.metric("client.over_rate") == 0 {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn foreign_origin_needs_allowlist_or_login() {
    let users = tempfile::NamedTempFile::new().unwrap(); // nobody
    let password_file = format!("auth.password_file={}", users.path().display());
    for (set, status) in [
        ("mqtt.max_qos=2", "403"),
        ("listeners.ws.default.origins=https://evil.example", "101"),
        ("listeners.ws.default.origins=https://good.example", "403"),
        (&password_file, "101"), // the client must authenticate
    ] {
        let node = Node::start(&["listeners.ws.default.bind=127.0.0.1:0", set]).await;
        let request = String::from_utf8(upgrade_request("/mqtt", Some("mqtt"))).unwrap();
        let mut stream = dial(&node).await;
        stream
            .write_all(request.replace("\r\nUpgrade", "\r\nOrigin: https://evil.example\r\nUpgrade").as_bytes())
            .await
            .unwrap();
        assert_eq!(http_answer(&mut stream).await.get(9..12), Some(status), "{set}");
    }
}
