//! The headers and the JSON fields that a webhook gets.

use tests::cluster::{Cluster, routes};
use tests::node::Node;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};
use tests::webhook::Webhook;

use super::super::bridge_row;
use super::{device, file, options, path, with_bridge};

#[tokio::test]
async fn headers_file_is_read_again_after_401() {
    let (mut shop, secret) = (Webhook::start().await, file("# the key\nX-Api-Key: hunter2\n"));
    let options = options(&format!("http://{}/", shop.address()))
        .set("bridges.cloud.headers", "['X-Tenant: plant7', 'Content-Type: text/plain']")
        .set("bridges.cloud.headers_file", path(&secret));
    let node = Node::start(options).await;
    device(&node).await.publish("sensors/a", b"1", 1).await;
    let head = shop.request().await.head;
    for wanted in ["x-api-key: hunter2", "x-tenant: plant7", "content-type: text/plain", "user-agent: brokerd/"] {
        assert!(head.contains(wanted), "{wanted}: {head}");
    }
    assert_eq!(head.matches("content-type").count(), 1, "{head}");
    std::fs::write(secret.path(), "X-Api-Key: hunter3\n").unwrap();
    shop.respond(401).await;
    let head = shop.request().await.head;
    assert!(head.contains("x-api-key: hunter3"), "{head}");
    let shown = node.ctl().run(&["conf", "show"]).await.stdout + &node.log() + &bridge_row(&node).await.to_string();
    assert!(!shown.contains("hunter"), "{shown}");
}

#[tokio::test]
async fn publisher_is_named_only_to_the_webhook() {
    let mut shop = Webhook::start().await;
    let address = format!("http://{}/", shop.address());
    let cluster = Cluster::start_with(2, |options| with_bridge(options, &address)).await;
    let mut subscribers = Vec::new();
    for node in &cluster.nodes {
        let mut subscriber = Raw::connect(node.mqtt(), &Connect::v5(node.name())).await;
        subscriber.subscribe("sensors/+", 1).await;
        subscribers.push(subscriber);
    }
    for node in &cluster.nodes {
        eventually(MAX_WAIT, "the node has the routes of the bridge and of both subscribers", async || {
            let routes = routes(node).await?;
            let count = |filter| routes.iter().filter(|route| route.0 == filter).count();
            if count("sensors/+") == 2 && count("sensors/#") > 0 { Ok(()) } else { Err(format!("{routes:?}")) }
        })
        .await;
    }
    // The bridge runs on one of the nodes, so one of the messages comes from another node.
    for node in &cluster.nodes {
        let client_id = format!("pump-{}", node.name());
        let mut pump = Raw::connect(node.mqtt(), &Connect::v5(&client_id).login("ann", "x")).await;
        pump.publish("sensors/a", client_id.as_bytes(), 1).await;
        // The bridge may repeat a message if it has moved while the cluster formed.
        let message = loop {
            let messages = shop.messages().await;
            shop.respond(200).await;
            if let Some(message) = messages.into_iter().find(|message| message["payload"] == *client_id) {
                break message;
            }
        };
        assert_eq!((&message["clientid"], &message["username"]), (&client_id.into(), &"ann".into()));
        assert!(message.get("user_properties").is_none(), "{message}");
        for subscriber in &mut subscribers {
            assert_eq!(subscriber.receive().await.properties.0, []);
        }
    }
}
