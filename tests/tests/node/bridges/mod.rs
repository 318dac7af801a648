//! Bridges to other brokers: what they forward, and what they guarantee during failures.

mod echo;
mod features;
mod full;
mod http;
#[cfg(feature = "kafka")]
mod kafka;
mod manual;
mod nats;
mod postgres;
mod promises;
mod rabbitmq;
mod real;
mod refusals;
mod targets;

use std::net::SocketAddr;

use serde_json::Value;
use tests::node::{Node, NodeOptions};
use tests::wait::{SOON, eventually};

/// A node with the bridge `cloud`. The topics are those of the configuration, in TOML.
fn bridged(to: SocketAddr, topics: &str) -> NodeOptions {
    NodeOptions::alone("b1")
        .set("bridges.cloud.address", &format!("mqtt://{to}"))
        .set("bridges.cloud.topic", &format!("[{topics}]"))
}

async fn row(node: &Node) -> Value {
    node.ctl().run(&["bridges", "list"]).await.ok()[0].clone()
}

/// Waits until the row of the bridge has this value.
async fn has(node: &Node, column: &str, value: impl Into<Value>) {
    let value = value.into();
    eventually(SOON, &format!("{column} of the bridge is {value}"), async || {
        let row = row(node).await;
        if row[column] == value { Ok(()) } else { Err(row.to_string()) }
    })
    .await;
}
