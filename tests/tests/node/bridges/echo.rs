//! Two brokers with an `out` bridge to each other.

use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

use super::{bridged, wait_for_row};

#[tokio::test]
async fn echo_is_dropped_unless_origin_lost_it() {
    let address = tests::ports::free();
    let far = Node::start(NodeOptions { name: "far".into(), ..bridged(address, "'# out 1 near/ chat/'") }).await;
    let options = bridged(far.mqtt(), "'# out 1 chat/ near/'").set("persistence.backend", "memory");
    let mut near = Node::start(NodeOptions { mqtt_bind: address, ..options }).await;
    for node in [&near, &far] {
        wait_for_row(node, "state", "up").await;
    }
    let connect = async |node: &Node, id| Raw::connect(node.mqtt(), &Connect::v5(id)).await;
    let (mut subscriber, mut publisher) = (connect(&near, "subscriber").await, connect(&near, "publisher").await);
    subscriber.subscribe("chat/#", 1).await;
    publisher.publish("chat/a", b"same", 1).await;
    publisher.publish_retained("chat/b", b"first", 1).await;
    publisher.publish_retained("chat/b", b"second", 1).await;
    wait_for_row(&near, "refused", 3).await;
    connect(&far, "publisher").await.publish("near/a", b"same", 1).await;
    for text in ["same", "first", "second", "same"] {
        assert_eq!(subscriber.receive().await.text(), text);
    }
    subscriber.expect_silence().await;

    near.restart().await;
    let mut subscriber = connect(&near, "subscriber").await;
    subscriber.subscribe("chat/b", 1).await;
    assert_eq!(subscriber.receive().await.text(), "second");
}
