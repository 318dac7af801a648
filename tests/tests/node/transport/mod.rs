//! Third-party clients over TLS and WebSocket, and changes of listeners by an operator, with both real programs.

mod memory;

use std::net::SocketAddr;
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};
use tests::mosquitto::{self, Subscriber};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Version};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};
use tests::{ctl::CtlOutput, paho};
use tokio::io::AsyncWriteExt;

fn write_certificate(directory: &Path) {
    let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(directory.join("server.pem"), made.cert.pem()).unwrap();
    std::fs::write(directory.join("server.key"), made.signing_key.serialize_pem()).unwrap();
}

async fn node(directory: &Path) -> Node {
    write_certificate(directory);
    let mut options = NodeOptions::single("n1").set("listeners.ws.default.bind", "127.0.0.1:0");
    for kind in ["tls", "wss"] {
        let key = |key: &str| format!("listeners.{kind}.default.{key}");
        let file = |name: &str| directory.join(name).display().to_string();
        options = options
            .set(&key("bind"), "127.0.0.1:0")
            .set(&key("certificate"), &file("server.pem"))
            .set(&key("key"), &file("server.key"));
    }
    let socket = directory.join("mqtt.sock").display().to_string();
    Node::start(options.set("listeners.unix.default.socket", &socket)).await
}

fn address(node: &Node, id: &str) -> SocketAddr {
    let listeners = &node.startup_info().listeners;
    listeners.iter().find(|(name, _)| name == id).unwrap_or_else(|| panic!("no {id} in {listeners:?}")).1
}

#[tokio::test]
async fn mosquittos_clients_work_over_tls_1_2_and_1_3() {
    let directory = tempfile::tempdir().unwrap();
    let node = node(directory.path()).await;
    let ca = directory.path().join("server.pem").display().to_string();
    let broker = address(&node, "tls:default");
    for version in ["tlsv1.2", "tlsv1.3"] {
        for protocol in ["mqttv311", "mqttv5"] {
            let secure = ["--cafile", &ca, "--tls-version", version, "-V", protocol, "-q", "2", "-t", "a/b"];
            let mut subscriber = Subscriber::start(broker, &secure).await;
            mosquitto::publish(broker, &[&secure[..], &["-m", "sealed"]].concat()).await;
            assert_eq!(subscriber.message().await, "sealed", "{version} {protocol}");
        }
    }
}

#[tokio::test]
async fn paho_works_over_websocket_plain_and_secure() {
    let directory = tempfile::tempdir().unwrap();
    let node = node(directory.path()).await;
    let ca = directory.path().join("server.pem").display().to_string();
    let (ws, wss) = (address(&node, "ws:default").to_string(), address(&node, "wss:default").to_string());
    paho::run("websocket.py", &[&ws, &wss, &ca]).await;
}

async fn listener_row(node: &Node, id: &str) -> serde_json::Value {
    let listeners = node.ctl().run(&["listeners"]).await.ok();
    listeners.as_array().unwrap().iter().find(|row| row["id"] == id).unwrap().clone()
}

fn assert_output(answer: &CtlOutput, code: i32, text: &str) {
    assert_eq!(answer.code, code, "{answer:?}");
    assert!(format!("{}{}", answer.stdout, answer.stderr).contains(text), "not `{text}`: {answer:?}");
}

#[tokio::test]
async fn brokerctl_controls_listeners() {
    let directory = tempfile::tempdir().unwrap();
    let node = node(directory.path()).await;
    let order = async |verb: &str, id: &str| node.ctl().table(&["listeners", verb, id]).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::new(Version::V5, "stays")).await;
    assert_output(&order("drain", "tcp:default").await, 0, "Drained tcp:default listener successfully.");
    let drained = listener_row(&node, "tcp:default").await;
    assert_eq!((&drained["state"], &drained["running"]), (&"drained".into(), &false.into()));
    assert_eq!(drained["current_conn"], 1);
    client.ping().await;
    assert_output(&order("start", "tcp:default").await, 0, "Started tcp:default listener successfully.");
    assert_output(&order("start", "tcp:default").await, 1, "Failed to start tcp:default listener: already_started");
    assert_output(&order("stop", "tcp:default").await, 0, "Stop tcp:default listener successfully.");
    assert_eq!(client.expect_close().await, Some(0x8b));
    assert_eq!(listener_row(&node, "tcp:default").await["state"], "stopped");
    assert_output(&order("restart", "ssl:default").await, 0, "Restarted tls:default listener successfully.");
    assert_output(&order("restart", "tcp:default").await, 0, "Restarted tcp:default listener successfully.");
    Raw::connect(node.mqtt(), &Connect::new(Version::V311, "back")).await;
    assert_output(&order("stop", "tcp:nowhere").await, 4, "Invalid listener: tcp:nowhere");
}

#[tokio::test]
async fn certificate_reload_is_all_or_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let node = node(directory.path()).await;
    let ca = directory.path().join("server.pem").display().to_string();
    let broker = address(&node, "tls:default");
    let mut stays = Subscriber::start(broker, &["--cafile", &ca, "-t", "#", "-i", "stays"]).await;
    write_certificate(directory.path());
    let reloaded = node.ctl().run(&["tls", "reload"]).await.ok();
    assert_eq!(reloaded.as_array().map(Vec::len), Some(2), "{reloaded}");
    mosquitto::publish(broker, &["--cafile", &ca, "-t", "new", "-m", "1"]).await;
    std::fs::write(directory.path().join("server.key"), "no key").unwrap();
    assert_output(
        &node.ctl().run(&["tls", "reload"]).await,
        1,
        "n1 keeps the old contents of a file: `listeners.tls.default.key`",
    );
    mosquitto::publish(broker, &["--cafile", &ca, "-t", "kept", "-m", "2"]).await;
    write_certificate(directory.path());
    kill_process(Pid::from_raw(i32::try_from(node.pid()).unwrap()).unwrap(), Signal::HUP).unwrap();
    eventually(MAX_WAIT, "the log tells of the reload", async || {
        if node.log().contains("reloaded certificates") { Ok(()) } else { Err(node.log()) }
    })
    .await;
    mosquitto::publish(broker, &["--cafile", &ca, "-t", "hangup", "-m", "3"]).await;
    for expected in ["1", "2", "3"] {
        assert_eq!(stays.message().await, expected);
    }
}

#[tokio::test]
async fn expired_certificate_raises_alarm() {
    let directory = tempfile::tempdir().unwrap();
    let node = node(directory.path()).await;
    let alarms = async || node.ctl().run(&["alarms", "list"]).await.ok().to_string();
    assert!(!alarms().await.contains("certificate"));
    let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    std::fs::write(directory.path().join("server.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(directory.path().join("server.key"), key.serialize_pem()).unwrap();
    node.ctl().run(&["tls", "reload"]).await.ok();
    eventually(MAX_WAIT, "the alarm names the file", async || {
        let listed = alarms().await;
        let is_named = listed.contains("server.pem") && listed.contains("clients refuse it. Put a new one");
        if is_named { Ok(()) } else { Err(listed) }
    })
    .await;
    write_certificate(directory.path());
    node.ctl().run(&["tls", "reload"]).await.ok();
    eventually(MAX_WAIT, "it is over", async || match alarms().await {
        listed if listed.contains("server.pem") => Err(listed),
        _ => Ok(()),
    })
    .await;
}

#[tokio::test]
async fn clients_list_shows_the_address_behind_the_load_balancer() {
    let key = |key: &str| format!("listeners.tcp.default.{key}");
    let options = NodeOptions::single("n1").set(&key("proxy_protocol"), "true").set(&key("allow_anonymous"), "true");
    let node = Node::start(options).await;
    let mut stream = tokio::net::TcpStream::connect(node.mqtt()).await.unwrap();
    let header = b"PROXY TCP4 192.0.2.7 127.0.0.1 49153 1883\r\n";
    stream.write_all(&[&header[..], &Connect::new(Version::V311, "far").encode()].concat()).await.unwrap();
    let peer = eventually(MAX_WAIT, "the client is listed", async || {
        let listed = node.ctl().run(&["clients", "list"]).await.json;
        listed[0]["peername"].as_str().map(ToOwned::to_owned).ok_or_else(|| listed.to_string())
    })
    .await;
    assert_eq!(peer, "192.0.2.7:49153");
    drop(stream);
    let mut own = tokio::net::TcpStream::connect(node.mqtt()).await.unwrap();
    let near = own.local_addr().unwrap().to_string();
    let header = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"; // LOCAL
    own.write_all(&[&header[..], &Connect::new(Version::V311, "near").encode()].concat()).await.unwrap();
    eventually(MAX_WAIT, "the load balancer itself is listed as who it is", async || {
        let listed = node.ctl().run(&["clients", "list"]).await.json.to_string();
        if listed.contains(&near) { Ok(()) } else { Err(listed) }
    })
    .await;
    assert_eq!(listener_row(&node, "tcp:default").await["proxy_protocol"], true);
}

/// A client whose resolver returns `::1` first may try only that address.
#[tokio::test]
async fn localhost_is_both_loopback_addresses() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        return println!("SKIPPED: the machine has no IPv6");
    }
    let options = NodeOptions::single("n1").set("listeners.tcp.local.bind", "localhost:0");
    let options = options.set("health.listen", "localhost:0").set("http.listen", "localhost:0");
    let node = Node::start(options).await;
    for first in [node.listener("tcp:local"), node.health(), node.http()] {
        assert!(first.is_ipv4(), "{first}");
        for address in [first, SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, first.port()))] {
            assert!(tokio::net::TcpStream::connect(address).await.is_ok(), "{address}");
        }
    }
    let second = SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, node.listener("tcp:local").port()));
    assert_eq!(Raw::try_connect(second, &Connect::v5("c")).await.1.code, 0);
    let listeners = node.ctl().run(&["listeners"]).await.ok();
    let shown = format!("localhost:{}", node.listener("tcp:local").port());
    assert!(listeners.as_array().unwrap().iter().any(|row| row["listen_on"] == *shown), "{listeners}");
}
