//! mosquitto as a bridge to brokerd, with the `connection` section at the start of its manual.

use tests::mosquitto::{Server, Subscriber, publish};
use tests::node::{Node, NodeOptions};
use tests::wait::{MAX_WAIT, eventually};

async fn check_both_directions(section: &str) {
    // A bridge publishes its status below `$SYS`. Even with this setting, the refusal must not end its connection.
    let hub = Node::start(NodeOptions::single("hub").set("mqtt.deny_action", "disconnect")).await;
    let site = Server::start(&format!("connection hub\naddress {}\n{section}\n", hub.mqtt())).await;
    eventually(MAX_WAIT, "the bridge is subscribed", async || {
        let routes = hub.ctl().run(&["subscriptions", "list"]).await.ok().to_string();
        if routes.contains('#') { Ok(()) } else { Err(format!("{routes}\n{}", hub.log())) }
    })
    .await;
    let mut here = Subscriber::start(site.address(), &["-t", "down/#", "-v"]).await;
    let mut there = Subscriber::start(hub.mqtt(), &["-t", "up/#", "-v"]).await;
    publish(hub.mqtt(), &["-t", "down/a", "-q", "1", "-m", "hello"]).await;
    publish(site.address(), &["-t", "up/a", "-q", "1", "-m", "hello"]).await;
    assert_eq!(here.message().await, "down/a hello", "{section}");
    assert_eq!(there.message().await, "up/a hello", "{section}");
    publish(site.address(), &["-t", "up/b", "-q", "1", "-m", "last"]).await;
    assert_eq!(there.message().await, "up/b last", "{section}: nothing goes round in between");
}

#[tokio::test]
async fn default_mosquitto_bridge_works_both_ways() {
    check_both_directions("topic # both 1").await;
}

#[tokio::test]
async fn v5_mosquitto_bridge_works_both_ways() {
    check_both_directions("topic # both 1\nbridge_protocol_version mqttv50").await;
}
