//! SCRAM-SHA-256, where clients never send their password. Other rules apply to them as to all clients.

use std::io::Write;
use std::process::{Command, Stdio};

use tests::binaries;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Version, auth, auth_properties};
use tests::raw::Raw;
use tests::read::Packet;
use tests::scram;

const METHOD: &str = "SCRAM-SHA-256";
const CONTINUE: u8 = 0x18;
const REAUTHENTICATE: u8 = 0x19;

fn run_users_command(node: &Node, words: &str, password: &str) {
    let mut command = Command::new(binaries::brokerctl());
    command.args(["--endpoint", &format!("unix:{}", node.admin_socket().display()), "users"]);
    command.args(words.split(' ')).args(["--scram", "--stdin"]).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(password.as_bytes()).unwrap();
    assert!(child.wait().unwrap().success(), "{words}");
}

/// Sends CONNECT. Returns the node's challenge, or the code of its refusal.
async fn get_challenge(client: &mut Raw, client_id: &str, name: &str) -> Result<String, u8> {
    let connect = Connect::v5(client_id).property(auth_properties(METHOD, scram::client_first(name).as_bytes()));
    client.send(&connect.encode()).await;
    match client.expect().await {
        Packet::Auth(CONTINUE, properties) => Ok(properties.text(0x16).unwrap().to_owned()),
        Packet::Connack(connack) => Err(connack.code),
        other => panic!("{other:?}"),
    }
}

async fn login(node: &Node, client_id: &str, name: &str, password: &str) -> Result<Raw, u8> {
    let mut client = Raw::open(node.mqtt(), Version::V5).await;
    let question = get_challenge(&mut client, client_id, name).await?;
    let (answer, expected) = scram::client_final(name, password, &question);
    client.send(&auth(CONTINUE, METHOD, answer.as_bytes())).await;
    let Packet::Connack(connack) = client.expect().await else { panic!("not a CONNACK") };
    if connack.code != 0 {
        return Err(connack.code);
    }
    assert_eq!(connack.properties.text(0x16), Some(&*expected), "the node has not shown that it knows the password");
    Ok(client)
}

async fn connack_code(node: &Node, client_id: &str, name: &str, password: &str) -> u8 {
    login(node, client_id, name, password).await.err().unwrap_or_default()
}

async fn ctl(node: &Node, words: &str) -> serde_json::Value {
    node.ctl().run(&words.split(' ').collect::<Vec<_>>()).await.ok()
}

fn options() -> NodeOptions {
    NodeOptions::single("n1").set("auth.identities", "true")
}

#[tokio::test]
async fn scram_user_stays_until_revoked() {
    let node = Node::start(options()).await;
    run_users_command(&node, "add ann,=b --client-id c --client-id d", "pencil");
    let mut client = login(&node, "c", "ann,=b", "pencil").await.unwrap();
    client.ping().await;
    assert_eq!(connack_code(&node, "d", "ann,=b", "pencils").await, 0x86);
    assert_eq!(connack_code(&node, "another", "ann,=b", "pencil").await, 0x87, "a client id that is not its own");
    let plain = Connect::v5("d").login("ann,=b", "pencil");
    assert_eq!(Raw::try_connect(node.mqtt(), &plain).await.1.code, 0x86, "it is for SCRAM alone");

    let shown = ctl(&node, "users show ann,=b").await;
    assert_eq!(
        (&shown["credentials"][0]["kind"], shown["credentials"][0]["first_used"].is_u64()),
        (&"scram".into(), true)
    );
    ctl(&node, "users disable ann,=b").await;
    assert_eq!(client.expect_close().await, Some(0x87));
    assert_eq!(connack_code(&node, "d", "ann,=b", "pencil").await, 0x86);
    ctl(&node, "users enable ann,=b").await;
    ctl(&node, "banned add user ann,=b").await;
    assert_eq!(connack_code(&node, "d", "ann,=b", "pencil").await, 0x8a);
    ctl(&node, "banned delete user ann,=b").await;
    let mut client = login(&node, "d", "ann,=b", "pencil").await.unwrap();
    ctl(&node, "users revoke ann,=b --all").await;
    assert_eq!(client.expect_close().await, Some(0x87));
    assert_eq!(connack_code(&node, "d", "ann,=b", "pencil").await, 0x86);
}

#[tokio::test]
async fn scram_salt_hides_unknown_users() {
    let node = Node::start(options()).await;
    let asked = async |name: &str| {
        let question = get_challenge(&mut Raw::open(node.mqtt(), Version::V5).await, "c", name).await.unwrap();
        question.split_once(",s=").unwrap().1.to_owned()
    };
    let before = asked("ann").await;
    assert_ne!(before, asked("bob").await);
    run_users_command(&node, "add ann", "pencil");
    assert_eq!(asked("ann").await, before);
    ctl(&node, "users delete ann").await;
    assert_eq!(asked("ann").await, before);
    for _ in 0..5 {
        assert_eq!(connack_code(&node, "c", "bob", "pencil").await, 0x86);
    }
    assert_eq!(connack_code(&node, "c", "bob", "pencil").await, 0x9f);
}

#[tokio::test]
async fn scram_accepts_both_passwords_during_rotation() {
    let node = Node::start(options()).await;
    run_users_command(&node, "add ann", "old");
    let old = ctl(&node, "users show ann").await["credentials"][0]["id"].as_str().unwrap().to_owned();
    let mut client = login(&node, "c", "ann", "old").await.unwrap();
    let mut other = login(&node, "d", "ann", "old").await.unwrap();
    run_users_command(&node, "rotate ann --keep-old 1h", "new");
    assert_eq!((connack_code(&node, "e", "ann", "old").await, connack_code(&node, "e", "ann", "new").await), (0, 0));

    client.send(&auth(REAUTHENTICATE, METHOD, scram::client_first("ann").as_bytes())).await;
    let Packet::Auth(CONTINUE, properties) = client.expect().await else { panic!("no question") };
    let (answer, expected) = scram::client_final("ann", "new", properties.text(0x16).unwrap());
    client.send(&auth(CONTINUE, METHOD, answer.as_bytes())).await;
    let Packet::Auth(0, properties) = client.expect().await else { panic!("it is not taken") };
    assert_eq!(properties.text(0x16), Some(&*expected));

    ctl(&node, &format!("users revoke ann {old}")).await;
    assert_eq!(other.expect_close().await, Some(0x87));
    client.ping().await;
    client.send(&auth(REAUTHENTICATE, METHOD, b"p=tls-exporter,,n=ann,r=x")).await;
    assert_eq!(client.expect_close().await, Some(0x87), "to bind the channel is not offered");
}

#[tokio::test]
async fn scram_respects_tenant_and_sources() {
    let options = options().set("listeners.tcp.default.tenant", "acme").set("listeners.tcp.other.bind", "127.0.0.1:0");
    let tokens = tests::tokens::Tokens::default();
    let node =
        Node::start(tokens.configure(options).set("listeners.tcp.other.sources", "jwt").set("auth.jwt.tenant", "org"))
            .await;
    run_users_command(&node, "add ann", "of nobody");
    run_users_command(&node, "add ann --tenant acme", "of acme");
    assert_eq!(connack_code(&node, "c", "ann", "of nobody").await, 0x86);
    assert_eq!(connack_code(&node, "c", "ann", "of acme").await, 0);
    ctl(&node, "banned add user ann --tenant acme").await;
    assert_eq!(connack_code(&node, "c", "ann", "of acme").await, 0x8a);
    let connect = Connect::v5("c").property(auth_properties(METHOD, scram::client_first("ann").as_bytes()));
    assert_eq!(Raw::try_connect(node.listener("tcp:other"), &connect).await.1.code, 0x8c);
}
