//! Nodes of different releases. A node that calls itself 0.5.0 speaks the former form.

use brokerd_base::router::Outcome;
use proto::peer::Link;

use super::node::{Node, NodeOptions, connect};
use crate::peering::handshake;

async fn start(name: &str, release: &'static str) -> Node {
    Node::start_with(name, NodeOptions { release, ..NodeOptions::default() }).await
}

#[tokio::test]
async fn node_of_the_last_release_gets_routes_and_messages() {
    let (new, old) = (Node::start("new").await, start("old", "0.5.0").await);
    connect(&[&new, &old]).await;
    for (from, to) in [(&new, &old), (&old, &new)] {
        to.subscribe("x", 1);
        from.forward(to, "x", 1..2);
        from.until("it is acknowledged", || from.settled() == [(1, Outcome::Done)]).await;
        assert_eq!(to.mock.sequences(), [1]);
    }
}

#[tokio::test]
async fn older_node_is_refused_with_the_release_to_go_through() {
    let (new, old) = (Node::start("new").await, start("old", "0.4.0").await);
    for (from, to) in [(&new, &old), (&old, &new)] {
        let refusal = handshake::dial(&from.core, to.address, Link::Control, 1).await.map(drop).unwrap_err();
        assert!(refusal.to_string().contains("upgrade all nodes to 0.5.0 first"), "{refusal}");
    }
}
