//! A node crashes after it has sent delayed messages to a peer, but before it has stored them for its own sessions.

use std::collections::BTreeSet;

use tests::cluster::Cluster;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::MAX_WAIT;

const RECEIVERS: [(&str, &str); 2] = [("plain", "due/#"), ("member", "$share/g/due/#")];

#[tokio::test]
async fn adopted_sessions_get_delayed_messages_that_their_new_node_has_seen() {
    let store = StoreServer::start(Backend::Redis);
    let mut cluster = Cluster::start_with(2, |node| store.options(node)).await;
    let [failing, survivor] = &mut cluster.nodes[..] else { unreachable!() };
    for (id, filter) in RECEIVERS {
        let mut client = Raw::connect(failing.mqtt(), &Connect::v5(id).persistent()).await;
        client.subscribe(filter, 1).await;
        client.disconnect().await;
    }
    let mut watcher = Raw::connect(survivor.mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe("due/#", 0).await;
    let mut publisher = Raw::connect(failing.mqtt(), &Connect::v5("publisher")).await;
    let mut topics = BTreeSet::new();
    // The commit of the first message hangs, so that of the second never leaves the node.
    for seconds in [1, 2] {
        publisher.publish(&format!("$delayed/{seconds}/due/{seconds}"), b"x", 1).await;
        topics.insert(format!("due/{seconds}"));
    }
    store.pause();
    for _ in &topics {
        watcher.receive().await;
    }
    failing.kill9();
    store.resume();
    for (id, _) in RECEIVERS {
        let mut client = Raw::connect(survivor.mqtt(), &Connect::v5(id).persistent()).await;
        let mut missing = topics.clone();
        while !missing.is_empty() {
            let next = tokio::time::timeout(MAX_WAIT / 2, client.receive()).await;
            missing.remove(&next.unwrap_or_else(|_| panic!("{id} lacks {missing:?}")).topic);
        }
    }
}
