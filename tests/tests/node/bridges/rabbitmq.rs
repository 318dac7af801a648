//! With RabbitMQ as the remote broker. It refuses a bridge's CONNECT by closing the connection.

use std::process::Stdio;
use std::time::Duration;

use tests::node::Node;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::eventually;
use tokio::net::TcpStream;
use tokio::process::Command;

use super::{bridged, wait_for_row};

#[tokio::test]
#[ignore = "RabbitMQ starts slowly"]
async fn rabbitmq_bridge_forwards_both_ways_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let [mqtt, names, peers] = [(); 3].map(|()| tests::ports::free());
    std::fs::write(
        at("r.conf"),
        format!("listeners.tcp = none\nmqtt.listeners.tcp.1 = {mqtt}\nloopback_users = none\n"),
    )
    .unwrap();
    std::fs::write(at("plugins"), "[rabbitmq_mqtt].").unwrap();
    let mut epmd = Command::new("epmd");
    let _epmd =
        epmd.args(["-address", "127.0.0.1", "-port", &names.port().to_string()]).kill_on_drop(true).spawn().unwrap();
    let mut command = Command::new("/usr/lib/rabbitmq/bin/rabbitmq-server");
    for (name, path) in
        [("CONFIG_FILE", "r.conf"), ("ENABLED_PLUGINS_FILE", "plugins"), ("MNESIA_BASE", "db"), ("LOG_BASE", "log")]
    {
        command.env(format!("RABBITMQ_{name}"), at(path));
    }
    command.env("HOME", directory.path()).env("ERL_EPMD_PORT", names.port().to_string());
    command.env("RABBITMQ_NODENAME", "test@localhost").env("RABBITMQ_DIST_PORT", peers.port().to_string());
    // With input allowed, the script becomes the server, so that killing it ends the server.
    command.env("RABBITMQ_ALLOW_INPUT", "yes");
    command.env(
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
        "-noinput -start_epmd false +S 1 -kernel inet_dist_use_interface {127,0,0,1}",
    );
    let _server =
        command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true).spawn().expect("RabbitMQ is installed");
    eventually(Duration::from_secs(120), "RabbitMQ listens", async || {
        TcpStream::connect(mqtt).await.map_err(|why| why.to_string())
    })
    .await;

    let node =
        Node::start(bridged(mqtt, "'sensors/# out', 'orders/# in'").set("bridges.cloud.protocol", "'3.1.1'")).await;
    wait_for_row(&node, "state", "up").await;
    let mut there = Raw::connect(mqtt, &Connect::v311("office")).await;
    there.subscribe("sensors/#", 1).await;
    let mut here = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    here.subscribe("orders/#", 1).await;
    for number in (0..200).map(|number: u32| number.to_string()) {
        here.publish("sensors/a", number.as_bytes(), 1).await;
        assert_eq!(there.receive().await.text(), number);
        there.publish("orders/a", number.as_bytes(), 1).await;
        assert_eq!(here.receive().await.text(), number);
    }
}
