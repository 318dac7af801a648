//! A message that the store server cannot hold. Only its publisher gets an error, and nobody else waits.

use store::contract::servers::{Kind, Server};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;

#[tokio::test]
async fn message_above_max_allowed_packet_is_refused() {
    let server = Server::start(Kind::Mariadb);
    assert!(server.ask("SET GLOBAL max_allowed_packet = 5242880"));
    let options = NodeOptions::single("n1").set("persistence.backend", "mysql").set("mqtt.max_packet_size", "8MiB");
    let options = options.set("persistence.mysql.address", &server.address()).set("persistence.mysql.user", "root");
    let options = options.set("persistence.mysql.database", &server.database());
    let node = Node::start(options.set("persistence.queue_bytes", "64MiB")).await;
    let kept = Connect::v5("kept").persistent();
    let mut client = Raw::connect(node.mqtt(), &kept).await;
    assert_eq!(client.subscribe("t", 1).await, 1);
    client.abort();
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish("t", b"before", 1).await;
    publisher.send(&PublishOut::new("t", &vec![b'x'; 3 << 20], 1, 9).encode(Version::V5)).await;
    let answer = publisher.next_packet().await;
    assert!(matches!(answer, Some(Packet::Puback(9, 0x97) | Packet::Disconnect(0x97))), "{answer:?}");
    Raw::connect(node.mqtt(), &Connect::v5("another")).await.publish("t", b"after", 1).await;
    let log = node.log();
    assert!(log.contains("the server rejected a change") && log.contains("max_allowed_packet"), "{log}");
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &kept).await;
    assert!(connack.session_present);
    assert_eq!(client.receive().await.text(), "before");
    assert_eq!(client.receive().await.text(), "after");
}
