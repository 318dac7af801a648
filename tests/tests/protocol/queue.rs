//! `$queue/FILTER` is a shared subscription with the group `$queue`, as in EMQX.

use serde_json::Value;
use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Version, subscribe};
use tests::raw::Raw;
use tests::users::AuthFiles;

#[tokio::test]
async fn queue_and_share_prefixes_form_one_group() {
    let cluster = Cluster::start(3).await;
    let mut publisher = Raw::connect(cluster.nodes[2].mqtt(), &Connect::v5("publisher")).await;
    publisher.publish_retained("jobs/old", b"retained", 1).await;
    let mut one = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v311("one")).await;
    let mut two = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("two")).await;
    assert_eq!((one.subscribe("$queue/jobs/+", 1).await, two.subscribe("$share/$queue/jobs/+", 1).await), (1, 1));
    publisher.publish_numbers("jobs/1", 0..4).await;
    let got = [one.receive().await, one.receive().await, two.receive().await, two.receive().await];
    let mut got = got.map(|message| message.text().to_owned());
    got.sort_unstable();
    assert_eq!(got, ["0", "1", "2", "3"]);
    assert_eq!(two.unsubscribe("$queue/jobs/+").await, [0]);
    publisher.publish_numbers("jobs/1", 4..6).await;
    // UNSUBACK does not wait for other nodes, so a message may take a detour through the node of the former member.
    let mut rest = [one.receive().await, one.receive().await].map(|message| message.text().to_owned());
    rest.sort_unstable();
    assert_eq!(rest, ["4", "5"]);
    two.expect_silence().await;
}

#[tokio::test]
async fn brokerctl_shows_and_accepts_the_queue_prefix() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let _client = Raw::connect(node.mqtt(), &Connect::v5("pump")).await;
    let run = async |line: &str| node.ctl().run(&line.split(' ').collect::<Vec<_>>()).await.ok();
    run("subscriptions add pump $queue/jobs/# 1").await;
    for line in ["subscriptions list", "subscriptions show pump", "topics list", "topics show $queue/jobs/#"] {
        assert_eq!(run(line).await[0]["topic"], "$queue/jobs/#", "{line}");
    }
    run("subscriptions del pump $queue/jobs/#").await;
    assert_eq!(run("topics list").await, Value::Array(Vec::new()));
}

#[tokio::test]
async fn rules_apply_to_the_inner_filter() {
    let files = AuthFiles::new(&["ann"], "allow all all jobs/#\nallow all all $queue/#\n");
    let node = Node::start(files.node()).await;
    let mut ann = Raw::connect(node.mqtt(), &Connect::v5("ann").login("ann", "ann")).await;
    for (filter, code) in [("$queue/jobs/1", 1), ("$queue/secret", 0x87), ("$queue/#", 0x87)] {
        assert_eq!(ann.subscribe(filter, 1).await, code, "{filter}");
        let explained = node.ctl().run(&["authz", "explain", "ann", "subscribe", filter]).await.ok();
        assert_eq!(explained["allowed"], code == 1, "{explained}");
    }
}

#[tokio::test]
async fn invalid_queue_filters_are_refused() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("client")).await;
    for filter in ["$queue/", "$queue/$queue/a", "$queue/$share/g/a", "$queue/$exclusive/a"] {
        assert_eq!(client.subscribe(filter, 1).await, 0x8F, "{filter}");
    }
    client.send(&subscribe(Version::V5, 9, &[("$queue/a", 0b101)])).await;
    assert_eq!(client.expect_close().await, Some(0x82), "No Local");
    let node = Node::start(NodeOptions::single("n2").set("mqtt.shared_subscription", "false")).await;
    assert_eq!(Raw::connect(node.mqtt(), &Connect::v5("client")).await.subscribe("$queue/a", 1).await, 0x9E);
}
