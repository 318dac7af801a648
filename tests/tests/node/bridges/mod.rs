//! Bridges to other brokers: what they forward, and what they guarantee during failures.

mod echo;
mod features;
mod full_queue;
mod guarantees;
mod http;
#[cfg(feature = "kafka")]
mod kafka;
mod manual;
mod mosquitto;
mod nats;
mod postgres;
mod rabbitmq;
mod refusals;
mod targets;

use std::net::SocketAddr;

use serde_json::Value;
use tests::node::{Node, NodeOptions};
use tests::wait::{MAX_WAIT, eventually};

/// A node with the bridge `cloud`. The topics are those of the configuration, in TOML.
fn bridged(to: SocketAddr, topics: &str) -> NodeOptions {
    NodeOptions::single("b1")
        .set("bridges.cloud.address", &format!("mqtt://{to}"))
        .set("bridges.cloud.topic", &format!("[{topics}]"))
}

async fn bridge_row(node: &Node) -> Value {
    node.ctl().run(&["bridges", "list"]).await.ok()[0].clone()
}

/// Waits until the row of the bridge has this value.
async fn wait_for_row(node: &Node, column: &str, value: impl Into<Value>) {
    let value = value.into();
    eventually(MAX_WAIT, &format!("{column} of the bridge is {value}"), async || {
        let row = bridge_row(node).await;
        if row[column] == value { Ok(()) } else { Err(row.to_string()) }
    })
    .await;
}
