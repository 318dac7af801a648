use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, HandshakeKind, RootCertStore};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::wait::within_max_wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// A node, and a directory with the certificates of its listener and of these devices.
async fn start(options: NodeOptions, devices: &[&str]) -> (Node, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let mut authorities = String::new();
    for name in [&["server"], devices].concat() {
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        let field = if name == "nameless" { rcgen::DnType::OrganizationName } else { rcgen::DnType::CommonName };
        params.distinguished_name.push(field, name);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        std::fs::write(directory.path().join(format!("{name}.pem")), &certificate).unwrap();
        std::fs::write(directory.path().join(format!("{name}.key")), key.serialize_pem()).unwrap();
        authorities += &certificate;
    }
    std::fs::write(directory.path().join("all.pem"), authorities).unwrap();
    let file = |name: &str| directory.path().join(name).display().to_string();
    let options = options
        .set("auth.identities", "true")
        .set("listeners.tls.devices.bind", "127.0.0.1:0")
        .set("listeners.tls.devices.certificate", &file("server.pem"))
        .set("listeners.tls.devices.key", &file("server.key"))
        .set("listeners.tls.devices.client_ca", &file("all.pem"))
        .set("listeners.tls.devices.sources", "certificate,identities");
    (Node::start(options).await, directory)
}

fn client(directory: &Path, name: &str) -> Arc<ClientConfig> {
    let certificate = |name: &str| CertificateDer::from_pem_file(directory.join(format!("{name}.pem"))).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate("server")).unwrap();
    let provider = Arc::new(files::tls::provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let key = PrivateKeyDer::from_pem_file(directory.join(format!("{name}.key"))).unwrap();
    Arc::new(builder.with_root_certificates(roots).with_client_auth_cert(vec![certificate(name)], key).unwrap())
}

async fn connect(
    node: &Node,
    client: &Arc<ClientConfig>,
    connect: &Connect,
) -> (u8, HandshakeKind, TlsStream<TcpStream>) {
    let stream = TcpStream::connect(node.listener("tls:devices")).await.unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    let mut stream = TlsConnector::from(client.clone()).connect(name, stream).await.unwrap();
    stream.write_all(&connect.encode()).await.unwrap();
    let mut connack = [0; 4];
    within_max_wait("a CONNACK", stream.read_exact(&mut connack)).await.unwrap();
    let kind = stream.get_ref().1.handshake_kind().unwrap();
    (connack[3], kind, stream)
}

#[tokio::test]
async fn rotation_of_secrets_leaves_certificates_alone() {
    let (node, directory) = start(NodeOptions::single("n1"), &["gateway", "meter", "moving"]).await;
    let file = |name: &str| directory.path().join(name).display().to_string();
    let ctl = async |words: &[&str]| node.ctl().run(words).await;
    ctl(&["groups", "set", "devices"]).await.ok();
    for name in ["gateway", "meter"] {
        ctl(&["users", "add", name, "--group", "devices", "--certificate", &file(&format!("{name}.pem"))]).await.ok();
    }
    ctl(&["users", "add", "pump", "--group", "devices"]).await.ok();
    ctl(&["users", "add", "moving", "--group", "devices"]).await.ok();
    ctl(&["users", "rotate", "moving", "--certificate", &file("moving.pem")]).await.ok();
    std::fs::write(file("users.csv"), "user_id,password\nmeter,word\n").unwrap();
    ctl(&["users", "import", &file("users.csv"), "--replace", "--group", "devices"]).await.ok();

    for name in ["gateway", "moving"] {
        let single = ctl(&["users", "rotate", name]).await;
        assert!(single.code == 1 && single.stderr.contains("no secret to rotate"), "{single:?}");
    }
    let group = ctl(&["users", "rotate", "--group", "devices", "--secrets", &file("new"), "--at-latest", "0s"]).await;
    assert!(group.code == 0 && group.stderr.contains("2 users are unchanged"), "{group:?}");
    let secrets = std::fs::read_to_string(file("new")).unwrap();
    assert_eq!(["gateway", "meter", "pump"].map(|name| secrets.contains(&format!("\"{name}\""))), [false, true, true]);
    for name in ["gateway", "meter"] {
        assert_eq!(connect(&node, &client(directory.path(), name), &Connect::v5(name)).await.0, 0, "{name}");
    }
    let old_password = Connect::v5("m").login("meter", "word");
    assert_eq!(tests::raw::Raw::try_connect(node.mqtt(), &old_password).await.1.code, 0x86);
}

#[tokio::test]
async fn revoked_certificate_ends_tls_sessions() {
    let (node, directory) = start(NodeOptions::single("n1"), &["pump", "fan"]).await;
    let (pump, fan) = (client(directory.path(), "pump"), client(directory.path(), "fan"));
    let file = |name: &str| directory.path().join(format!("{name}.pem")).display().to_string();
    let anybody = Connect::v5("p1");
    assert_eq!(connect(&node, &pump, &anybody).await.0, 0x86, "an authority vouches for it, and nobody has it");

    let added = node.ctl().run(&["users", "add", "pump-1", "--certificate", &file("pump")]).await.ok();
    assert_eq!(added["secret"], serde_json::Value::Null, "{added}");
    node.ctl().run(&["users", "add", "fan-1", "--public-key", &file("fan")]).await.ok();
    let again = node.ctl().run(&["users", "add", "pump-2", "--certificate", &file("pump")]).await;
    assert!(again.code == 1 && again.stderr.contains("already belongs to `pump-1`"), "{again:?}");

    let (code, kind, mut connected) = connect(&node, &pump, &anybody).await;
    assert_eq!((code, kind), (0, HandshakeKind::Resumed), "the session began before it was anybody's");
    let clients = node.ctl().run(&["clients", "list"]).await.ok();
    assert_eq!(clients[0]["username"], "pump-1", "{clients}");
    assert_eq!(connect(&node, &fan, &Connect::v5("f1")).await.0, 0);
    assert_eq!(connect(&node, &fan, &Connect::v5("f1").login("fan-1", "")).await.0, 0);
    assert_eq!(connect(&node, &fan, &Connect::v5("f1").login("pump-1", "")).await.0, 0x86, "another's name beside it");

    let id = added["credential"].as_str().unwrap();
    let revoked = node.ctl().run(&["users", "revoke", "pump-1", id]).await.ok();
    assert_eq!(revoked["nodes"][0]["closed"], 1, "{revoked}");
    let mut rest = Vec::new();
    let _ = within_max_wait("the end", connected.read_to_end(&mut rest)).await;
    assert!(rest.windows(3).any(|it| matches!(it, [0xe0, _, 0x87])), "it is told why: {rest:x?}");
    let (code, kind, _) = connect(&node, &pump, &anybody).await;
    assert_eq!((code, kind), (0x86, HandshakeKind::Resumed), "a ticket outlives what it was given for");
}

#[tokio::test]
async fn tenants_separate_users_with_one_name() {
    let options = NodeOptions::single("n1").set("listeners.tcp.acme.bind", "127.0.0.1:0");
    let (node, directory) = start(options.set("listeners.tcp.acme.tenant", "acme"), &[]).await;
    let rules = directory.path().join("rules");
    std::fs::write(&rules, "allow all all acme/%u\n").unwrap();
    let rules = rules.display().to_string();
    let add = async |words: &str| {
        let added = node.ctl().run(&words.split(' ').collect::<Vec<_>>()).await.ok();
        added["secret"].as_str().unwrap().to_owned()
    };
    let ours = add("users add ann").await;
    node.ctl().run(&["groups", "set", "people", &rules, "--tenant", "acme"]).await.ok();
    let theirs = add("users add ann --tenant acme --group people").await;
    let (here, there) = (node.mqtt(), node.listener("tcp:acme"));
    let code = async |address, secret: &str, id: &str| {
        tests::raw::Raw::try_connect(address, &Connect::v5(id).persistent().login("ann", secret)).await.1.code
    };
    assert_eq!((code(here, &ours, "a").await, code(here, &theirs, "b").await), (0, 0x86));
    assert_eq!((code(there, &theirs, "b").await, code(there, &ours, "a").await), (0, 0x86));
    assert_eq!(code(there, &theirs, "a").await, 0, "the other ann has another session");
    let mut client = tests::raw::Raw::connect(there, &Connect::v5("b").persistent().login("ann", &theirs)).await;
    assert_eq!((client.subscribe("acme/ann", 0).await, client.subscribe("other", 0).await), (0, 0x87));
    let clients = node.ctl().run(&["clients", "list", "--filter", "clientid=@acme:b"]).await.ok();
    assert_eq!(clients[0]["username"], "ann", "{clients}");
    let disabled = node.ctl().run(&["users", "disable", "ann", "--tenant", "acme"]).await.ok();
    assert_eq!(disabled["nodes"][0]["closed"], 1, "{disabled}");
    assert_eq!(client.expect_close().await, Some(0x87));
}

#[tokio::test]
async fn common_name_replaces_the_client_id() {
    let options = NodeOptions::single("n1").set("listeners.tls.devices.common_name_as_client_id", "true");
    let (node, directory) = start(options, &["pump", "nameless", "a\u{1}b"]).await;
    let secret = node.ctl().run(&["users", "add", "fleet"]).await.ok()["secret"].as_str().unwrap().to_owned();
    let (pump, login) = (client(directory.path(), "pump"), |id| Connect::v5(id).login("fleet", &secret));
    let (code, _, mut first) = connect(&node, &pump, &login("fan")).await;
    assert_eq!(code, 0);
    let shown = async |id| node.ctl().run(&["clients", "show", id]).await.code;
    assert_eq!([shown("pump").await, shown("fan").await], [0, 4]);

    // A client without an id learns it, and takes the session of that id over.
    let (code, _, mut second) = connect(&node, &pump, &login("")).await;
    let mut rest = [0; 200];
    let length = within_max_wait("the properties", second.read(&mut rest)).await.unwrap();
    assert!(code == 0 && rest[..length].windows(7).any(|bytes| bytes == b"\x12\0\x04pump"), "{rest:?}");
    let mut earlier = Vec::new();
    within_max_wait("the takeover", first.read_to_end(&mut earlier)).await.ok();
    assert!(earlier.contains(&0x8e) && !earlier.windows(4).any(|bytes| bytes == b"pump"), "{earlier:?}");

    for name in ["nameless", "a\u{1}b"] {
        assert_eq!(connect(&node, &client(directory.path(), name), &login("pump")).await.0, 0x87, "{name}");
    }
    let shown = node.ctl().run(&["clients", "show", "pump"]).await.ok().to_string();
    assert!(shown.contains("exactly one common name"), "{shown}");
    node.ctl().run(&["banned", "add", "clientid", "pump"]).await.ok();
    assert_eq!(connect(&node, &pump, &login("fan")).await.0, 0x8a);
}

#[tokio::test]
async fn common_name_as_user_name_still_needs_the_password() {
    let options = NodeOptions::single("n1").set("listeners.tls.devices.common_name_as_username", "true");
    let (node, directory) = start(options, &["pump"]).await;
    let add = async |name| node.ctl().run(&["users", "add", name]).await.ok()["secret"].as_str().unwrap().to_owned();
    let (own, other) = (add("pump").await, add("fan").await);
    let pump = client(directory.path(), "pump");
    for (login, code) in [
        (Connect::v5("c").login("fan", &own), 0),
        (Connect::v5("c").login("fan", &other), 0x86),
        (Connect::v5("c"), 0x86),
    ] {
        assert_eq!(connect(&node, &pump, &login).await.0, code);
    }
}
