//! Flooding in a large cluster. Each test has one thread, so nothing else runs between two of its awaits.

use std::sync::Arc;

use mqtt::{Message, Qos};

use super::node::{Node, connect};
use crate::cluster::messages::queue::Queue;
use crate::router::{Forward, Outbound, PeerSet, Share, Ticket};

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

/// Floods a message to one peer. Returns whether all messages for that peer have left.
fn flood(from: &Node, to: &Node, sequence: u64, is_guess: bool) -> bool {
    let mut message = Message::new("t", &[], b"payload");
    (message.id.sequence, message.qos) = (sequence, Qos::AtLeastOnce);
    let (slot, ticket) = (from.slot(to), Some(Ticket { worker: 0, token: sequence }));
    let share = Some(Arc::new(Share { flooded: PeerSet::default().with(slot), is_guess, ..Share::default() }));
    from.core.forward(slot, &mut vec![Outbound { message: Arc::new(message), ticket, share, retained_at: 0 }]);
    from.core.hot.with_queue(slot, |queue: &mut Queue| queue.is_all_sent()).0
}

#[tokio::test]
async fn flooded_copies_gather_and_arrive_in_order() {
    let nodes = cluster(10).await;
    let [a, b, ..] = &nodes[..] else { unreachable!() };
    assert!(!flood(a, b, 1, true) && !flood(a, b, 2, true));
    assert!(flood(a, b, 3, false), "a message for a known subscriber takes them along");
    assert!(!flood(a, b, 4, true));
    a.until("the last one has left by itself", || a.settled().len() == 5).await;
    assert_eq!(b.post.sequences(), [1, 2, 3, 4]);
    assert!((5..1_000).any(|sequence| flood(a, b, sequence, true)), "a full frame leaves at once");
}

#[tokio::test]
async fn small_cluster_floods_at_once() {
    let nodes = cluster(3).await;
    assert!(flood(&nodes[0], &nodes[1], 1, true));
}
