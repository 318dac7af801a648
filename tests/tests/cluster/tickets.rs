//! TLS sessions that resume at another node of the cluster.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, HandshakeKind, RootCertStore, SupportedProtocolVersion};
use tempfile::TempDir;
use tests::cluster::{Cluster, metric};
use tests::packet::{Connect, Version};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const VERSIONS: [&SupportedProtocolVersion; 2] = [&rustls::version::TLS12, &rustls::version::TLS13];

/// Two nodes, each with one listener for all clients and one that requires a certificate.
async fn start() -> (Cluster, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    for name in ["server", "client"] {
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        std::fs::write(directory.path().join(format!("{name}.pem")), made.cert.pem()).unwrap();
        std::fs::write(directory.path().join(format!("{name}.key")), made.signing_key.serialize_pem()).unwrap();
    }
    let file = |name: &str| directory.path().join(name).display().to_string();
    let cluster = Cluster::start_with(2, |mut options| {
        for name in ["anybody", "certified"] {
            let key = |key: &str| format!("listeners.tls.{name}.{key}");
            options = options
                .set(&key("bind"), "127.0.0.1:0")
                .set(&key("certificate"), &file("server.pem"))
                .set(&key("key"), &file("server.key"));
        }
        options
            .set("listeners.tls.certified.client_ca", &file("client.pem"))
            .set("listeners.tls.certified.require_client_certificate", "true")
    });
    (cluster.await, directory)
}

fn client(files: &Path, version: &'static SupportedProtocolVersion, has_certificate: bool) -> Arc<ClientConfig> {
    let certificate = |name: &str| CertificateDer::from_pem_file(files.join(name)).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate("server.pem")).unwrap();
    let provider = Arc::new(files::tls::provider());
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version]).unwrap();
    let builder = builder.with_root_certificates(roots);
    Arc::new(if has_certificate {
        let key = PrivateKeyDer::from_pem_file(files.join("client.key")).unwrap();
        builder.with_client_auth_cert(vec![certificate("client.pem")], key).unwrap()
    } else {
        builder.with_no_client_auth()
    })
}

/// Connects as an MQTT client, and stores the ticket that arrives with the CONNACK. Returns the kind of the handshake.
async fn handshake(to: SocketAddr, client: &Arc<ClientConfig>) -> std::io::Result<HandshakeKind> {
    let name = ServerName::try_from("localhost").unwrap();
    let stream = TcpStream::connect(to).await?;
    let mut stream = TlsConnector::from(client.clone()).connect(name, stream).await?;
    stream.write_all(&Connect::new(Version::V311, &format!("visitor of {to}")).encode()).await?;
    assert_eq!(stream.read_u32().await?, 0x2002_0000, "a CONNACK");
    Ok(stream.get_ref().1.handshake_kind().unwrap())
}

#[tokio::test]
async fn tls_session_resumes_on_another_node() {
    let (mut cluster, files) = start().await;
    let [first, second] = [0, 1].map(|node| cluster.nodes[node].listener("tls:anybody"));
    let mut orphans = Vec::new();
    for version in VERSIONS {
        let (moves, stays) = (client(files.path(), version, false), client(files.path(), version, false));
        assert_eq!(handshake(first, &moves).await.unwrap(), HandshakeKind::Full);
        assert_eq!(handshake(second, &moves).await.unwrap(), HandshakeKind::Resumed, "{version:?}");
        assert_eq!(handshake(first, &moves).await.unwrap(), HandshakeKind::Resumed, "{version:?}, and back");
        assert_eq!(handshake(first, &stays).await.unwrap(), HandshakeKind::Full);
        orphans.push(stays);
    }
    let keys = cluster.nodes[1].ctl().run(&["tls", "tickets", "--node", "n2"]).await.ok();
    let owners: Vec<_> = keys.as_array().unwrap().iter().map(|key| key["owner"].clone()).collect();
    assert_eq!(owners, ["n1", "n2"], "{keys}");
    cluster.nodes[0].kill9();
    for client in orphans {
        assert_eq!(handshake(second, &client).await.unwrap(), HandshakeKind::Resumed, "its node is gone");
    }
    assert_eq!(metric(&cluster.nodes[1], "listener.tls.tickets.of_peers").await, 4);
}

#[tokio::test]
async fn tickets_do_not_bypass_client_certificates() {
    let (cluster, files) = start().await;
    let anybody = cluster.nodes[0].listener("tls:anybody");
    let certified = [0, 1].map(|node| cluster.nodes[node].listener("tls:certified"));
    for version in VERSIONS {
        for to in certified {
            let stranger = client(files.path(), version, false);
            assert_eq!(handshake(anybody, &stranger).await.unwrap(), HandshakeKind::Full);
            assert!(handshake(to, &stranger).await.is_err(), "{version:?}: a ticket opened the door");
        }
        let known = client(files.path(), version, true);
        assert_eq!(handshake(anybody, &known).await.unwrap(), HandshakeKind::Full);
        assert_eq!(handshake(certified[1], &known).await.unwrap(), HandshakeKind::Full, "{version:?}");
        assert_eq!(handshake(certified[0], &known).await.unwrap(), HandshakeKind::Resumed, "{version:?}");
    }
}
