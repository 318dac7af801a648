//! Lists of running nodes: filters, order, counts, and the other names that `emqx_ctl` uses.

use serde_json::json;
use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

fn lines(out: &str) -> Vec<&str> {
    out.lines().collect()
}

#[tokio::test]
async fn sort_and_filter_span_the_cluster() {
    let cluster = Cluster::start(2).await;
    for number in 0..6 {
        let mut client =
            Raw::connect(cluster.nodes[number % 2].mqtt(), &Connect::v5(&format!("c{number}")).persistent()).await;
        for topic in number..6 {
            client.subscribe(&format!("t/{topic}"), 1).await;
        }
        client.disconnect().await;
    }
    let ctl = cluster.nodes[1].ctl();
    eventually(MAX_WAIT, "all are away", async || {
        let away = ctl.run(&["clients", "list", "--filter", "connected=false"]).await.ok();
        if away.as_array().unwrap().len() == 6 { Ok(()) } else { Err(away.to_string()) }
    })
    .await;
    let mut publisher = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("publisher")).await;
    for topic in 0..5 {
        publisher.publish(&format!("t/{topic}"), b"x", 1).await;
    }
    let columns = ["--no-headers", "--columns", "clientid,enqueued_msgs,node"];
    let top =
        ctl.table(&[&["clients", "list", "--sort", "-enqueued_msgs", "--limit", "2"], &columns[..]].concat()).await;
    assert_eq!(lines(&top.stdout), ["c0  5  n1", "c1  4  n2"], "{}", top.stderr);
    assert_eq!(top.stderr, "5 more: --limit 0 lists all\n");
    let some =
        ctl.table(&[&["clients", "list", "--filter", "enqueued_msgs>0 && node=n1"], &columns[..]].concat()).await;
    assert_eq!(lines(&some.stdout), ["c0  5  n1", "c2  3  n1", "c4  1  n1"], "{}", some.stderr);
    let sessions = ctl.run(&["sessions", "list", "--filter", "queued_msgs=1"]).await.ok();
    assert_eq!(sessions[0]["clientid"], "c4");
}

#[tokio::test]
async fn subscriptions_are_edited_across_nodes() {
    let cluster = Cluster::start(2).await;
    let mut client = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("pump")).await;
    let ctl = cluster.nodes[0].ctl();
    let added = ctl.run(&["subscriptions", "add", "pump", "to/pump", "1"]).await.ok();
    assert_eq!(added, json!({"clientid": "pump", "topic": "to/pump", "done": "subscribed", "nodes": ["n2"]}));
    client.publish("to/pump", b"x", 1).await;
    client.receive().await;
    for (arguments, code) in [
        (&["subscriptions", "del", "pump", "to/pump"][..], 0),
        (&["subscriptions", "del", "pump", "to/pump"], 4),
        (&["subscriptions", "add", "nobody", "t"], 4),
        (&["subscriptions", "add", "pump", "t/#/x"], 1),
        (&["subscriptions", "add", "pump", "t", "3"], 2),
    ] {
        let answer = ctl.run(arguments).await;
        assert_eq!(answer.code, code, "{arguments:?}: {answer:?}");
    }
    assert_eq!(ctl.run(&["subscriptions", "show", "pump"]).await.ok(), json!([]));
}

#[tokio::test]
async fn exclusive_delete_frees_the_topic() {
    let node = Node::start(NodeOptions::single("n1").set("mqtt.exclusive_subscription", "true")).await;
    let mut holder = Raw::connect(node.mqtt(), &Connect::v5("holder")).await;
    holder.subscribe("$exclusive/door", 1).await;
    holder.subscribe("window", 1).await;
    let ctl = node.ctl();
    let list = ctl.table(&["exclusive", "list", "--no-headers", "--columns", "topic,clientid"]).await;
    assert_eq!(list.stdout, "$exclusive/door  holder\n", "{}", list.stderr);
    assert_eq!(ctl.run(&["exclusive", "delete", "window"]).await.code, 4);
    ctl.run(&["exclusive", "delete", "door"]).await.ok();
    assert_eq!(ctl.run(&["exclusive", "list"]).await.ok(), json!([]));
    let mut next = Raw::connect(node.mqtt(), &Connect::v5("next")).await;
    next.subscribe("$exclusive/door", 1).await;
    assert_eq!(ctl.run(&["exclusive", "list"]).await.ok()[0]["clientid"], "next");
}

#[tokio::test]
async fn pagination_covers_all_retained_topics() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    for topic in ["a", "a/b", "a!c", "b", "c"] {
        publisher.publish_retained(topic, b"x", 1).await;
    }
    let mut topics = Vec::new();
    for start in ["1", "3", "5"] {
        let page = node.ctl().run(&["retainer", "topics", start, "2"]).await.ok();
        topics.extend(page.as_array().unwrap().iter().map(|row| row["topic"].as_str().unwrap().to_owned()));
    }
    topics.sort();
    assert_eq!(topics, ["a", "a!c", "a/b", "b", "c"]);
    assert_eq!(node.ctl().run(&["retainer", "topics", "0", "2"]).await.code, 2);
}

#[tokio::test]
async fn listener_can_be_disabled_and_enabled() {
    let node = Node::start(NodeOptions::single("n1")).await;
    for (arguments, running) in [
        (&["listeners", "disable", "tcp:default"][..], false),
        (&["listeners", "enable", "tcp:default"], true),
        (&["listeners", "enable", "tcp:default", "false"], false),
    ] {
        let answer = node.ctl().run(arguments).await;
        assert!(answer.code == 0 && answer.stderr.contains("until the node restarts"), "{arguments:?}: {answer:?}");
        assert_eq!(node.ctl().run(&["listeners"]).await.ok()[0]["running"], running, "{arguments:?}");
    }
}
