//! Sparkplug B: a real library, what operators see, and certificates.

mod certificates;
mod library;
mod views;

use serde_json::{Value, json};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

const AWARE: &str = "sparkplug.aware = true\n";
const BIRTH: &str = "spBv1.0/g/NBIRTH/n";
const DATA: &str = "spBv1.0/g/NDATA/n";
const CERTIFICATE: &str = "$sparkplug/certificates/spBv1.0/g/NBIRTH/n";

/// A node that gets its configuration file by a reload.
struct Plant {
    node: Node,
    file: tempfile::NamedTempFile,
}

impl Plant {
    async fn start(options: NodeOptions, config: &str) -> Self {
        let file = tempfile::NamedTempFile::new().unwrap();
        let plant =
            Self { node: Node::start(NodeOptions { config_file: Some(file.path().into()), ..options }).await, file };
        plant.reload(config).await;
        plant
    }

    async fn reload(&self, config: &str) {
        std::fs::write(&self.file, config).unwrap();
        self.node.ctl().run(&["conf", "reload"]).await.ok();
    }

    async fn client(&self, id: &str) -> Raw {
        Raw::connect(self.node.mqtt(), &Connect::v5(id)).await
    }
}

fn single() -> NodeOptions {
    NodeOptions::single("n1")
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

fn encode(metric: Value) -> Vec<u8> {
    sparkplug::from_json(json!({"metrics": [metric]}).to_string().as_bytes()).unwrap()
}

/// Declares the alias 1 as an Int8.
fn birth(name: &str) -> Vec<u8> {
    encode(json!({"name": name, "alias": 1, "datatype": 1, "int_value": 0}))
}

/// Sets the alias 1 to -5.
fn data() -> Vec<u8> {
    encode(json!({"alias": 1, "int_value": 251}))
}
