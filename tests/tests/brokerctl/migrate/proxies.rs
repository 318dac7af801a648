//! A WebSocket client behind an HTTP proxy must not get the permissions of the proxy's address.

use std::net::SocketAddr;

use tempfile::TempDir;
use tests::packet::Connect;
use tests::{ports, wait};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};

use super::{directory, migrate_emqx, start, written_config};

const SUBSCRIBE: &[u8] = b"\x82\x06\0\x01\0\x01a\0";

async fn migrate(address: SocketAddr, settings: &str, network: &str) -> TempDir {
    let config = format!("listeners.tcp.default.enable = false\nlisteners.ws.default.bind = \"{address}\"\n{settings}");
    let rules = format!("{{allow, {{ipaddr, \"{network}\"}}, all, [\"a\"]}}.\n{{deny, all}}.");
    let dir = directory(&[("emqx.conf", &config), ("acl.conf", &rules)]);
    let migrated = migrate_emqx(dir.path(), &["emqx.conf"], true).await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
    dir
}

/// Sends a packet in one frame, and returns the last byte of the answer, which is its code.
async fn exchange(stream: &mut BufReader<TcpStream>, packet: &[u8]) -> u8 {
    let head = [0x82, 0x80 | u8::try_from(packet.len()).unwrap(), 0, 0, 0, 0];
    stream.write_all(&[&head, packet].concat()).await.unwrap();
    let mut answer = vec![0; usize::from(stream.read_u16().await.unwrap() & 0x7f)];
    stream.read_exact(&mut answer).await.unwrap();
    *answer.last().unwrap()
}

/// Returns `allowed` or `denied`, or the HTTP status that refuses the connection.
async fn subscribe(address: SocketAddr, from: &str, forwarded_for: &[&str]) -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(from.parse().unwrap(), 0)).unwrap();
    let mut stream = BufReader::new(socket.connect(address).await.unwrap());
    let headers: String = forwarded_for.iter().map(|it| format!("X-Forwarded-For: {it}\r\n")).collect();
    let request = format!(
        "GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n{headers}\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0, "{head}");
    }
    if &head[9..12] != "101" {
        return head[9..12].to_owned();
    }
    assert_eq!(exchange(&mut stream, &Connect::v311("c").encode()).await, 0);
    if exchange(&mut stream, SUBSCRIBE).await == 0 { "allowed" } else { "denied" }.to_owned()
}

/// The results with a rule for `network`, if only 127.0.0.1 and 127.0.0.9 are trusted proxies.
async fn check(network: &str, cases: &[(&str, &[&str], &str)]) {
    let address = ports::free();
    let dir = migrate(address, "", network).await;
    let config = written_config(dir.path());
    assert!(config.contains(r#"forwarded_for_from = ["127.0.0.0/8", "::1"]"#), "{config}");
    // The other loopback addresses stand for other hosts.
    let config = config.replace(r#""127.0.0.0/8""#, r#""127.0.0.1", "127.0.0.9""#);
    std::fs::write(dir.path().join("new/brokerd.toml"), config).unwrap();
    let _brokerd = start(dir.path()).await;
    for (from, headers, expected) in cases {
        let result = wait::within_max_wait("the answer", subscribe(address, from, headers)).await;
        assert_eq!(result, *expected, "{from} {headers:?}");
    }
}

#[tokio::test]
async fn local_proxy_does_not_make_its_clients_local() {
    let cases: [(&str, &[&str], &str); 10] = [
        ("127.0.0.1", &[], "allowed"),
        ("127.0.0.1", &["127.0.0.2"], "denied"),
        ("127.0.0.1", &["127.0.0.1, 127.0.0.2"], "denied"),
        ("127.0.0.1", &["127.0.0.1", "127.0.0.2"], "denied"),
        ("127.0.0.9", &["127.0.0.2,127.0.0.1"], "denied"),
        ("127.0.0.9", &["127.0.0.1:4000"], "allowed"),
        ("127.0.0.9", &["::ffff:127.0.0.1"], "allowed"),
        ("127.0.0.2", &["127.0.0.1"], "denied"),
        ("127.0.0.1", &["unknown"], "400"),
        ("127.0.0.1", &[""], "400"),
    ];
    check("127.0.0.1", &cases).await;
}

#[tokio::test]
async fn unknown_proxy_is_refused_if_other_addresses_matter() {
    let cases: [(&str, &[&str], &str); 5] = [
        ("127.0.0.2", &[], "allowed"),
        ("127.0.0.1", &["127.0.0.2"], "allowed"),
        ("127.0.0.2", &["127.0.0.2"], "allowed"),
        ("127.0.0.2", &["127.0.0.3"], "403"),
        ("127.0.0.1", &["127.0.0.3, 127.0.0.2"], "403"),
    ];
    check("126.0.0.0/7", &cases).await;
}

#[tokio::test]
async fn settings_follow_the_use_of_addresses() {
    let backend = r#"authentication = [{mechanism = password_based, backend = http, method = post,
        url = "http://127.0.0.1:1/a", body { user = "${username}", from = "${peerhost}" }}]"#;
    for (settings, expected) in [
        ("", [true, false]),
        (backend, [true, true]),
        (&backend.replace("peerhost", "peername"), [true, true]),
        ("authorization { sources = [], no_match = deny }", [false, false]),
        ("listeners.ws.default.websocket.proxy_address_header = \"\"", [false, false]),
    ] {
        let config = written_config(migrate(ports::free(), settings, "127.0.0.1").await.path());
        assert_eq!(
            ["forwarded_for_from", "refuse_other_proxies"].map(|key| config.contains(key)),
            expected,
            "{config}"
        );
    }
}
