//! Bridges to Kafka. kcat provides a mock cluster, which lives as long as its consumer.

mod fake;
mod faults;

use std::collections::HashMap;
use std::process::Stdio;

use serde_json::Value;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::within_max_wait;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::refusals::wait_for_error;
use super::{bridge_row, wait_for_row};

struct Kafka {
    _child: Child,
    address: String,
    records: Lines<BufReader<ChildStdout>>,
}

impl Kafka {
    /// A cluster with the topic `log`, which has four partitions.
    async fn start() -> Self {
        let mut command = Command::new("kcat");
        command.args(["-C", "-u", "-q", "-b", "unused", "-t", "log", "-o", "beginning", "-f", r"%p %k %s\n"]);
        command.args(["-X", "test.mock.num.brokers=1"]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().expect("kcat is installed");
        let mut said = BufReader::new(child.stderr.take().unwrap()).lines();
        let address = within_max_wait("kcat tells the address of its cluster", async {
            loop {
                let line = said.next_line().await.unwrap().expect("kcat runs");
                if let Some((_, address)) = line.split_once("replaced with ") {
                    return address.to_owned();
                }
            }
        })
        .await;
        tokio::spawn(async move { while let Ok(Some(_)) = said.next_line().await {} });
        let records = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { _child: child, address, records }
    }

    /// The next record: partition, key and value.
    async fn record(&mut self) -> (String, String, Value) {
        let line = within_max_wait("kcat prints a record", self.records.next_line()).await.unwrap().expect("kcat runs");
        let mut words = line.splitn(3, ' ');
        let mut word = || words.next().unwrap().to_owned();
        let (partition, key) = (word(), word());
        (partition, key, serde_json::from_str(&word()).expect("JSON"))
    }

    fn options(&self) -> NodeOptions {
        NodeOptions::single("b1")
            .set("bridges.cloud.address", &format!("kafka://{}/log", self.address))
            .set("bridges.cloud.topic", "['sensors/#']")
            .set("persistence.backend", "disk")
    }
}

#[tokio::test]
async fn kill_keeps_messages_and_topic_order() {
    const MESSAGES: usize = 2000;
    const TOPICS: usize = 10;
    let mut kafka = Kafka::start().await;
    let mut node = Node::start(kafka.options()).await;
    wait_for_row(&node, "state", "up").await;
    assert_eq!(bridge_row(&node).await["kind"], "kafka");
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    for number in 0..MESSAGES {
        if number == MESSAGES / 2 {
            node.kill9();
            node.restart().await;
            device = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
        }
        device.publish(&format!("sensors/{}", number % TOPICS), number.to_string().as_bytes(), 1).await;
    }
    let (mut ids, mut places, mut last) = (HashMap::new(), HashMap::new(), HashMap::new());
    while ids.len() < MESSAGES {
        let (partition, key, value) = kafka.record().await;
        let number: usize = value["payload"].as_str().unwrap().parse().unwrap();
        assert_eq!(value["topic"], key);
        assert_eq!(*places.entry(key.clone()).or_insert(partition.clone()), partition, "one partition for {key}");
        let id = value["id"].as_str().unwrap().to_owned();
        if ids.insert(id, number).is_none() {
            let before = last.insert(key.clone(), number);
            assert_eq!(before.map_or(number % TOPICS, |before| before + TOPICS), number, "order of {key}");
        }
    }
    assert!(places.values().collect::<std::collections::HashSet<_>>().len() > 1, "{places:?}");
    wait_for_row(&node, "waiting", 0).await;
}

#[tokio::test]
async fn unreachable_server_is_named() {
    let kafka = Kafka::start().await;
    let nobody = tests::ports::free();
    let node = Node::start(kafka.options().set("bridges.cloud.address", &format!("kafka://{nobody}/log"))).await;
    wait_for_error(&node, "Connection refused").await;
}
