//! Connections that the broker closes while bytes are unread. The reason must reach the client over every transport.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, frame};
use tests::wait::within_max_wait;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

pub(crate) const UPGRADE: &[u8] = b"GET /mqtt HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n";

async fn node() -> (Node, CertificateDer<'static>) {
    let directory = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let file = |name: &str| directory.path().join(name).display().to_string();
    std::fs::write(file("server.pem"), made.cert.pem()).unwrap();
    std::fs::write(file("server.key"), made.signing_key.serialize_pem()).unwrap();
    // A CONNACK that waits for a store is never sent if the connection closes first, and no DISCONNECT may precede it.
    let options = NodeOptions::single("n1")
        .set("persistence.backend", "memory")
        .set("mqtt.max_packet_size", "1MiB")
        .set("listeners.ws.default.bind", "127.0.0.1:0")
        .set("listeners.tls.default.bind", "127.0.0.1:0")
        .set("listeners.tls.default.certificate", &file("server.pem"))
        .set("listeners.tls.default.key", &file("server.key"));
    (Node::start(options).await, made.cert.der().clone())
}

async fn dial(node: &Node, carrier: &str, certificate: &CertificateDer<'static>) -> Box<dyn Io> {
    let mut stream = TcpStream::connect(node.listener(&format!("{carrier}:default"))).await.unwrap();
    if carrier == "ws" {
        stream.write_all(UPGRADE).await.unwrap();
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n\r\n") {
            answer.push(stream.read_u8().await.unwrap());
        }
    }
    if carrier != "tls" {
        return Box::new(stream);
    }
    let mut roots = RootCertStore::empty();
    roots.add(certificate.clone()).unwrap();
    let provider = Arc::new(files::tls::provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let name = ServerName::try_from("localhost").unwrap();
    Box::new(TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap())
}

/// Puts the packet into a frame of its own, with a mask of zeros, if the transport has frames.
fn framed(carrier: &str, packet: &[u8]) -> Vec<u8> {
    if carrier != "ws" {
        return packet.to_vec();
    }
    let length = (packet.len() as u64).to_be_bytes();
    [&[0x82, 0xff][..], &length, &[0; 4], packet].concat()
}

#[tokio::test]
async fn reason_reaches_a_sending_client() {
    let (node, certificate) = node().await;
    let connect = Connect::v5("talks").encode();
    let large = PublishOut::new("t", &vec![b'x'; 4 << 20], 0, 0).encode(Version::V5);
    let more = PublishOut::new("t", &[b'x'; 1000], 0, 0).encode(Version::V5).repeat(3000);
    for carrier in ["tcp", "tls", "ws"] {
        for (what, packet, reason) in [
            ("a packet that is too large", large.clone(), 0x95),
            ("a packet that is wrong, and 3 MB behind it", [&[0xc1, 0][..], &more].concat(), 0x81),
        ] {
            // Send the packet after the CONNECT, and together with it.
            let apart = [framed(carrier, &connect), framed(carrier, &packet)];
            let together = [framed(carrier, &[connect.clone(), packet].concat()), Vec::new()];
            for pieces in [apart, together] {
                let mut stream = dial(&node, carrier, &certificate).await;
                for piece in pieces {
                    let sent = within_max_wait("all is taken", stream.write_all(&piece)).await;
                    sent.unwrap_or_else(|error| panic!("{carrier}, {what}: {error}"));
                }
                let mut came = Vec::new();
                let end = within_max_wait("the end", stream.read_to_end(&mut came)).await;
                end.unwrap_or_else(|error| panic!("{carrier}, {what}: {error} after {came:02x?}"));
                let is_said = came.windows(3).any(|bytes| bytes[0] == 0xe0 && bytes[2] == reason);
                assert!(is_said, "{carrier}, {what}: no DISCONNECT {reason:#04x} in {came:02x?}");
            }
        }
    }
}

#[tokio::test]
async fn connack_arrives_despite_unread_input() {
    let (node, certificate) = node().await;
    let wrong = frame(0x10, b"\0\x04MQTT\x04\0\0\0\0\0"); // 3.1.1, no client id, but a persistent session
    let more = PublishOut::new("t", &[b'x'; 1000], 0, 0).encode(Version::V311).repeat(1000);
    for carrier in ["tcp", "tls", "ws"] {
        let mut stream = dial(&node, carrier, &certificate).await;
        within_max_wait("all is taken", stream.write_all(&framed(carrier, &[wrong.clone(), more.clone()].concat())))
            .await
            .unwrap();
        let mut came = Vec::new();
        within_max_wait("the end", stream.read_to_end(&mut came))
            .await
            .unwrap_or_else(|error| panic!("{carrier}: {error}"));
        assert!(came.windows(4).any(|bytes| bytes == [0x20, 2, 0, 2]), "{carrier}: {came:02x?}");
    }
}
