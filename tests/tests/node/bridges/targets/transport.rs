//! TLS, WebSocket and proxies between two brokers.

use std::net::SocketAddr;
use std::sync::Arc;

use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::within_max_wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;

use super::super::refusals::wait_for_error;
use super::super::wait_for_row;
use super::{device, file, options, path, self_signed};

/// The other broker, and a subscriber there.
async fn start_remote_broker(options: NodeOptions) -> (Node, Raw) {
    let hub = Node::start(options).await;
    let mut subscriber = Raw::connect(hub.mqtt(), &Connect::v5("subscriber")).await;
    subscriber.subscribe("sensors/#", 1).await;
    (hub, subscriber)
}

async fn assert_forwards(node: &Node, subscriber: &mut Raw) {
    wait_for_row(node, "state", "up").await;
    device(node).await.publish("sensors/a", b"1", 1).await;
    assert_eq!(subscriber.receive().await.text(), "1");
    wait_for_row(node, "waiting", 0).await;
}

/// Terminates TLS for a broker, as a load balancer does. Reports the SNI and the ALPN protocol of each connection.
struct TlsTerminator {
    address: String,
    certificate: tempfile::NamedTempFile,
    handshakes: mpsc::Receiver<(Option<String>, Option<Vec<u8>>)>,
}

impl TlsTerminator {
    async fn start(names: &[&str], broker: SocketAddr) -> Self {
        let (certificate, key) = self_signed(names);
        let provider = Arc::new(files::tls::provider());
        let key = provider.key_provider.load_private_key(key.serialize_der().try_into().unwrap()).unwrap();
        let own = SingleCertAndKey::from(CertifiedKey::new(vec![certificate.der().clone()], key));
        let builder = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let mut config = builder.unwrap().with_no_client_auth().with_cert_resolver(Arc::new(own));
        config.alpn_protocols = vec![b"x-mqtt".to_vec()];
        let (acceptor, listener) =
            (TlsAcceptor::from(Arc::new(config)), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = format!("mqtts://{}", listener.local_addr().unwrap());
        let (report, handshakes) = mpsc::channel(64);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let tls = stream.get_ref().1;
                let _ =
                    report.try_send((tls.server_name().map(str::to_owned), tls.alpn_protocol().map(<[u8]>::to_vec)));
                tokio::spawn(
                    async move { copy_bidirectional(&mut stream, &mut TcpStream::connect(broker).await?).await },
                );
            }
        });
        Self { address, certificate: file(&certificate.pem()), handshakes }
    }

    fn trusting_options(&self) -> NodeOptions {
        options(&self.address).set("bridges.cloud.tls_ca", path(&self.certificate))
    }
}

#[tokio::test]
async fn self_signed_certificate_needs_tls_ca() {
    for names in [&["127.0.0.1"][..], &[]] {
        let (hub, mut subscriber) = start_remote_broker(NodeOptions::single("hub")).await;
        let front = TlsTerminator::start(names, hub.mqtt()).await;
        let other = file(&self_signed(names).0.pem());
        let node = Node::start(options(&front.address).set("bridges.cloud.tls_ca", path(&other))).await;
        wait_for_error(&node, "put the certificate itself into tls_ca").await;
        assert_forwards(&Node::start(front.trusting_options()).await, &mut subscriber).await;
    }
}

#[tokio::test]
async fn server_name_and_alpn_are_sent() {
    let (hub, mut subscriber) = start_remote_broker(NodeOptions::single("hub")).await;
    let mut front = TlsTerminator::start(&["hub.test"], hub.mqtt()).await;
    wait_for_error(
        &Node::start(front.trusting_options()).await,
        "is for hub.test, not for 127.0.0.1: set tls_server_name",
    )
    .await;
    let named = |alpn| {
        front.trusting_options().set("bridges.cloud.tls_server_name", "hub.test").set("bridges.cloud.tls_alpn", alpn)
    };
    wait_for_error(&Node::start(named("['other']")).await, "check tls_alpn").await;
    assert_forwards(&Node::start(named("['x-mqtt']")).await, &mut subscriber).await;
    let handshake = within_max_wait("a handshake", front.handshakes.recv()).await.unwrap();
    assert_eq!(handshake, (Some("hub.test".to_owned()), Some(b"x-mqtt".to_vec())));
}

#[tokio::test]
async fn websocket_carries_large_messages_both_ways() {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (certificate, key) = (file(&made.cert.pem()), file(&made.signing_key.serialize_pem()));
    let payload: Vec<u8> = (0..=250).cycle().take(200_000).collect();
    for scheme in ["ws", "wss"] {
        let listeners = NodeOptions::single("hub")
            .set("listeners.ws.default.bind", "127.0.0.1:0")
            .set("listeners.wss.default.bind", "127.0.0.1:0")
            .set("listeners.wss.default.certificate", path(&certificate))
            .set("listeners.wss.default.key", path(&key));
        let (hub, mut subscriber) = start_remote_broker(listeners).await;
        let at = |url_path: &str| {
            let address = format!("{scheme}://{}{url_path}", hub.listener(&format!("{scheme}:default")));
            let options = NodeOptions::single("b1")
                .set("bridges.cloud.address", &address)
                .set("bridges.cloud.topic", "['sensors/# out', 'orders/# in']");
            if scheme == "wss" { options.set("bridges.cloud.tls_ca", path(&certificate)) } else { options }
        };
        wait_for_error(&Node::start(at("/wrong")).await, "check the path").await;
        let node = Node::start(at("/mqtt")).await;
        let mut device = device(&node).await;
        device.subscribe("orders/#", 1).await;
        wait_for_row(&node, "state", "up").await;
        device.publish("sensors/a", &payload, 1).await;
        assert!(subscriber.receive().await.payload == payload, "{scheme}");
        subscriber.publish("orders/a", &payload, 1).await;
        assert!(device.receive().await.payload == payload, "{scheme}");
    }
}

/// Returns a connection to the proxy, and its request.
async fn accept_connect(proxy: &TcpListener) -> (TcpStream, String) {
    within_max_wait("a request to the proxy", async {
        let (mut stream, mut head) = (proxy.accept().await.unwrap().0, String::new());
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap().into());
        }
        (stream, head)
    })
    .await
}

#[tokio::test]
async fn proxy_opens_the_connection() {
    let (hub, mut subscriber) = start_remote_broker(NodeOptions::single("hub")).await;
    // Nothing listens at the address, so only the proxy can lead to the hub.
    let (proxy, address) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), tests::ports::free());
    let url = format!("http://{}", proxy.local_addr().unwrap());
    let node = Node::start(options(&format!("mqtt://{address}")).set("bridges.cloud.proxy", &url)).await;
    let (mut refused, head) = accept_connect(&proxy).await;
    assert!(head.starts_with(&format!("CONNECT {address} HTTP/1.1\r\n")), "{head}");
    refused.write_all(b"HTTP/1.1 502 No\r\n\r\n").await.unwrap();
    wait_for_error(&node, "answers 502 Bad Gateway to CONNECT").await;
    let (mut tunnel, _) = accept_connect(&proxy).await;
    tunnel.write_all(b"HTTP/1.0 200 Connection established\r\n\r\n").await.unwrap();
    let mut to_hub = TcpStream::connect(hub.mqtt()).await.unwrap();
    tokio::spawn(async move { copy_bidirectional(&mut tunnel, &mut to_hub).await });
    assert_forwards(&node, &mut subscriber).await;
}
