//! Rules from the configuration of one node, and the templates of bridges.

mod attributes;
mod examples;
mod failures;
mod guarantees;
mod message_events;
mod webhooks;

use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

/// A node whose configuration file a test changes.
struct ConfiguredNode {
    node: Node,
    directory: tempfile::TempDir,
}

impl ConfiguredNode {
    /// The node starts without these sections, and gets them by a reload.
    async fn start(sections: &str) -> Self {
        let configured = Self::start_with("").await;
        configured.reload(sections).await.ok();
        configured
    }

    /// For keys that need a restart.
    async fn start_with(sections: &str) -> Self {
        Self::start_from(NodeOptions::single("n1"), sections).await
    }

    /// Also if `tests/nightly` selects the disk. The event of a message that is only in a store has fewer fields.
    async fn start_in_memory(sections: &str) -> Self {
        let mut options = NodeOptions::single("n1");
        options.settings.push(("persistence.backend".into(), "memory".into()));
        Self::start_from(options, sections).await
    }

    async fn start_from(options: NodeOptions, sections: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("brokerd.toml");
        std::fs::write(&file, sections).unwrap();
        Self { node: Node::start(NodeOptions { config_file: Some(file), ..options }).await, directory }
    }

    async fn reload(&self, sections: &str) -> tests::ctl::CtlOutput {
        std::fs::write(self.directory.path().join("brokerd.toml"), sections).unwrap();
        self.node.ctl().run(&["conf", "reload"]).await
    }

    async fn client(&self, id: &str) -> Raw {
        Raw::connect(self.node.mqtt(), &Connect::v5(id)).await
    }

    async fn subscriber(&self, filter: &str) -> Raw {
        let mut client = self.client("subscriber").await;
        assert_eq!(client.subscribe(filter, 2).await, 2);
        client
    }
}

fn republish_rule(name: &str, from: &str, topic: &str) -> String {
    format!(
        "[rules.{name}]\nsql = 'SELECT * FROM \"{from}\"'\nactions = [{{ function = 'republish', args = {{ topic = '{topic}' }} }}]\n"
    )
}

/// The topic and the payload of the next message.
async fn next_message(subscriber: &mut Raw) -> String {
    let message = subscriber.receive().await;
    format!("{} {}", message.topic, message.text())
}

/// Skips the empty requests with which a bridge checks its server.
async fn next_body(hook: &mut tests::webhook::Recorder) -> String {
    loop {
        let request = hook.next().await;
        if !matches!(request.text(), "" | "[]") {
            return request.text().to_owned();
        }
    }
}
