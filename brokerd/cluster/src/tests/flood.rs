//! Flooding in a large cluster. Each test has one thread, so nothing else runs between two of its awaits.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::router::{Forward, Outbound, PeerSet, Share, Ticket};
use mqtt::{Message, Qos};
use tokio::time::Instant;

use super::node::{Node, connect};
use crate::messages::queue::Queue;
use crate::peering::serve;

async fn cluster(size: usize) -> Vec<Node> {
    let mut nodes = Vec::new();
    for number in 0..size {
        nodes.push(Node::start(&format!("n{number}")).await);
    }
    connect(&nodes.iter().collect::<Vec<_>>()).await;
    nodes[1].subscribe("t", 1);
    // The link's task has opened the link for the workers once it has sent something.
    nodes[0].forward(&nodes[1], "other", 0..1);
    nodes[0].until("it is acknowledged", || nodes[0].settled().len() == 1).await;
    nodes
}

/// Floods a message to one peer. Returns whether all messages for that peer were sent.
fn flood(from: &Node, to: &Node, sequence: u64, is_guess: bool) -> bool {
    let mut message = Message::new("t", &[], b"payload");
    (message.id.sequence, message.qos) = (sequence, Qos::AtLeastOnce);
    let (slot, ticket) = (from.slot(to), Some(Ticket::new(0, sequence)));
    let share = Some(Arc::new(Share { flooded: PeerSet::default().with(slot), is_guess, ..Share::default() }));
    from.core.forward(slot, &mut vec![Outbound { message: Arc::new(message), ticket, share, retained_at: 0 }]);
    from.core.hot.with_queue(slot, |queue: &mut Queue| queue.is_all_sent()).0
}

#[tokio::test]
async fn flooded_messages_are_batched_in_order() {
    let nodes = cluster(10).await;
    let [a, b, ..] = &nodes[..] else { unreachable!() };
    assert!(!flood(a, b, 1, true) && !flood(a, b, 2, true));
    assert!(flood(a, b, 3, false), "a message for a known subscriber takes them along");
    assert!(!flood(a, b, 4, true));
    a.until("the last one has left by itself", || a.settled().len() == 5).await;
    assert_eq!(b.mock.sequences(), [1, 2, 3, 4]);
    assert!((5..1_000).any(|sequence| flood(a, b, sequence, true)), "a full frame leaves at once");
}

#[tokio::test]
async fn small_cluster_floods_at_once() {
    let nodes = cluster(3).await;
    assert!(flood(&nodes[0], &nodes[1], 1, true));
}

/// Simulates a stall of one second.
fn stall(node: &Node) {
    let now = node.core.time().0;
    node.core.stalls.tick(now + 1, Duration::ZERO);
    node.core.stalls.tick(now + 1_001, Duration::ZERO);
}

#[tokio::test]
async fn stall_in_large_cluster_extends_leases() {
    let nodes = cluster(10).await;
    let [a, b, ..] = &nodes[..] else { unreachable!() };
    let has_long_lease = || {
        stall(a);
        b.core.hot.is_in_sync(b.slot(a), Instant::now() + a.core.lease)
    };
    b.until("its lease has a grace", has_long_lease).await;
    assert_eq!(a.core.request_grace(), a.core.parts.settings.down_after);
    assert!(a.count("cluster.lease.prolonged") > 0);
    assert!(a.core.was_suspended(), "it must not take its own leases for a sign that all is well");
}

#[tokio::test]
async fn stall_in_small_cluster_keeps_leases() {
    let nodes = cluster(3).await;
    stall(&nodes[0]);
    assert_eq!(nodes[0].core.grace(), nodes[0].core.parts.settings.down_after);
    assert_eq!(nodes[0].core.request_grace(), Duration::ZERO);
    assert_eq!(serve::grant_lease(&nodes[0].core, &nodes[0].peer(&nodes[1]), 0).grace_ms, 0);
}
