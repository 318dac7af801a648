//! Bans on one node, until they end.

use std::net::SocketAddr;

use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::{MAX_WAIT, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Another address of this machine.
const OTHER_ADDRESS: &str = "127.0.0.2:0";

async fn connack_code_from(node: &Node, from: &str, connect: &Connect) -> u8 {
    let from: SocketAddr = from.parse().unwrap();
    Raw::try_connect_from(from, node.mqtt(), connect).await.1.code
}

#[tokio::test]
async fn network_ban_expires() {
    let options = NodeOptions::single("n1").set("auth.identities", "true");
    let mut node = Node::start(options.set("listeners.tcp.default.allow_anonymous", "true")).await;
    let refused = node.ctl().run(&["banned", "add", "ip", "127.0.0.0/8"]).await;
    assert!(refused.code == 1 && refused.stderr.contains("--yes"), "{}: {}", refused.code, refused.stderr);
    node.ctl().run(&["banned", "add", "ip", "127.0.0.2/31", "--reason", "scan"]).await.ok();
    let old = Connect::v311("old");
    assert_eq!(connack_code_from(&node, OTHER_ADDRESS, &Connect::v5("a")).await, 0x8a);
    assert_eq!(connack_code_from(&node, OTHER_ADDRESS, &old).await, 5);
    assert_eq!(connack_code_from(&node, "127.0.0.1:0", &old).await, 0);

    node.terminate().await;
    node.restart().await;
    assert_eq!(connack_code_from(&node, OTHER_ADDRESS, &old).await, 5, "a ban outlives the process");
    node.ctl().run(&["banned", "add", "ip", "127.0.0.2/31", "--for", "1s"]).await.ok();
    eventually(MAX_WAIT, "the ban ends", async || match connack_code_from(&node, OTHER_ADDRESS, &old).await {
        0 => Ok(()),
        code => Err(format!("{code}")),
    })
    .await;
    assert_eq!(node.ctl().run(&["banned", "list"]).await.ok().as_array().map(Vec::len), Some(0));
}

#[tokio::test]
async fn ban_works_behind_a_load_balancer() {
    let (directory, made) = (tempfile::tempdir().unwrap(), rcgen::generate_simple_self_signed(vec![]).unwrap());
    let file = |name: &str| directory.path().join(name).display().to_string();
    std::fs::write(file("server.pem"), made.cert.pem()).unwrap();
    std::fs::write(file("server.key"), made.signing_key.serialize_pem()).unwrap();
    let mut options = NodeOptions::single("n1").set("auth.identities", "true");
    for kind in ["tcp", "tls"] {
        options = options.set(&format!("listeners.{kind}.default.proxy_protocol"), "true");
    }
    let options = options.set("listeners.tls.default.bind", "127.0.0.1:0");
    let options = options.set("listeners.tls.default.certificate", &file("server.pem"));
    let node = Node::start(options.set("listeners.tls.default.key", &file("server.key"))).await;
    node.ctl().run(&["banned", "add", "ip", "203.0.113.0/24"]).await.ok();
    let header = b"PROXY TCP4 203.0.113.9 127.0.0.1 49153 1883\r\n";

    let mut plain = Raw::open(node.mqtt(), Version::V5).await;
    plain.send(&[&header[..], &Connect::v5("a").encode()].concat()).await;
    let Packet::Connack(connack) = plain.expect().await else { panic!("not a CONNACK") };
    assert_eq!(connack.code, 0x8a);

    let mut sealed = tokio::net::TcpStream::connect(node.listener("tls:default")).await.unwrap();
    sealed.write_all(header).await.unwrap();
    assert_eq!(sealed.read(&mut [0; 64]).await.unwrap(), 0, "it is closed, and has said nothing");
    let metrics = node.ctl().run(&["broker", "metrics"]).await.ok();
    assert!(metrics.to_string().contains("\"client.banned\":2"), "{metrics}");
}

#[tokio::test]
async fn tenant_ban_spares_other_tenants() {
    let mut options = NodeOptions::single("n1").set("auth.identities", "true");
    options = options.set("listeners.tcp.default.allow_anonymous", "true");
    for (name, value) in [("bind", "127.0.0.1:0"), ("allow_anonymous", "true"), ("tenant", "acme")] {
        options = options.set(&format!("listeners.tcp.acme.{name}"), value);
    }
    let node = Node::start(options).await;
    let ctl = async |words: &str| node.ctl().run(&words.split(' ').collect::<Vec<_>>()).await;
    let secret = async |words: &str| ctl(words).await.ok()["secret"].as_str().unwrap().to_owned();
    let (of_all, of_acme) = (secret("users add ann").await, secret("users add ann --tenant acme").await);
    let acme = node.listener("tcp:acme");
    let mut theirs = Raw::connect(acme, &Connect::v5("a").login("ann", &of_acme)).await;
    let mut nameless = Raw::connect(acme, &Connect::v5("pump")).await;
    let mut ours = Raw::connect(node.mqtt(), &Connect::v5("b").login("ann", &of_all)).await;
    for (words, client) in [("user ann", &mut theirs), ("client pump", &mut nameless)] {
        let banned = ctl(&format!("banned add {words} --tenant acme")).await.ok();
        assert_eq!(banned["nodes"][0]["closed"], 1, "{words}: {banned}");
        assert_eq!(client.expect_close().await, Some(0x87), "{words}");
    }
    ours.ping().await;
    let code = async |address, connect: &Connect| Raw::try_connect(address, connect).await.1.code;
    let ann = |secret: &str| Connect::v5("c").login("ann", secret);
    assert_eq!((code(acme, &ann(&of_acme)).await, code(node.mqtt(), &ann(&of_all)).await), (0x8a, 0));
    assert_eq!((code(acme, &Connect::v5("pump")).await, code(node.mqtt(), &Connect::v5("pump")).await), (0x8a, 0));
    let bans = ctl("banned list --sort kind").await.ok();
    assert_eq!((&bans[1]["who"], &bans[1]["tenant"]), (&"ann".into(), &"acme".into()), "{bans}");

    assert_eq!(ctl("banned delete user ann").await.code, 4, "nobody is banned for all");
    ctl("banned delete user ann --tenant acme").await.ok();
    assert_eq!(code(acme, &ann(&of_acme)).await, 0);
    let address = ctl("banned add ip 203.0.113.7 --tenant acme").await;
    assert!(address.code == 1 && address.stderr.contains("omit the tenant"), "{}", address.stderr);
}
