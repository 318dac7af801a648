//! A client that guesses passwords is slowed down. It delays no other client, and learns nothing from the response
//! times.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually};

/// An address of this machine, and one in another network.
const LOCAL_ADDRESS: &str = "127.0.0.1:0";
const OTHER_NETWORK: &str = "127.0.9.1:0";

async fn connack_code(node: &Node, from: &str, name: &str, secret: &str) -> u8 {
    let (from, login): (SocketAddr, _) = (from.parse().unwrap(), Connect::v5(name).login(name, secret));
    Raw::try_connect_from(from, node.mqtt(), &login).await.1.code
}

#[tokio::test]
async fn throttling_spares_the_right_password() {
    let node = Node::start(NodeOptions::single("n1").set("auth.identities", "true")).await;
    let secret = node.ctl().run(&["users", "add", "pump"]).await.ok()["secret"].as_str().unwrap().to_owned();
    let wrong = secret.replace('.', "x");
    for name in ["nobody", "pump"] {
        let (begun, guess) = (Instant::now(), || connack_code(&node, LOCAL_ADDRESS, name, &wrong));
        // After the last guess, the client must wait for 4 s.
        let codes = tokio::join!(guess(), guess(), guess(), guess(), guess(), guess(), guess());
        assert_eq!(<[u8; 7]>::from(codes), [0x86; 7], "{name}");
        assert!(begun.elapsed() >= Duration::from_millis(250), "{name} was answered after {:?}", begun.elapsed());
        assert_eq!(guess().await, 0x9f, "{name}");
    }
    assert_eq!(connack_code(&node, LOCAL_ADDRESS, "pump", &secret).await, 0);
    assert_eq!(connack_code(&node, OTHER_NETWORK, "pump", &secret).await, 0);
}

/// The devices of a house share a user name, and one of them guesses passwords.
#[tokio::test]
async fn shared_name_is_not_locked_by_one_device() {
    let files = AuthFiles::new(&["home"], "allow all all #\n");
    for key in ["auth.identities", "auth.throttle_failures"] {
        let node =
            Node::start(if key == "auth.identities" { files.node().set(key, "true") } else { files.node() }).await;
        let login = async |client: &str, password: &str| {
            let connect = Connect::v5(client).login("home", password);
            Raw::try_connect(node.mqtt(), &connect).await.1.code
        };
        let mut code = 0x86;
        for turn in 0..20 {
            code = login("plug", &format!("guess {turn}")).await;
            assert_eq!(login(&format!("lamp-{turn}"), "home").await, 0, "{key}, after {turn} guesses");
            if code == 0x9f {
                break;
            }
            assert_eq!(code, 0x86);
        }
        assert_eq!(code, 0x9f, "{key}: it never pauses");
        for _ in 0..6 {
            login("heater", "old").await;
        }
        assert_eq!(login("heater", "home").await, 0, "{key}: a repeated password is one guess");
    }
}

#[tokio::test]
async fn flapping_client_is_banned() {
    let options = NodeOptions::single("n1").set("auth.identities", "true").set("auth.flapping_detect.enable", "true");
    let node = Node::start(options.set("auth.flapping_detect.max_count", "3")).await;
    let secret = node.ctl().run(&["users", "add", "pump"]).await.ok()["secret"].as_str().unwrap().to_owned();
    for _ in 0..4 {
        assert_eq!(connack_code(&node, LOCAL_ADDRESS, "pump", &secret).await, 0);
    }
    eventually(MAX_WAIT, "it is banned", async || match connack_code(&node, LOCAL_ADDRESS, "pump", &secret).await {
        0x8a => Ok(()),
        code => Err(format!("{code:#x}")),
    })
    .await;
    let bans = node.ctl().run(&["banned", "list"]).await.ok();
    assert_eq!((&bans[0]["kind"], &bans[0]["who"]), (&"client".into(), &"pump".into()), "{bans}");
    assert!(bans[0]["reason"].as_str().unwrap().contains("3 times"), "{bans}");
}
