//! Bridges change while messages pass them.

use std::collections::BTreeSet;

use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

use super::ConfiguredNode;

#[tokio::test]
async fn many_reloads_of_bridges_lose_no_message() {
    const MESSAGES_PER_RELOAD: usize = 5;
    let reloads = tests::load::ci_or_nightly_size(20, 200);
    let hub = Node::start(NodeOptions::single("hub")).await;
    let mut office = Raw::connect(hub.mqtt(), &Connect::v5("office")).await;
    office.subscribe("a/#", 1).await;
    let text = |round: usize| {
        let section = |name: &str, topic: String| {
            format!("[bridges.{name}]\naddress = 'mqtt://{}'\ntopic = [{topic}]\n", hub.mqtt())
        };
        let other = if round.is_multiple_of(3) { section("other", "'c/#'".into()) } else { String::new() };
        section("cloud", format!("'a/#', 'b/{round} both'")) + &other
    };
    let site = ConfiguredNode::start(&text(0)).await;
    let mut device = Raw::connect(site.node.mqtt(), &Connect::v5("device")).await;
    let publishing = async {
        for round in 0..reloads {
            let (next, messages) = (text(round + 1), async {
                for number in round * MESSAGES_PER_RELOAD..(round + 1) * MESSAGES_PER_RELOAD {
                    device.publish("a/b", number.to_string().as_bytes(), 1).await;
                }
            });
            tokio::join!(site.reload(&next), messages);
        }
    };
    let receiving = async {
        let mut seen = BTreeSet::new();
        while seen.len() < reloads * MESSAGES_PER_RELOAD {
            let number: usize = office.receive().await.text().parse().unwrap();
            assert!(number <= seen.len(), "{number} came before {}", seen.len());
            seen.insert(number);
        }
    };
    tokio::join!(publishing, receiving);
    assert_eq!(site.node.ctl().run(&["bridges", "list"]).await.ok().as_array().unwrap().len(), 1);
}
