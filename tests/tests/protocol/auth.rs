//! Enhanced authentication over a real socket (MQTT 5.0 section 4.12), with a mechanism that only these tests have.
//! `connect` tests the response of a broker without a mechanism.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use brokerd_access::auth::{Conversation, Mechanism, Principal, Step};
use brokerd_node::broker::StartOptions;
use tests::in_process::InProcessNode;
use tests::packet::{self, Connect, DISCONNECT, PublishOut, Version, auth};
use tests::raw::Raw;
use tests::read::{Connack, Packet};

const CONTINUE: u8 = 0x18;
const REAUTHENTICATE: u8 = 0x19;
const METHOD: &str = "MIRROR";

/// The client sends its name, is asked for the name in reverse, and is welcomed. Names that begin with `!` are
/// commands.
struct ReverseNameMechanism;

struct ReverseNameExchange {
    name: Option<String>,
}

impl Mechanism for ReverseNameMechanism {
    fn method(&self) -> &str {
        METHOD
    }

    fn begin(&self) -> Box<dyn Conversation> {
        Box::new(ReverseNameExchange { name: None })
    }
}

impl Conversation for ReverseNameExchange {
    fn step<'a>(&'a mut self, data: Option<&'a [u8]>) -> Pin<Box<dyn Future<Output = Step> + Send + 'a>> {
        Box::pin(async move {
            let said = String::from_utf8_lossy(data.unwrap_or_default()).into_owned();
            let Some(name) = &self.name else {
                self.name = Some(said);
                return Step::Continue(Box::from(*b"mirror"));
            };
            match name.as_str() {
                "!stall" => std::future::pending().await,
                "!endless" => Step::Continue(Box::from(*b"more")),
                name if said == reversed(name) => Step::Success {
                    principal: Principal::User(name.into()),
                    data: Some(format!("welcome {name}").into_bytes().into()),
                },
                _ => Step::Failure,
            }
        })
    }
}

fn reversed(name: &str) -> String {
    name.chars().rev().collect()
}

async fn node() -> InProcessNode {
    InProcessNode::start(&[], options_with_mechanism()).await
}

fn options_with_mechanism() -> StartOptions {
    StartOptions { mechanisms: vec![Arc::new(ReverseNameMechanism)], ..StartOptions::default() }
}

fn connect(client_id: &str, name: &str) -> Connect {
    Connect::v5(client_id).property(packet::auth_properties(METHOD, name.as_bytes()))
}

async fn start_auth(node: &InProcessNode, connect: &Connect) -> Raw {
    let mut client = Raw::open(node.mqtt, Version::V5).await;
    client.send(&connect.encode()).await;
    expect_auth(&mut client, CONTINUE, "mirror").await;
    client
}

#[track_caller]
fn expect_auth<'a>(client: &'a mut Raw, code: u8, data: &'a str) -> impl Future<Output = ()> + 'a {
    let next = client.expect();
    async move {
        let Packet::Auth(found, properties) = next.await else { panic!("not an AUTH") };
        assert_eq!((found, properties.text(0x15), properties.text(0x16)), (code, Some(METHOD), Some(data)));
    }
}

async fn expect_connack(client: &mut Raw) -> Connack {
    match client.expect().await {
        Packet::Connack(connack) => connack,
        other => panic!("a CONNACK was expected, this came: {other:?}"),
    }
}

async fn authenticate(node: &InProcessNode, client_id: &str, name: &str) -> Raw {
    let mut client = start_auth(node, &connect(client_id, name)).await;
    client.send(&auth(CONTINUE, METHOD, reversed(name).as_bytes())).await;
    assert_eq!(expect_connack(&mut client).await.code, 0);
    client
}

#[tokio::test]
async fn correct_auth_exchange_is_accepted() {
    let node = node().await;
    let mut client = start_auth(&node, &connect("c", "anna")).await;
    client.send(&auth(CONTINUE, METHOD, b"anna")).await;
    let connack = expect_connack(&mut client).await;
    assert_eq!((connack.code, connack.properties.text(0x15)), (0, Some(METHOD)));
    assert_eq!(connack.properties.text(0x16), Some("welcome anna"));
    client.subscribe("t", 1).await;
    client.publish("t", b"x", 1).await;
    assert_eq!(client.receive().await.text(), "x");
    client.disconnect().await;
}

#[tokio::test]
async fn wrong_auth_exchange_is_refused() {
    let node = node().await;
    let mut client = start_auth(&node, &connect("c", "bob")).await;
    client.send(&auth(CONTINUE, METHOD, b"bob?")).await;
    assert_eq!(client.expect_close().await, Some(0x87));
    assert_eq!(client.reason_string.as_deref(), Some("not authorized"));
    let other = Connect::v5("c").property(packet::auth_properties("mirror", b"bob"));
    let (mut client, connack) = Raw::try_connect(node.mqtt, &other).await;
    assert_eq!((connack.code, connack.properties.get(0x15)), (0x8c, None), "methods are compared as they are");
    assert_eq!(client.expect_close().await, None);
}

#[tokio::test]
async fn auth_exchange_accepts_only_auth() {
    let node = node().await;
    let publish = PublishOut::new("secret", b"x", 0, 0).encode(Version::V5);
    let cases: [(&str, Vec<u8>); 7] = [
        ("another method", auth(CONTINUE, "OTHER", b"anna")),
        ("no method", vec![0xf0, 2, CONTINUE, 0]),
        ("a re-authentication", auth(REAUTHENTICATE, METHOD, b"anna")),
        ("success, which is the server's to say", auth(0, METHOD, b"anna")),
        ("a PUBLISH", publish),
        ("a PINGREQ", vec![0xc0, 0]),
        ("a second CONNECT", connect("c", "anna").encode()),
    ];
    let mut witness = authenticate(&node, "witness", "wit").await;
    witness.subscribe("#", 0).await;
    for (what, bytes) in cases {
        let mut client = start_auth(&node, &connect("c", "anna")).await;
        client.send(&bytes).await;
        assert_eq!(client.expect_close().await, Some(0x82), "{what}");
    }
    let mut client = start_auth(&node, &connect("c", "anna")).await;
    client.send(&[0xf0, 2, 0x55, 0]).await;
    assert_eq!(client.expect_close().await, Some(0x81), "a reason code that AUTH does not have");
    witness.expect_silence().await;
}

#[tokio::test]
async fn disconnect_ends_auth_silently() {
    let node = node().await;
    let mut client = start_auth(&node, &connect("c", "anna")).await;
    client.send(DISCONNECT).await;
    assert_eq!(client.expect_close().await, None);
}

#[tokio::test]
async fn packets_after_auth_wait_for_connack() {
    let node = node().await;
    let mut client = start_auth(&node, &connect("c", "anna")).await;
    let mut bytes = auth(CONTINUE, METHOD, b"anna");
    bytes.extend(packet::subscribe(Version::V5, 7, &[("t", 0)]));
    bytes.extend(PublishOut::new("t", b"early", 0, 0).encode(Version::V5));
    client.send(&bytes).await;
    assert_eq!(expect_connack(&mut client).await.code, 0);
    assert_eq!(client.expect().await, Packet::Suback(7, vec![0]));
    assert_eq!(client.expect_publish().await.text(), "early");
}

#[tokio::test]
async fn connect_timeout_covers_auth_exchange() {
    let node = InProcessNode::start(&["mqtt.connect_timeout=300ms"], options_with_mechanism()).await;
    let begin = Instant::now();
    let mut silent = start_auth(&node, &connect("c", "anna")).await;
    assert_eq!(silent.expect_close().await, Some(0x87), "the client says no more");
    let mut waiting = start_auth(&node, &connect("c", "!stall")).await;
    waiting.send(&auth(CONTINUE, METHOD, b"?")).await;
    assert_eq!(waiting.expect_close().await, Some(0x89), "the mechanism does not answer");
    let mut client = authenticate(&node, "c", "anna").await;
    client.send(&auth(REAUTHENTICATE, METHOD, b"anna")).await;
    expect_auth(&mut client, CONTINUE, "mirror").await;
    assert_eq!(client.expect_close().await, Some(0x87), "nor does it when it authenticates again");
    assert!(begin.elapsed() >= Duration::from_millis(900), "each had its 300 ms");
}

#[tokio::test]
async fn auth_ends_after_sixteen_rounds() {
    let node = node().await;
    let mut client = start_auth(&node, &connect("c", "!endless")).await;
    let mut rounds = 1;
    loop {
        client.send(&auth(CONTINUE, METHOD, b"?")).await;
        match client.expect().await {
            Packet::Auth(CONTINUE, _) => rounds += 1,
            Packet::Connack(connack) => break assert_eq!((rounds, connack.code), (16, 0x87)),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(client.expect_close().await, None);
}

#[tokio::test]
async fn messages_flow_during_reauthentication() {
    let node = node().await;
    let mut client = authenticate(&node, "c", "anna").await;
    client.subscribe("t", 1).await;
    for _ in 0..2 {
        client.send(&auth(REAUTHENTICATE, METHOD, b"anna")).await;
        expect_auth(&mut client, CONTINUE, "mirror").await;
        client.publish("t", b"meanwhile", 1).await;
        assert_eq!(client.receive().await.text(), "meanwhile");
        client.send(&auth(CONTINUE, METHOD, b"anna")).await;
        expect_auth(&mut client, 0, "welcome anna").await;
    }
    client.expect_silence().await;
}

#[tokio::test]
async fn failed_reauthentication_disconnects() {
    let node = node().await;
    for (again, answer) in [("anna", "wrong"), ("otto", "otto")] {
        let mut client = authenticate(&node, "c", "anna").await;
        client.send(&auth(REAUTHENTICATE, METHOD, again.as_bytes())).await;
        expect_auth(&mut client, CONTINUE, "mirror").await;
        client.send(&auth(CONTINUE, METHOD, answer.as_bytes())).await;
        assert_eq!(client.expect_close().await, Some(0x87), "{again}");
        assert_eq!(client.reason_string.as_deref(), Some("not authorized"));
    }
}

#[tokio::test]
async fn unexpected_auth_is_a_protocol_error() {
    let node = node().await;
    for (what, packet) in [
        ("nothing to continue", auth(CONTINUE, METHOD, b"x")),
        ("another method", auth(REAUTHENTICATE, "OTHER", b"anna")),
        ("no method", vec![0xf0, 2, REAUTHENTICATE, 0]),
        ("no body", vec![0xf0, 0]),
        ("twice", [auth(REAUTHENTICATE, METHOD, b"anna"), auth(REAUTHENTICATE, METHOD, b"anna")].concat()),
    ] {
        let mut client = authenticate(&node, "c", "anna").await;
        client.send(&packet).await;
        let mut reason = None;
        while let Some(packet) = client.next_packet().await {
            if let Packet::Disconnect(code) = packet {
                reason = Some(code);
            }
        }
        assert_eq!(reason, Some(0x82), "{what}");
    }
    let mut plain = Raw::connect(node.mqtt, &Connect::v5("plain")).await;
    plain.send(&auth(REAUTHENTICATE, METHOD, b"anna")).await;
    assert_eq!(plain.expect_close().await, Some(0x82), "CONNECT named no method");
    let mut old = Raw::connect(node.mqtt, &Connect::v311("old")).await;
    old.send(&auth(REAUTHENTICATE, METHOD, b"anna")).await;
    assert_eq!(old.expect_close().await, None, "3.x has no AUTH, and no word for that");
}

#[tokio::test]
async fn other_user_cannot_take_the_session() {
    let node = node().await;
    let mut client = start_auth(&node, &connect("c", "anna").persistent()).await;
    client.send(&auth(CONTINUE, METHOD, b"anna")).await;
    assert_eq!(expect_connack(&mut client).await.code, 0);
    let mut other = start_auth(&node, &connect("c", "otto").persistent()).await;
    other.send(&auth(CONTINUE, METHOD, b"otto")).await;
    assert_eq!(other.expect_close().await, Some(0x87));
    client.expect_silence().await;
}

#[tokio::test]
async fn oversized_auth_response_is_not_sent() {
    let node = node().await;
    let small = |size| connect("c", "anna").property(packet::property_u32(0x27, size));
    let mut client = Raw::open(node.mqtt, Version::V5).await;
    client.send(&small(20).encode()).await; // the CONNACK does not fit either, so the client cannot be served
    assert_eq!(client.next_packet().await, None);
    // The CONNACK has 25 bytes, or 40 with the final message of the mechanism.
    let mut client = start_auth(&node, &small(39)).await;
    client.send(&auth(CONTINUE, METHOD, b"anna")).await;
    assert_eq!(client.next_packet().await, None);
}
