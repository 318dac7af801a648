//! `brokerctl history replay`.

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

async fn record(node: &Node, count: u32) {
    node.ctl().run(&["histories", "add", "all", "--topic", "t/#"]).await.ok();
    Raw::connect(node.mqtt(), &Connect::v5("device")).await.publish_numbers("t/1", 0..count).await;
}

async fn subscriber(node: &Node, client_id: &str, filter: &str) -> Raw {
    let mut client = Raw::connect(node.mqtt(), &Connect::v5(client_id).persistent()).await;
    client.subscribe(filter, 1).await;
    client
}

#[tokio::test]
async fn one_client_gets_the_messages_in_order_at_its_own_pace() {
    const COUNT: u32 = 3000;
    let adjust = |node: NodeOptions| node.set("persistence.backend", "disk").set("persistence.queue_depth", "100");
    let cluster = Cluster::start_with(3, adjust).await;
    let [first, second, third] = &cluster.nodes[..] else { unreachable!() };
    record(first, COUNT).await;
    let (mut receiver, mut bystander) =
        (subscriber(second, "app", "t/#").await, subscriber(second, "other", "t/#").await);
    let ctl = third.ctl();
    let counted = ctl.run(&["history", "replay", "t/#", "--to", "app", "--dry-run"]).await.ok();
    assert_eq!(counted["sent"], COUNT);
    receiver.expect_silence().await;

    let receive = async {
        for number in 0..COUNT {
            assert_eq!(receiver.receive().await.text(), number.to_string());
        }
    };
    let (done, ()) = tokio::join!(ctl.run(&["history", "replay", "t/#", "--since", "1h", "--to", "app"]), receive);
    let done = done.ok();
    assert_eq!(done["sent"], COUNT);
    assert_eq!(done["gaps"][0]["history"], "all", "the history began less than an hour ago");
    bystander.expect_silence().await;
    let audit = ctl.run(&["audit", "list"]).await.ok().to_string();
    assert_eq!(audit.matches("history replay").count(), 1, "{audit}");
}

#[tokio::test]
async fn receiver_gets_only_what_it_has_subscribed_to() {
    let node = Node::start(NodeOptions::single("n1")).await;
    record(&node, 3).await;
    let mut receiver = subscriber(&node, "app", "t/2").await;
    let done = node.ctl().run(&["history", "replay", "t/#", "--to", "app"]).await.ok();
    assert_eq!((&done["sent"], &done["skipped"]), (&0.into(), &3.into()));
    receiver.expect_silence().await;
    for to in ["nobody", "$history/all", "$share/g/t/#"] {
        let refused = node.ctl().run(&["history", "replay", "t/#", "--to", to]).await;
        assert!(refused.stderr.contains("no session, bridge or group"), "{}", refused.stderr);
    }
}

#[tokio::test]
async fn group_gets_each_message_once() {
    let node = Node::start(NodeOptions::single("n1")).await;
    record(&node, 10).await;
    let (mut one, mut two) =
        (subscriber(&node, "a", "$share/g/t/#").await, subscriber(&node, "b", "$share/g/t/#").await);
    let mut other_group = subscriber(&node, "c", "$share/h/t/#").await;
    assert_eq!(node.ctl().run(&["history", "replay", "t/#", "--to", "$share/g/t/#"]).await.ok()["sent"], 10);
    let mut numbers = Vec::new();
    for _ in 0..5 {
        numbers.extend([one.receive().await.text().to_owned(), two.receive().await.text().to_owned()]);
    }
    numbers.sort();
    assert_eq!(numbers, Vec::from_iter((0..10).map(|number| number.to_string())));
    other_group.expect_silence().await;
}
