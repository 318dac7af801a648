//! Extreme input, within all limits or just above one. Time and memory are bounded, and each case has its own reason
//! code. The kernel reports the node's memory.

mod packets;
mod partial_packets;
mod slow;

use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

const MIB: usize = 1 << 20;

/// A node whose growth is measured. It has served a client before, so that one-time allocations do not count.
struct MeasuredNode {
    node: Node,
    baseline: usize,
}

impl MeasuredNode {
    async fn start(options: NodeOptions) -> Self {
        let node = Node::start(options.set("node.workers", "2")).await;
        for number in 0..4 {
            let mut client = Raw::connect(node.mqtt(), &Connect::v5(&format!("warm{number}"))).await;
            client.subscribe("warm", 1).await;
            client.publish("warm", &[0; 900_000], 1).await;
            client.disconnect().await;
        }
        let baseline = node.rss();
        Self { node, baseline }
    }

    fn growth(&self) -> usize {
        self.node.rss().saturating_sub(self.baseline)
    }

    /// Waits until the node has grown by at most this much. The allocator returns free memory after ten seconds.
    async fn wait_until_bounded(&self, most: usize, what: &str) {
        eventually(3 * MAX_WAIT, what, async || {
            let grown = self.growth();
            if grown <= most { Ok(()) } else { Err(format!("{grown} bytes more, at most {most} were expected")) }
        })
        .await;
    }

    /// Checks that the node has grown by at most this much, and still serves clients.
    async fn assert_bounded(&self, most: usize, what: &str) {
        let grown = self.growth();
        println!("{what}: {grown} bytes more");
        assert!(grown <= most, "{what}: the node has grown by {grown} bytes, at most {most} were expected");
        Raw::connect(self.node.mqtt(), &Connect::v5("witness")).await.ping().await;
    }
}
