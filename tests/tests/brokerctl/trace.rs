//! `brokerctl trace`, which follows a client through the whole cluster, and `node log-level`.

use serde_json::Value;
use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually};

fn parse_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
}

async fn show_trace(node: &Node, name: &str) -> Vec<Value> {
    let answer = node.ctl().run(&["trace", "show", name]).await;
    assert_eq!(answer.code, 0, "{}", answer.stderr);
    parse_lines(&answer.stdout)
}

fn field_values<'a>(lines: &'a [Value], event: &str, field: &str) -> Vec<&'a str> {
    let is_it = |line: &&Value| line["event"] == event && line[field].is_string();
    lines.iter().filter(is_it).map(|line| line[field].as_str().unwrap()).collect()
}

#[tokio::test]
async fn client_trace_hides_the_password() {
    let files = AuthFiles::new(&["ann"], "allow user ann publish plant/#\nallow user ann subscribe news\n");
    let node = Node::start(files.node()).await;
    node.ctl().run(&["trace", "start", "client", "pump-7"]).await.ok();
    Raw::try_connect(node.mqtt(), &Connect::v5("pump-7").login("ann", "hunter2")).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("pump-7").login("ann", "ann")).await;
    let mut other = Raw::connect(node.mqtt(), &Connect::v5("other").login("ann", "ann")).await;
    client.subscribe("news", 1).await;
    client.publish("plant/1", b"a secret", 1).await;
    client.publish("forbidden", b"x", 1).await;
    other.publish("plant/2", b"of another", 1).await;
    client.disconnect().await;
    let lines = eventually(MAX_WAIT, "the end of the client", async || {
        let lines = show_trace(&node, "client:pump-7").await;
        if field_values(&lines, "closed", "reason").is_empty() { Err(format!("{lines:#?}")) } else { Ok(lines) }
    });
    let lines = lines.await;
    let told = format!("{lines:#?}");
    let received = field_values(&lines, "received", "packet");
    assert_eq!(received, ["CONNECT", "CONNECT", "SUBSCRIBE", "PUBLISH", "PUBLISH", "DISCONNECT"], "{told}");
    assert_eq!(field_values(&lines, "sent", "packet"), ["CONNACK", "SUBACK", "PUBACK", "PUBACK"], "{told}");
    assert_eq!(field_values(&lines, "refused", "reason"), ["bad user name or password"], "{told}");
    assert_eq!(field_values(&lines, "denied", "topic"), ["forbidden"], "{told}");
    assert_eq!(field_values(&lines, "dropped", "reason"), ["no_subscribers"], "{told}");
    assert_eq!(field_values(&lines, "closed", "reason"), ["normal disconnection"], "{told}");
    assert!(lines.iter().all(|line| line["client"] == "pump-7" && line["node"] == "n1"), "{told}");
    for secret in ["hunter2", "a secret", "of another"] {
        assert!(!told.contains(secret), "{told}");
    }
}

#[tokio::test]
async fn emqx_trace_commands_work() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let started = node.ctl().run(&["traces", "start", "slow", "client", "pump-7", "90"]).await.ok();
    assert_eq!((&started[0]["name"], &started[0]["value"]), (&"slow".into(), &"pump-7".into()), "{started}");
    let deleted = node.ctl().table(&["traces", "delete", "slow"]).await;
    assert_eq!((deleted.code, deleted.stdout.as_str()), (0, "deleted slow\n"), "{}", deleted.stderr);
    assert_eq!(node.ctl().run(&["traces", "list"]).await.ok(), serde_json::json!([]));
    assert_eq!(node.ctl().run(&["traces", "delete", "slow"]).await.code, 4);
}

#[tokio::test]
async fn topic_trace_spans_nodes() {
    let cluster = Cluster::start(2).await;
    let (here, there) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mut near = Raw::connect(here.mqtt(), &Connect::v5("near")).await;
    let mut far = Raw::connect(there.mqtt(), &Connect::v5("far")).await;
    near.subscribe("plant/+", 1).await;
    far.subscribe("plant/+", 1).await;
    let started = there.ctl().run(&["trace", "start", "topic", "plant/#", "--payload", "--name", "plant"]).await.ok();
    assert_eq!(started[0]["nodes"], serde_json::json!(["n1", "n2"]));
    let mut publisher = Raw::connect(here.mqtt(), &Connect::v5("gauge")).await;
    publisher.publish("plant/1", b"21.5", 1).await;
    publisher.publish("elsewhere", b"x", 1).await;
    let lines = show_trace(here, "plant").await;
    let told = format!("{lines:#?}");
    assert!(!told.contains("elsewhere"), "{told}");
    let received = lines.iter().find(|line| line["event"] == "received").expect(&told);
    assert_eq!((&received["client"], &received["payload"]), (&"gauge".into(), &"21.5".into()));
    assert_eq!(field_values(&lines, "routed", "nodes"), ["n2"], "{told}");
    let mut to: Vec<_> = lines.iter().filter(|line| line["event"] == "delivered").collect();
    to.sort_by_key(|line| line["node"].to_string());
    let to: Vec<_> = to.iter().map(|line| (line["node"].as_str().unwrap(), line["to"].as_str().unwrap())).collect();
    assert_eq!(to, [("n1", "near"), ("n2", "far")], "{told}");
    assert_eq!(field_values(&lines, "delivered", "filters"), ["plant/+", "plant/+"], "{told}");
}

#[tokio::test]
async fn client_trace_follows_to_another_node() {
    let cluster = Cluster::start(2).await;
    let ctl = cluster.nodes[0].ctl();
    let watching = tokio::spawn(async move { ctl.run(&["trace", "client", "rover", "--lines", "8"]).await });
    eventually(MAX_WAIT, "a trace on both nodes", async || {
        let rows = cluster.nodes[0].ctl().run(&["trace", "list"]).await.ok();
        if rows[0]["nodes"] == serde_json::json!(["n1", "n2"]) { Ok(()) } else { Err(rows.to_string()) }
    })
    .await;
    let _first = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("rover")).await;
    let _second = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("rover")).await;
    let answer = watching.await.unwrap();
    assert_eq!(answer.code, 0, "{}", answer.stderr);
    assert!(answer.stderr.contains("tracing client rover on n1, n2 for 10m"), "{}", answer.stderr);
    assert!(answer.stderr.contains("the trace ended after 8 lines"), "{}", answer.stderr);
    let lines = parse_lines(&answer.stdout);
    let connacks = lines.iter().filter(|line| line["packet"] == "CONNACK");
    let nodes: Vec<_> = connacks.map(|line| line["node"].as_str().unwrap()).collect();
    assert_eq!(nodes, ["n1", "n2"], "{lines:#?}");
    assert!(lines.is_sorted_by_key(|line| line["at"].as_u64()), "{lines:#?}");
    assert_eq!(cluster.nodes[0].ctl().run(&["trace", "list"]).await.ok(), serde_json::json!([]), "nothing is left");
}

#[tokio::test]
async fn log_level_rises_per_client_and_module() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let (one, two) = (Connect::v5("one"), Connect::v5("two"));
    let raised = node.ctl().run(&["node", "log-level", "debug", "--client", "one"]).await.ok();
    assert_eq!(raised["n1"]["more"][0]["what"], "client one", "{raised}");
    Raw::connect(node.mqtt(), &one).await.disconnect().await;
    Raw::connect(node.mqtt(), &two).await.disconnect().await;
    eventually(MAX_WAIT, "a line about its end", async || {
        let log = node.log();
        if log.contains("normal disconnection") { Ok(()) } else { Err(log) }
    })
    .await;
    assert!(!node.log().contains("two"), "{}", node.log());
    let raised = node.ctl().run(&["node", "log-level", "debug", "--module", "clients", "--for", "1s"]).await.ok();
    assert!(raised["n1"]["filter"].as_str().unwrap().contains("brokerd::clients=debug"), "{raised}");
    Raw::connect(node.mqtt(), &two).await.disconnect().await;
    eventually(MAX_WAIT, "who comes and goes", async || {
        let log = node.log();
        let is_told = |what: &str| log.lines().any(|line| line.contains(what) && line.contains("client=\"two\""));
        if is_told("client connected") && is_told("client disconnected") { Ok(()) } else { Err(log.clone()) }
    })
    .await;
    eventually(MAX_WAIT, "the end of it", async || {
        let now = node.ctl().run(&["node", "log-level"]).await.ok();
        if now["n1"]["filter"].as_str().unwrap().contains("clients") { Err(now.to_string()) } else { Ok(()) }
    })
    .await;
    let wrong = node.ctl().run(&["node", "log-level", "debug", "--module", "clutser"]).await;
    assert_eq!(wrong.code, 4, "{}", wrong.stderr);
    assert!(wrong.stderr.contains("there is no module `clutser`"), "{}", wrong.stderr);
}

/// Covers a full window, a full buffer, a payload that is stored separately, and a store that must answer first.
#[tokio::test]
async fn sent_packets_are_traced_once_in_order() {
    let node = Node::start(NodeOptions::single("n1").set("persistence.backend", "disk")).await;
    let slow = Connect::v5("slow").persistent();
    let mut client = Raw::connect(node.mqtt(), &slow).await;
    client.subscribe("load/#", 2).await;
    client.disconnect().await;
    let mut gauge = Raw::connect(node.mqtt(), &Connect::v5("gauge")).await;
    let topic = |number: usize| format!("load/{number}");
    for number in 0..60 {
        let size = if number % 20 == 7 { 100_000 } else { 3_000 };
        gauge.publish(&topic(number), &vec![b'x'; size], u8::try_from(number % 3).unwrap().max(1)).await;
    }
    node.ctl().run(&["trace", "start", "client", "slow"]).await.ok();
    let mut client = Raw::connect(node.mqtt(), &slow).await;
    for number in 0..60 {
        assert_eq!(client.receive().await.topic, topic(number));
    }
    client.ping().await;
    let lines = show_trace(&node, "client:slow").await;
    let sent: Vec<_> = lines.iter().filter(|line| line["event"] == "sent" && line["packet"] == "PUBLISH").collect();
    let topics: Vec<_> = sent.iter().map(|line| line["topic"].as_str().unwrap().to_owned()).collect();
    assert_eq!(topics, (0..60).map(topic).collect::<Vec<_>>());
    assert_eq!((&sent[6]["size"], &sent[7]["size"]), (&3_000.into(), &100_000.into()));
    let acked = field_values(&lines, "received", "packet").iter().filter(|packet| **packet == "PUBACK").count();
    assert_eq!(acked, 40, "{lines:#?}");
}
