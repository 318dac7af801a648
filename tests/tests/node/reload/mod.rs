//! `brokerctl conf reload` and SIGHUP: changes of the configuration while clients stay connected.

mod atomicity;
mod backends;
mod bridges;
mod dashboard;
mod databases;
mod denials;
mod differences;
mod limits;
mod listeners;
mod load;
mod logins;
mod lost_permissions;
mod on_change;
mod permissions;
mod restored_permissions;
mod revocation;
mod secrets;
mod unreachable;

use std::net::SocketAddr;

use serde_json::Value;
use tests::ctl::CtlOutput;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::{MAX_WAIT, eventually};

const NOT_AUTHORIZED: u8 = 0x87;
const SHUTTING_DOWN: u8 = 0x8B;
const QUOTA_EXCEEDED: u8 = 0x97;

/// A node with a configuration file.
struct ConfiguredNode {
    node: Node,
    file: tempfile::NamedTempFile,
}

impl ConfiguredNode {
    async fn start(text: &str) -> Self {
        Self::start_with(NodeOptions::single("n1"), text).await
    }

    async fn start_with(options: NodeOptions, text: &str) -> Self {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        Self { node: Node::start(NodeOptions { config_file: Some(file.path().into()), ..options }).await, file }
    }

    async fn pair(text: &str) -> [Self; 2] {
        let first = Self::start_with(NodeOptions::clustered("n1", &[]), text).await;
        let second = Self::start_with(NodeOptions::clustered("n2", &[first.node.cluster()]), text).await;
        for one in [&first, &second] {
            tests::cluster::wait_for_states(&one.node, &[("n1", "up"), ("n2", "up")]).await;
        }
        [first, second]
    }

    fn write(&self, text: &str) {
        std::fs::write(&self.file, text).unwrap();
    }

    async fn try_reload(&self, text: &str) -> CtlOutput {
        self.write(text);
        self.node.ctl().run(&["conf", "reload"]).await
    }

    async fn reload(&self, text: &str) -> Value {
        self.try_reload(text).await.ok()
    }

    /// The active value of a key.
    async fn value(&self, key: &str) -> Value {
        self.node.ctl().run(&["conf", "get", key, "--node", self.node.name()]).await.ok()[0]["value"].clone()
    }

    async fn listener(&self, name: &str) -> Value {
        let rows = self.node.ctl().run(&["listeners", "--node", self.node.name()]).await.ok();
        let id = format!("tcp:{name}");
        let found = rows.as_array().unwrap().iter().find(|row| row["id"] == *id || row["name"] == name);
        found.unwrap_or_else(|| panic!("no {id} in {rows}")).clone()
    }

    async fn address(&self, name: &str) -> SocketAddr {
        self.listener(name).await["listen_on"].as_str().unwrap().parse().unwrap()
    }

    async fn client(&self, client_id: &str) -> Raw {
        Raw::connect(self.node.mqtt(), &Connect::v5(client_id)).await
    }

    async fn wait_for_log(&self, text: &str) {
        eventually(MAX_WAIT, text, async || if self.node.log().contains(text) { Ok(()) } else { Err(self.node.log()) })
            .await;
    }

    async fn wait_for_alarm(&self, name: &str, is_active: bool) {
        eventually(MAX_WAIT, name, async || {
            let alarms = self.node.ctl().run(&["alarms"]).await.ok().to_string();
            if alarms.contains(name) == is_active { Ok(()) } else { Err(alarms) }
        })
        .await;
    }
}

/// The first block of this language below a heading of `docs/users.md`.
fn example(heading: &str, language: &str) -> String {
    let page = include_str!("../../../../docs/backends.md").split_once(&format!("\n## {heading}\n")).unwrap().1;
    page.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0.to_owned()
}

/// A file that only its owner can read.
fn secret_file(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

/// Publishes at QoS 1, and returns the code of the PUBACK.
async fn publish(client: &mut Raw, topic: &str, bytes: usize, retain: bool) -> u8 {
    let payload = vec![b'x'; bytes];
    let packet = PublishOut::new(topic, &payload, 1, client.next_packet_id());
    client.send(&if retain { packet.retained() } else { packet }.encode(Version::V5)).await;
    match client.expect().await {
        Packet::Puback(_, code) => code,
        other => panic!("{other:?}"),
    }
}

async fn is_closed(address: SocketAddr) -> bool {
    tokio::net::TcpStream::connect(address).await.is_err()
}
