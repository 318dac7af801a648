//! Certificate revocation lists: handshakes, resumed sessions, open connections, and unusable files.

use std::io;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, HandshakeKind, RootCertStore, SupportedProtocolVersion};
use tests::binaries;
use tests::cluster::metric;
use tests::node::Node;
use tests::packet::Connect;
use tests::pki::Pki;
use tests::wait::{MAX_WAIT, eventually, within, within_max_wait};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio_rustls::TlsConnector;

use super::{ConfiguredNode, NOT_AUTHORIZED};

type Stream = tokio_rustls::client::TlsStream<TcpStream>;

/// The CA `ca` with the clients `good` (2) and `stolen` (3), and a list that revokes nothing.
fn pki() -> Pki {
    let pki = Pki::new();
    pki.ca("ca", None, 1);
    pki.client("good", "ca", 2);
    pki.client("stolen", "ca", 3);
    pki.write("trusted.pem", pki.read("ca.pem"));
    pki.write("lists.crl", pki.crl("ca", [], ""));
    pki
}

fn listener(pki: &Pki, kind: &str, has_crl: bool) -> String {
    let files =
        [("certificate", "server.pem"), ("key", "server.key"), ("client_ca", "trusted.pem"), ("crl", "lists.crl")];
    let files = files.iter().filter(|(key, _)| has_crl || *key != "crl");
    let files: String = files.map(|(key, name)| format!("{key} = \"{}\"\n", pki.file(name))).collect();
    format!("[listeners.{kind}.a]\nbind = \"127.0.0.1:0\"\n{files}")
}

/// A client that sends these certificates, and has the key of the first.
fn client(pki: &Pki, chain: &[&str], version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
    let certificate = |name: &&str| CertificateDer::from_pem_file(pki.file(&format!("{name}.pem"))).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate(&"server")).unwrap();
    let provider = Arc::new(files::tls::provider());
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version]).unwrap();
    let key = PrivateKeyDer::from_pem_file(pki.file(&format!("{}.key", chain[0]))).unwrap();
    let chain = chain.iter().map(certificate).collect();
    Arc::new(builder.with_root_certificates(roots).with_client_auth_cert(chain, key).unwrap())
}

async fn handshake(node: &Node, listener: &str, client: &Arc<ClientConfig>) -> io::Result<Stream> {
    let stream = TcpStream::connect(node.listener(listener)).await.unwrap();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    within_max_wait("a handshake", TlsConnector::from(client.clone()).connect(name, stream)).await
}

/// Sends a short packet, and returns the type and the body of the answer.
async fn send_and_read_reply(stream: &mut Stream, packet: &[u8]) -> io::Result<(u8, Vec<u8>)> {
    stream.write_all(packet).await?;
    let answer = async {
        let (kind, length) = (stream.read_u8().await?, stream.read_u8().await?);
        let mut body = vec![0; length.into()];
        stream.read_exact(&mut body).await.map(|_| (kind, body))
    };
    within_max_wait("an answer", answer).await
}

/// An error means that TLS has refused the client.
async fn connect(node: &Node, client: &Arc<ClientConfig>, id: &str) -> io::Result<Stream> {
    let mut stream = handshake(node, "tls:a", client).await?;
    let (kind, body) = send_and_read_reply(&mut stream, &Connect::v5(id).encode()).await?;
    assert_eq!((kind, body[1]), (0x20, 0), "{id}");
    Ok(stream)
}

async fn connect_web_socket(node: &Node, client: &Arc<ClientConfig>, id: &str) -> Stream {
    let mut stream = handshake(node, "wss:a", client).await.unwrap();
    let request = "GET /mqtt HTTP/1.1\r\nHost: 127.0.0.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                   Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\
                   Sec-WebSocket-Protocol: mqtt\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(within_max_wait("an upgrade", stream.read_u8()).await.unwrap());
    }
    let connect = Connect::v5(id).encode();
    let frame = [&[0x82, 0x80 | u8::try_from(connect.len()).unwrap(), 0, 0, 0, 0], &connect[..]].concat();
    let (_, connack) = send_and_read_reply(&mut stream, &frame).await.unwrap();
    assert_eq!((connack[0], connack[3]), (0x20, 0));
    stream
}

async fn expect_open(stream: &mut Stream) {
    assert_eq!(send_and_read_reply(stream, &[0xc0, 0]).await.unwrap().0, 0xd0, "a PINGRESP");
}

async fn expect_revoked(mut stream: Stream) {
    let mut rest = Vec::new();
    // An unoptimized node reads a list of 100,000 entries beside all other tests.
    let _ = within(MAX_WAIT * 6, "the end", stream.read_to_end(&mut rest)).await;
    assert!(rest.windows(3).any(|it| matches!(it, [0xe0, _, NOT_AUTHORIZED])), "{rest:x?}");
}

async fn expect_metric(node: &Node, name: &str, expected: u64) {
    eventually(MAX_WAIT, name, async || {
        let value = metric(node, name).await;
        if value == expected { Ok(()) } else { Err(value.to_string()) }
    })
    .await;
}

/// The success and the output of `--check-config`.
async fn check_config(pki: &Pki, text: &str) -> (bool, String) {
    pki.write("check.toml", text);
    let mut command = Command::new(binaries::brokerd());
    command.args(["--check-config", "--config", &pki.file("check.toml"), "--set"]);
    command.arg(format!("node.data_dir={}", pki.file("data"))).kill_on_drop(true);
    let output = within_max_wait("the check ends", command.output()).await.unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[tokio::test]
async fn every_kind_of_reload_closes_revoked_connections() {
    let pki = pki();
    pki.client("second", "ca", 4);
    pki.client("third", "ca", 0x80);
    let config = |has_crl| listener(&pki, "tls", has_crl) + &listener(&pki, "wss", has_crl);
    let one = ConfiguredNode::start(&config(false)).await;
    let (node, of) = (&one.node, |name| client(&pki, &[name], &TLS13));
    let mut good = connect(node, &of("good"), "good").await.unwrap();
    let stolen = connect(node, &of("stolen"), "stolen").await.unwrap();
    let stolen_web = connect_web_socket(node, &of("stolen"), "web").await;
    let mut second = connect(node, &of("second"), "second").await.unwrap();
    let third = connect(node, &of("third"), "third").await.unwrap();

    pki.write("lists.crl", pki.crl("ca", [3], ""));
    one.reload(&config(true)).await;
    expect_revoked(stolen).await;
    expect_revoked(stolen_web).await;
    expect_open(&mut second).await;

    let list = pki.crl("ca", [3, 4], "-crlexts version2");
    pki.write("lists.crl", CertificateRevocationListDer::from_pem_slice(list.as_bytes()).unwrap());
    node.ctl().run(&["tls", "reload"]).await.ok();
    expect_revoked(second).await;

    pki.write("lists.crl", list + &pki.crl("ca", 5..100_000, ""));
    node.sighup();
    expect_revoked(third).await;

    for name in ["stolen", "second", "third"] {
        assert!(connect(node, &of(name), name).await.is_err(), "{name}");
    }
    expect_open(&mut good).await;
    connect(node, &of("good"), "new").await.unwrap();
    expect_metric(node, "listener.tls.revoked", 4).await;
    eventually(MAX_WAIT, "the log names a closed client", async || {
        let is_named = |line: &str| line.contains("stolen") && line.contains("its certificate or its CA was revoked");
        if node.log().lines().any(is_named) { Ok(()) } else { Err(node.log()) }
    })
    .await;
}

#[tokio::test]
async fn tickets_do_not_bypass_revocation() {
    let pki = pki();
    let [first, second] = ConfiguredNode::pair(&listener(&pki, "tls", true)).await;
    let mut clients = Vec::new();
    for version in [&TLS12, &TLS13] {
        for (name, node) in [("good", &second.node), ("stolen", &first.node), ("stolen", &second.node)] {
            let client = client(&pki, &[name], version);
            eventually(MAX_WAIT, "a ticket of the first node works", async || {
                connect(&first.node, &client, "").await.unwrap();
                let kind = connect(node, &client, "").await.unwrap().get_ref().1.handshake_kind();
                if kind == Some(HandshakeKind::Resumed) { Ok(()) } else { Err(format!("{kind:?}")) }
            })
            .await;
            // The client keeps a ticket of the first node, and a connection from a resumed session.
            clients.push((name, node, connect(&first.node, &client, "").await.unwrap(), client));
        }
    }
    pki.write("lists.crl", pki.crl("ca", [3], ""));
    first.node.ctl().run(&["tls", "reload"]).await.ok();
    for (name, node, stream, client) in clients {
        let kind = connect(node, &client, "").await.ok().and_then(|stream| stream.get_ref().1.handshake_kind());
        assert_eq!(kind, (name == "good").then_some(HandshakeKind::Resumed), "{name} at {}", node.name());
        if name == "stolen" {
            expect_revoked(stream).await;
        }
    }
}

#[tokio::test]
async fn revocation_between_handshake_and_connect() {
    let pki = pki();
    let config = |has_crl| format!("[mqtt]\nconnect_timeout = \"1h\"\n{}", listener(&pki, "tls", has_crl));
    let one = ConfiguredNode::start(&config(false)).await;
    let mut owner = connect(&one.node, &client(&pki, &["good"], &TLS13), "pump").await.unwrap();
    let mut waiting = handshake(&one.node, "tls:a", &client(&pki, &["stolen"], &TLS13)).await.unwrap();
    expect_metric(&one.node, "listener.tls.full", 2).await;
    pki.write("lists.crl", pki.crl("ca", [3], ""));
    one.reload(&config(true)).await;
    let (kind, body) = send_and_read_reply(&mut waiting, &Connect::v5("pump").encode()).await.unwrap();
    assert_eq!((kind, body[1]), (0x20, NOT_AUTHORIZED));
    expect_open(&mut owner).await;
}

#[tokio::test]
async fn lists_apply_to_their_own_ca_and_to_intermediate_cas() {
    let pki = pki();
    pki.ca("unlisted", None, 1);
    for (name, issuer, serial) in
        [("sent", "ca", 10), ("plant", "ca", 11), ("plant+new", "ca", 12), ("hall", "plant", 2)]
    {
        pki.ca(name, Some(issuer), serial);
    }
    let trusted = ["ca", "unlisted", "plant", "plant+new", "hall"];
    pki.write("trusted.pem", trusted.map(|name| pki.read(&format!("{name}.pem"))).concat());
    let one = ConfiguredNode::start(&listener(&pki, "tls", true)).await;
    let mut clients = Vec::new();
    for (issuer, serial, sends_ca, is_revoked) in [
        ("ca", 20, true, false), // the list has the serial number of the root
        ("unlisted", 10, false, false),
        ("sent", 20, true, true),
        ("plant", 20, false, true),
        ("hall", 20, false, true),
        ("plant+new", 21, false, false),
        ("plant+new", 22, false, true),
    ] {
        let name = format!("client-{}", clients.len());
        pki.client(&name, issuer, serial);
        let client = client(&pki, &[name.as_str(), issuer][..=usize::from(sends_ca)], &TLS13);
        clients.push((connect(&one.node, &client, &name).await.unwrap(), client, name, is_revoked));
    }
    pki.write("lists.crl", pki.crl("ca", [1, 10, 11], "") + &pki.crl("plant+new", [22], ""));
    one.node.ctl().run(&["tls", "reload"]).await.ok();
    for (mut stream, client, name, is_revoked) in clients {
        assert_eq!(connect(&one.node, &client, "").await.is_err(), is_revoked, "{name}");
        if is_revoked { expect_revoked(stream).await } else { expect_open(&mut stream).await }
    }
}

#[tokio::test]
async fn expired_crl_applies_and_raises_alarm() {
    let pki = pki();
    pki.write("lists.crl", pki.crl("ca", [3], "-crl_lastupdate 20200101000000Z -crl_nextupdate 20200201000000Z"));
    let (config, expired) = (listener(&pki, "tls", true), "the revocation list of `ca` expired");
    let (is_valid, output) = check_config(&pki, &config).await;
    assert!(is_valid && output.contains(expired), "{output}");
    let one = ConfiguredNode::start(&config).await;
    connect(&one.node, &client(&pki, &["good"], &TLS13), "good").await.unwrap();
    assert!(connect(&one.node, &client(&pki, &["stolen"], &TLS13), "stolen").await.is_err());
    eventually(MAX_WAIT, "an alarm with a remedy", async || {
        let alarms = one.node.ctl().run(&["alarms", "list"]).await.ok().to_string();
        if alarms.contains(expired) && alarms.contains("a new list from that CA") { Ok(()) } else { Err(alarms) }
    })
    .await;
}

#[tokio::test]
async fn unusable_file_is_refused_and_old_list_stays() {
    let pki = pki();
    pki.ca("other", None, 1);
    pki.ca("ca+forged", None, 1);
    let (config, list) = (listener(&pki, "tls", true), pki.crl("ca", [3], "-md sha512"));
    pki.write("lists.crl", &list);
    let one = ConfiguredNode::start(&config).await;
    let der = CertificateRevocationListDer::from_pem_slice(list.as_bytes()).unwrap().to_vec();
    for (content, why) in [
        (Vec::new(), "contains no revocation list"),
        (pki.read("ca.pem").into(), "contains no revocation list, but a certificate"),
        (format!("{list}{}", &list[..100]).into(), "-----END line is missing"),
        (format!("{list}{}", list.replacen('\n', "\n!", 1)).into(), "incomplete or damaged"),
        (der[..der.len() - 1].to_vec(), "incomplete or damaged"),
        (der.repeat(2), "Several lists must be PEM"),
        (pki.crl("other", [], "").into(), "`other`, which is not among the client CAs"),
        (pki.crl("ca+forged", [], "").into(), "was not signed with the key of that CA"),
        (pki.crl("ca", [], "-md sha224").into(), "unsupported signature algorithm"),
        (pki.crl("ca", [], "-crlexts delta").into(), "use the CA's full list"),
    ] {
        pki.write("lists.crl", content);
        let is_explained = |text: &str| text.contains(&pki.file("lists.crl")) && text.contains(why);
        let answer = one.node.ctl().run(&["tls", "reload"]).await;
        assert!(answer.code == 1 && is_explained(&answer.stderr), "{why}: {answer:?}");
        let (is_valid, output) = check_config(&pki, &config).await;
        assert!(!is_valid && is_explained(&output), "{why}: {output}");
    }
    connect(&one.node, &client(&pki, &["good"], &TLS13), "good").await.unwrap();
    assert!(connect(&one.node, &client(&pki, &["stolen"], &TLS13), "stolen").await.is_err());
    let (is_valid, output) = check_config(&pki, &config.replace("client_ca", "# client_ca")).await;
    assert!(!is_valid && output.contains("has no effect without listeners.tls.a.client_ca"), "{output}");
}

/// The clients among `names` that can connect.
async fn accepted_clients(node: &Node, pki: &Pki, names: &str) -> String {
    let mut accepted = Vec::new();
    for name in names.split(' ') {
        accepted.extend(connect(node, &client(pki, &[name], &TLS13), "").await.ok().map(|_| name));
    }
    accepted.join(" ")
}

/// An empty `error` means that the reload succeeds.
async fn reload_tls(node: &Node, error: &str) {
    let answer = node.ctl().run(&["tls", "reload"]).await;
    assert!((answer.code == 0) == error.is_empty() && answer.stderr.contains(error), "{error}: {answer:?}");
}

#[tokio::test]
async fn only_newer_crl_undoes_a_revocation() {
    let pki = pki();
    pki.write("lists.crl", pki.numbered_crl("ca", &[3], 5, 5));
    let (one, older) = (ConfiguredNode::start(&listener(&pki, "tls", true)).await, "has an older list of `ca`");
    for (list, error, wanted) in [
        (pki.numbered_crl("ca", &[2], 4, 4), older, "good"),
        (pki.numbered_crl("ca", &[], 4, 5), older, "good"),
        (pki.numbered_crl("ca", &[], 5, 5), older, "good"),
        (pki.crl("ca", [], "-crl_lastupdate 20200104000000Z"), older, "good"),
        (pki.crl("ca", [], "-crlexts version2"), "has lost a list of `ca`", "good"),
        // A CA that was restored from a backup, and then repeats the revocation that it had lost.
        (pki.crl("ca", [], "-crlexts version2") + &pki.numbered_crl("ca", &[2], 1, 6), older, ""),
        (pki.crl("ca", [], "-crlexts version2") + &pki.numbered_crl("ca", &[3], 2, 7), "", "good"),
        (pki.crl("ca", [], "-crlexts version2") + &pki.numbered_crl("ca", &[], 3, 7), "", "good stolen"),
    ] {
        pki.write("lists.crl", list);
        reload_tls(&one.node, error).await;
        assert_eq!(accepted_clients(&one.node, &pki, "good stolen").await, wanted);
    }
}

#[tokio::test]
async fn newer_list_survives_reloads_and_a_restart() {
    let pki = pki();
    let (config, old) = (listener(&pki, "tls", true), pki.numbered_crl("ca", &[], 1, 1));
    pki.write("lists.crl", &old);
    let mut one = ConfiguredNode::start(&config).await;
    pki.write("lists.crl", pki.numbered_crl("ca", &[3], 2, 2));
    reload_tls(&one.node, "").await;
    pki.write("lists.crl", &old);
    let answer = one.try_reload(&config).await;
    assert!(format!("{answer:?}").contains("has an older list"), "{answer:?}");
    assert_eq!(accepted_clients(&one.node, &pki, "good stolen").await, "good");
    one.reload(&config.replace("tls.a]", "tls.renamed]")).await;
    one.reload(&config).await;
    one.node.restart().await;
    assert_eq!(accepted_clients(&one.node, &pki, "good stolen").await, "good");
    one.wait_for_alarm("has an older list", true).await;
    one.reload(&listener(&pki, "tls", false)).await;
    one.reload(&config).await;
    assert_eq!(accepted_clients(&one.node, &pki, "good stolen").await, "good stolen");
    one.wait_for_alarm("has an older list", false).await;
}

#[tokio::test]
async fn each_ca_keeps_its_own_list() {
    let (pki, names) = (pki(), "good stolen two three");
    pki.ca("ca+new", None, 1);
    pki.client("two", "ca+new", 2);
    pki.client("three", "ca+new", 3);
    let (old, new) = (pki.crl("ca", [3], ""), pki.crl("ca+new", [2], ""));
    pki.write("lists.crl", &old);
    let one = ConfiguredNode::start(&listener(&pki, "tls", true)).await;
    let both = pki.read("ca.pem") + &pki.read("ca+new.pem");
    let (later, damaged) = (pki.crl("ca", [2, 3], ""), new.replacen('\n', "\n!", 1));
    for (trusted, lists, error, wanted) in [
        (&both, old.clone() + &damaged, "damaged", "good"),
        (&both, old.clone() + &new, "", "good three"),
        (&both, old, "has lost a list", "good three"),
        (&both, damaged + &later, "damaged", "three"),
        (&pki.read("ca.pem"), later.clone(), "", ""),
        (&both, later, "has lost a list", "three"),
    ] {
        pki.write("trusted.pem", trusted);
        pki.write("lists.crl", lists);
        reload_tls(&one.node, error).await;
        assert_eq!(accepted_clients(&one.node, &pki, names).await, wanted, "{error}");
    }
}

#[tokio::test]
async fn issuer_may_have_another_encoding() {
    let pki = pki();
    pki.write("twin.cnf", "[req]\nstring_mask = nombstr\ndistinguished_name = req\n");
    pki.write("twin.key", pki.read("ca.key"));
    pki.openssl("req -x509 -config twin.cnf -subj /CN=CA -key twin.key -out twin.pem");
    pki.write("lists.crl", pki.crl("twin", [3], ""));
    let one = ConfiguredNode::start(&listener(&pki, "tls", true)).await;
    assert_eq!(accepted_clients(&one.node, &pki, "good stolen").await, "good");
}

#[tokio::test]
async fn bad_tls_file_blocks_no_revocation() {
    let pki = pki();
    let one = ConfiguredNode::start(&listener(&pki, "tls", true)).await;
    for (serial, file) in (10..).zip(["server.pem", "server.key", "trusted.pem"]) {
        pki.client("next", "ca", serial);
        let (good, next, content) = (client(&pki, &["good"], &TLS13), client(&pki, &["next"], &TLS13), pki.read(file));
        let stream = connect(&one.node, &next, "next").await.unwrap();
        pki.write(file, "");
        pki.write("lists.crl", pki.crl("ca", 10..=serial, ""));
        if file == "server.key" {
            one.node.sighup()
        } else {
            reload_tls(&one.node, file).await
        }
        expect_revoked(stream).await;
        assert!(connect(&one.node, &next, "next").await.is_err(), "{file}: it resumes its TLS session");
        connect(&one.node, &good, "good").await.unwrap();
        pki.write(file, content);
    }
    let renewed = Pki::new();
    pki.write("server.pem", renewed.read("server.pem"));
    pki.write("server.key", renewed.read("server.key"));
    pki.write("lists.crl", "");
    reload_tls(&one.node, "lists.crl").await;
    assert_eq!(accepted_clients(&one.node, &pki, "good next").await, "good");
}

#[tokio::test]
async fn service_identifies_a_client_by_its_certificate() {
    let (pki, (service, mut requests)) = (pki(), tests::http_service::Service::with_manual_responses().await);
    let login = format!(
        "[auth.http]\nurl = '{}'\ntimeout = '1m'\nbody = '[\"${{cert_common_name}}\",\"${{cert_subject}}\",\"${{listener}}\"]'\n",
        service.url()
    );
    let it = ConfiguredNode::start(&(login + &listener(&pki, "tls", false))).await;
    let answer = async {
        let request = requests.recv().await.unwrap();
        assert_eq!(request.body, r#"["good","CN=good","tls:a"]"#);
        request.respond_with_result("allow");
    };
    let good = client(&pki, &["good"], &TLS13);
    tokio::join!(connect(&it.node, &good, "c"), answer).0.unwrap();
}

#[tokio::test]
async fn revoked_certificate_has_no_will() {
    let pki = pki();
    let it = ConfiguredNode::start(&listener(&pki, "tls", true)).await;
    let (mut reader, mut streams) = (it.client("reader").await, Vec::new());
    reader.subscribe("wills", 0).await;
    for name in ["stolen", "good"] {
        let mut stream = handshake(&it.node, "tls:a", &client(&pki, &[name], &TLS13)).await.unwrap();
        let connect = Connect::v5(name).will(tests::packet::Will::new("wills", name));
        send_and_read_reply(&mut stream, &connect.encode()).await.unwrap();
        let delayed = super::PublishOut::new("$delayed/9999/a", b"", 1, 1).encode(super::Version::V5);
        send_and_read_reply(&mut stream, &delayed).await.unwrap();
        streams.push(stream);
    }
    pki.write("lists.crl", pki.crl("ca", [3], ""));
    it.node.ctl().run(&["tls", "reload"]).await.ok();
    assert_eq!(metric(&it.node, "packets.publish.auth_error").await, 2, "one will and one delayed message");
    assert_eq!(metric(&it.node, "listener.tls.revoked").await, 1);
    drop(streams);
    assert_eq!(reader.receive().await.text(), "good");
}

#[tokio::test]
async fn revocation_covers_stored_wills_and_delayed() {
    let pki = pki();
    let config = format!("persistence.backend = 'disk'\n{}", listener(&pki, "tls", true));
    let mut it = ConfiguredNode::start(&config).await;
    for name in ["stolen", "good"] {
        let mut stream = handshake(&it.node, "tls:a", &client(&pki, &[name], &TLS13)).await.unwrap();
        send_and_read_reply(&mut stream, &super::lost_permissions::with_delayed_will(name).encode()).await.unwrap();
        let delayed = super::PublishOut::new("$delayed/9999/a", b"", 1, 1).encode(super::Version::V5);
        send_and_read_reply(&mut stream, &delayed).await.unwrap();
    }
    it.write(&config.replace("listeners.tls.a", "listeners.tls.renamed"));
    it.node.restart().await;
    pki.write("lists.crl", pki.crl("ca", [3], ""));
    reload_tls(&it.node, "").await;
    let mut reader = it.client("reader").await;
    reader.subscribe("door", 0).await;
    for name in ["stolen", "good"] {
        it.node.ctl().run(&["sessions", "delete", name]).await.ok();
    }
    assert_eq!(reader.receive().await.text(), "good");
    assert_eq!(metric(&it.node, "packets.publish.auth_error").await, 2, "one will and one delayed message");
}

#[tokio::test]
async fn ca_that_is_removed_during_a_stop_covers_stored_wills_and_delayed() {
    tokio::join!(remove_ca_during_a_stop("listeners.tls.a"), remove_ca_during_a_stop("listeners.tls.renamed"));
}

async fn remove_ca_during_a_stop(later_listener: &str) {
    let pki = pki();
    // The removed CA has the name of the one that stays.
    pki.ca("ca+old", None, 1);
    pki.client("old", "ca+old", 2);
    pki.write("trusted.pem", bundle(&pki, &["ca", "ca+old"]));
    let config = format!("persistence.backend = 'disk'\n{}", listener(&pki, "tls", false));
    let mut it = ConfiguredNode::start(&config).await;
    for name in ["old", "good"] {
        let mut stream = handshake(&it.node, "tls:a", &client(&pki, &[name], &TLS13)).await.unwrap();
        send_and_read_reply(&mut stream, &super::lost_permissions::with_delayed_will(name).encode()).await.unwrap();
        let delayed = super::PublishOut::new("$delayed/2/later", name.as_bytes(), 1, 1).encode(super::Version::V5);
        send_and_read_reply(&mut stream, &delayed).await.unwrap();
    }
    let reader = Connect::v5("reader").persistent();
    let mut first = tests::raw::Raw::connect(it.node.mqtt(), &reader).await;
    first.subscribe("later", 1).await;
    first.subscribe("door", 1).await;
    it.node.kill9();
    pki.write("trusted.pem", pki.read("ca.pem"));
    it.write(&config.replace("listeners.tls.a", later_listener));
    it.node.restart().await;
    let mut reader = tests::raw::Raw::connect(it.node.mqtt(), &reader).await;
    assert_eq!(reader.receive().await.text(), "good");
    for name in ["old", "good"] {
        it.node.ctl().run(&["sessions", "delete", name]).await.ok();
    }
    assert_eq!(reader.receive().await.text(), "good");
    expect_metric(&it.node, "packets.publish.auth_error", 2).await;
}

#[tokio::test]
async fn crl_from_before_ca_restore_is_refused() {
    let pki = pki();
    pki.write("lists.crl", pki.numbered_crl("ca", &[], 9, 1));
    let one = ConfiguredNode::start(&listener(&pki, "tls", true)).await;
    for (list, error) in [(pki.numbered_crl("ca", &[3], 5, 2), ""), (pki.read("lists.crl"), "has an older list")] {
        pki.write("lists.crl", list);
        reload_tls(&one.node, error).await;
        assert_eq!(accepted_clients(&one.node, &pki, "good stolen").await, "good");
    }
}

#[tokio::test]
async fn list_of_a_dropped_intermediate_survives_restarts() {
    let pki = pki();
    pki.ca("plant", Some("ca"), 4);
    pki.client("revoked", "plant", 5);
    pki.client("valid", "plant", 6);
    let of_root = pki.read("lists.crl");
    pki.write("trusted.pem", pki.read("ca.pem") + &pki.read("plant.pem"));
    pki.write("lists.crl", pki.crl("plant", [5], "") + &of_root);
    let mut one = ConfiguredNode::start(&listener(&pki, "tls", true)).await;
    pki.write("trusted.pem", pki.read("ca.pem"));
    pki.write("lists.crl", of_root);
    for _ in 0..2 {
        one.node.restart().await;
        for name in ["revoked", "valid"] {
            assert_eq!(
                connect(&one.node, &client(&pki, &[name, "plant"], &TLS13), name).await.is_ok(),
                name == "valid"
            );
        }
    }
}

#[tokio::test]
async fn leftover_list_does_not_keep_its_ca_trusted() {
    let pki = pki();
    let one = ConfiguredNode::start(&listener(&pki, "tls", true)).await;
    pki.ca("next", None, 1);
    pki.client("new", "next", 2);
    pki.write("trusted.pem", pki.read("next.pem"));
    pki.write("lists.crl", pki.read("lists.crl") + &pki.crl("next", [], ""));
    reload_tls(&one.node, "not among the client CAs").await;
    assert_eq!(accepted_clients(&one.node, &pki, "good new").await, "new");
}

fn bundle(pki: &Pki, cas: &[&str]) -> String {
    cas.iter().map(|name| pki.read(&format!("{name}.pem"))).collect()
}

#[tokio::test]
async fn every_kind_of_reload_closes_the_clients_of_a_removed_ca() {
    let pki = pki();
    // The removed CA has the name of one that stays. `plant` leaves the file too, but its root stays.
    pki.ca("ca+old", None, 1);
    pki.ca("hall", Some("ca+old"), 2);
    pki.ca("plant", Some("ca"), 4);
    pki.client("old", "hall", 2);
    pki.client("pump", "plant", 2);
    let config = listener(&pki, "tls", false) + &listener(&pki, "wss", false);
    let one = ConfiguredNode::start(&config).await;
    let mut good = connect(&one.node, &client(&pki, &["good"], &TLS13), "good").await.unwrap();
    let mut pump = connect(&one.node, &client(&pki, &["pump", "plant"], &TLS13), "pump").await.unwrap();
    for (way, version) in [("tls", &TLS12), ("signal", &TLS13), ("conf", &TLS12), ("path", &TLS13)] {
        pki.write("trusted.pem", bundle(&pki, &["ca", "ca+old", "plant"]));
        reload_tls(&one.node, "").await;
        let old = client(&pki, &["old", "hall"], version);
        let full = connect(&one.node, &old, "full").await.unwrap();
        let resumed = connect(&one.node, &old, "resumed").await.unwrap();
        assert_eq!(resumed.get_ref().1.handshake_kind(), Some(HandshakeKind::Resumed));
        let web = connect_web_socket(&one.node, &old, "web").await;
        pki.write("trusted.pem", pki.read("ca.pem"));
        match way {
            "tls" => reload_tls(&one.node, "").await,
            "signal" => one.node.sighup(),
            "conf" => drop(one.reload(&config).await),
            _ => drop(one.reload(&config.replace("trusted.pem", "ca.pem")).await),
        }
        for stream in [full, resumed, web] {
            expect_revoked(stream).await;
        }
        assert!(connect(&one.node, &old, "again").await.is_err(), "{way}");
        expect_open(&mut good).await;
        expect_open(&mut pump).await;
    }
}

#[tokio::test]
async fn unusable_list_keeps_a_renewed_ca_and_no_replaced_one() {
    let pki = pki();
    pki.openssl("req -x509 -config ca.cnf -subj /CN=ca -key ca.key -out renewed.pem");
    pki.ca("next", None, 1);
    pki.client("new", "next", 2);
    let one = ConfiguredNode::start(&listener(&pki, "tls", true)).await;
    let mut good = connect(&one.node, &client(&pki, &["good"], &TLS13), "good").await.unwrap();
    pki.write("lists.crl", "");
    pki.write("trusted.pem", bundle(&pki, &["renewed", "next"]));
    reload_tls(&one.node, "lists.crl").await;
    expect_open(&mut good).await;
    pki.write("trusted.pem", pki.read("next.pem"));
    reload_tls(&one.node, "lists.crl").await;
    assert_eq!(accepted_clients(&one.node, &pki, "good new").await, "");
    expect_revoked(good).await;
    pki.write("lists.crl", pki.crl("next", [], ""));
    reload_tls(&one.node, "").await;
    assert_eq!(accepted_clients(&one.node, &pki, "good new").await, "new");
}
