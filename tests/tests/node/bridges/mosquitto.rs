//! With mosquitto as the remote broker.

use tests::http::get;
use tests::mosquitto::{Server, Subscriber, publish};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually};

use super::{bridged, wait_for_row};

#[tokio::test]
async fn killed_node_and_broker_lose_nothing() {
    let mut cloud = Server::start("").await;
    let options = bridged(cloud.address(), r#"'sensors/# out 1 "" plant7/'"#);
    let options = options.set("persistence.backend", "disk").set("health.listen", "127.0.0.1:0");
    let mut node = Node::start(options).await;
    wait_for_row(&node, "state", "up").await;
    let mut there = Subscriber::start(cloud.address(), &["-t", "plant7/#", "-q", "1", "-v"]).await;
    publish(node.mqtt(), &["-t", "sensors/a", "-q", "1", "-m", "first"]).await;
    assert_eq!(there.message().await, "plant7/sensors/a first");

    cloud.kill().await;
    wait_for_row(&node, "state", "down").await;
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    for number in 0..3000 {
        device.publish("sensors/a", number.to_string().as_bytes(), 1).await;
    }
    wait_for_row(&node, "waiting", 3000).await;
    eventually(MAX_WAIT, "an alarm tells that the bridge is down", async || {
        let alarms = node.ctl().run(&["alarms"]).await.ok().to_string();
        if alarms.contains("bridge_down") { Ok(()) } else { Err(alarms) }
    })
    .await;
    node.kill9();
    node.restart().await;
    wait_for_row(&node, "waiting", 3000).await;

    cloud.start_again().await;
    wait_for_row(&node, "sent", 3000).await;
    wait_for_row(&node, "waiting", 0).await;
    let (_, page) = get(node.health(), "/metrics").await.unwrap();
    assert!(page.contains("brokerd_bridge_up{name=\"cloud\"} 1\n"), "{page}");
    assert!(page.contains("brokerd_bridge_sent_total{name=\"cloud\"} 3000\n"), "{page}");
}

/// In both MQTT versions, no broker gets its own message back.
async fn check_both_directions(protocol: &str) {
    let cloud = Server::start("").await;
    let options = bridged(cloud.address(), "'a/# both'").set("bridges.cloud.protocol", &format!("'{protocol}'"));
    let node = Node::start(options).await;
    wait_for_row(&node, "state", "up").await;
    let mut here = Subscriber::start(node.mqtt(), &["-t", "a/#", "-v"]).await;
    let mut there = Subscriber::start(cloud.address(), &["-t", "a/#", "-v"]).await;
    for round in 0..3 {
        publish(node.mqtt(), &["-t", "a/here", "-q", "1", "-m", &round.to_string()]).await;
        assert_eq!(there.message().await, format!("a/here {round}"));
        assert_eq!(here.message().await, format!("a/here {round}"));
        publish(cloud.address(), &["-t", "a/there", "-q", "1", "-m", &round.to_string()]).await;
        assert_eq!(here.message().await, format!("a/there {round}"), "nothing came back before it");
        assert_eq!(there.message().await, format!("a/there {round}"), "nothing came back before it");
    }
}

#[tokio::test]
async fn v5_bridge_forwards_both_ways() {
    check_both_directions("5.0").await;
}

#[tokio::test]
async fn v311_bridge_forwards_both_ways() {
    check_both_directions("3.1.1").await;
}

#[tokio::test]
async fn other_broker_can_require_certificate_and_password() {
    use std::os::unix::fs::PermissionsExt;
    let files = AuthFiles::new(&["plant7"], "allow user plant7 all sensors/#");
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name).display().to_string();
    for name in ["server", "own"] {
        let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(file(&format!("{name}.pem")), made.cert.pem()).unwrap();
        std::fs::write(file(&format!("{name}.key")), made.signing_key.serialize_pem()).unwrap();
    }
    let hub = files.node().set("listeners.tls.hub.bind", "127.0.0.1:0");
    let hub = hub.set("listeners.tls.hub.certificate", &file("server.pem"));
    let hub =
        hub.set("listeners.tls.hub.key", &file("server.key")).set("listeners.tls.hub.client_ca", &file("own.pem"));
    let hub = Node::start(hub).await;
    std::fs::write(file("password"), "wrong\n").unwrap();
    std::fs::set_permissions(file("password"), std::fs::Permissions::from_mode(0o600)).unwrap();
    let options = bridged(hub.listener("tls:hub"), "'sensors/#'")
        .set("bridges.cloud.address", &format!("mqtts://{}", hub.listener("tls:hub")))
        .set("bridges.cloud.remote_username", "plant7")
        .set("bridges.cloud.remote_password_file", &file("password"))
        .set("bridges.cloud.tls_ca", &file("server.pem"))
        .set("bridges.cloud.tls_certificate", &file("own.pem"))
        .set("bridges.cloud.tls_key", &file("own.key"));
    let node = Node::start(options).await;
    wait_for_row(&node, "why", "the other broker refuses the connection: bad user name or password").await;
    std::fs::write(file("password"), "plant7\n").unwrap(); // read again for the next connection
    let mut there = Subscriber::start(hub.mqtt(), &["-t", "sensors/#", "-u", "plant7", "-P", "plant7"]).await;
    wait_for_row(&node, "state", "up").await;
    publish(node.mqtt(), &["-t", "sensors/a", "-q", "1", "-m", "sealed"]).await;
    assert_eq!(there.message().await, "sealed");
}

/// In a ring, each broker gets a message from the previous one.
#[tokio::test]
async fn message_passes_a_ring_once() {
    let [first, second] = [tests::ports::free(), tests::ports::free()];
    let options = |name: &str, to| {
        let options = bridged(to, "'ring/#'");
        NodeOptions { name: name.into(), ..options }
    };
    let third = Node::start(options("c", first)).await;
    let second = Node::start(NodeOptions { mqtt_bind: second, ..options("b", third.mqtt()) }).await;
    let first = Node::start(NodeOptions { mqtt_bind: first, ..options("a", second.mqtt()) }).await;
    for node in [&first, &second, &third] {
        wait_for_row(node, "state", "up").await;
    }
    publish(first.mqtt(), &["-t", "ring/x", "-q", "1", "-m", "once"]).await;
    // It comes back to the first broker, which does not send it again.
    wait_for_row(&first, "refused", 1).await;
    for node in [&first, &second, &third] {
        wait_for_row(node, "sent", 1).await;
    }
}
