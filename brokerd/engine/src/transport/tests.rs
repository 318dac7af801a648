#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::sync::LazyLock;

use rustls::crypto::aws_lc_rs::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256;
use rustls::pki_types::PrivateKeyDer;
use rustls::{CipherSuiteCommon, ClientConfig, RootCertStore, SupportedCipherSuite, Tls12CipherSuite};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::epoll::with_epoll;
use super::*;

static CONFIGS: LazyLock<(Arc<ServerConfig>, Arc<ClientConfig>)> = LazyLock::new(|| {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let provider = Arc::new(files::tls::provider());
    let server = ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions().unwrap();
    let server = server.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    (Arc::new(server), Arc::new(client.with_root_certificates(roots).with_no_client_auth()))
});

async fn plain_pair() -> (Transport, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (server, _) = listener.accept().await.unwrap();
    (Transport::plain(StdSocket::Tcp(server.into_std().unwrap())).unwrap(), client)
}

async fn tls_pair(config: Arc<ServerConfig>) -> (Transport, TlsStream<TcpStream>) {
    let (server, client) = plain_pair().await;
    let server = server.secured(config, Vec::new()).unwrap();
    let shaking = async {
        while server.is_handshaking() {
            server.readable().await.unwrap();
            server.shake_hands().unwrap();
        }
    };
    let connecting = TlsConnector::from(CONFIGS.1.clone()).connect("localhost".try_into().unwrap(), client);
    let ((), client) = tokio::join!(shaking, connecting);
    (server, client.unwrap())
}

async fn web_socket_pair() -> (Transport, TcpStream) {
    let (server, client) = plain_pair().await;
    let request = b"GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\
        Sec-WebSocket-Protocol: mqtt\r\n\r\n";
    (server.upgraded("/mqtt", Origins::Near, 1 << 20, request.to_vec()).await.ok().unwrap(), client)
}

async fn read_to_end(server: &Transport) -> Vec<u8> {
    let (mut said, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        poll_fn(|cx| server.poll_read_ready(cx)).await.unwrap();
        match server.try_read(&mut buffer) {
            Ok(taken) => said.extend_from_slice(&buffer[..taken.bytes]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            _ => return said,
        }
    }
}

#[test]
fn transport_is_one_usize_larger_than_socket() {
    let socket = size_of::<TcpStream>();
    assert!(size_of::<Transport>() <= socket + size_of::<usize>(), "{} for {socket}", size_of::<Transport>());
}

#[tokio::test]
async fn data_before_close_is_read() {
    with_epoll(async {
        let (server, mut client) = tls_pair(CONFIGS.0.clone()).await;
        while server.try_write(&[0; 4096]).is_ok() {}
        assert!(server.wants_write());
        client.write_all(b"bye").await.unwrap();
        drop(client); // unread data turns this into a reset
        assert_eq!(read_to_end(&server).await, b"bye", "TLS");

        let (server, mut client) = web_socket_pair().await;
        client.write_all(b"\x82\x83\0\0\0\0bye\x88\x80\0\0\0\0").await.unwrap();
        drop(client);
        assert_eq!(read_to_end(&server).await, b"bye", "WebSocket");
    })
    .await;
}

#[tokio::test]
async fn empty_frames_are_reported() {
    with_epoll(async {
        let (server, mut client) = web_socket_pair().await;
        client.write_all(&b"\x82\x80\0\0\0\0".repeat(10)).await.unwrap();
        server.readable().await.unwrap();
        let read = || server.try_read(&mut [0; 48]).unwrap();
        assert_eq!(read(), ReadOutcome { bytes: 0, framing: 48, is_full: true });
        assert_eq!(read(), ReadOutcome { bytes: 0, framing: 12, is_full: false });
    })
    .await;
}

#[tokio::test]
async fn small_reads_keep_buffers_small() {
    with_epoll(async {
        let (server, mut client) = tls_pair(CONFIGS.0.clone()).await;
        for (size, most) in [(1000, 4096), (16_000, 36_000)] {
            for _ in 0..9 {
                client.write_all(&vec![7; size]).await.unwrap(); // one record each
            }
            let mut left = 9 * size;
            while left > 0 {
                left -= server.read(&mut [0; 512]).await.unwrap();
                assert!(server.held() < most, "{} bytes are held of records of {size}", server.held());
            }
        }
    })
    .await;
}

#[tokio::test]
async fn exhausted_keys_close_the_connection() {
    with_epoll(async {
        let SupportedCipherSuite::Tls12(suite) = TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 else {
            panic!("not of TLS 1.2")
        };
        let mut provider = files::tls::provider();
        let common = CipherSuiteCommon { confidentiality_limit: 5, ..suite.common };
        let short_lived = Box::leak(Box::new(Tls12CipherSuite { common, ..*suite }));
        provider.cipher_suites = vec![SupportedCipherSuite::Tls12(short_lived)];
        let builder =
            ServerConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions().unwrap();
        let config = builder.with_no_client_auth().with_cert_resolver(CONFIGS.0.cert_resolver.clone());
        let (server, mut client) = tls_pair(config.into()).await;
        let written = (0..9).take_while(|_| server.try_write(b"x").is_ok()).count();
        assert!((1..6).contains(&written), "{written} records");
        let mut came = Vec::new();
        client.read_to_end(&mut came).await.expect("a close_notify");
        assert_eq!(came, vec![b'x'; written]);
        assert_eq!(server.read(&mut [0; 8]).await.unwrap(), 0, "it waits for a client that is told nothing");
    })
    .await;
}
