//! Clients choose the length of their ids and messages. Requests about many of them must still fit a link.
use super::*;

/// With three registrars, each gets more ids than one frame can carry.
const COUNT: usize = 450;

impl Sim {
    fn oversized_count(&self) -> usize {
        self.net.oversized.load(Ordering::Relaxed)
    }
}

#[tokio::test(start_paused = true)]
async fn longest_ids_are_announced_and_released() {
    let mut sim = Sim::start(&["a", "b"]).await;
    let ids: Vec<String> = (0..COUNT).map(|n| format!("{n:05}{}", "x".repeat(65_530))).collect();
    for id in &ids {
        sim.claim("a", id).await;
    }
    sim.add("c", Duration::ZERO);
    sim.set_views(&["a", "b", "c"]);
    sim.settle().await;
    assert_eq!((sim.oversized_count(), sim.is_fully_announced()), (0, true), "a joiner hears of all");
    for id in &ids {
        sim.nodes["a"].claims.withdraw(&id.as_str().into(), sim.owners(id)[0].1);
        sim.end_session("a", id);
    }
    sim.settle().await;
    let rows: Vec<usize> = sim.nodes.values().map(|node| node.claims.rows()).collect();
    assert_eq!((sim.oversized_count(), rows), (0, vec![0; 3]));
}

#[tokio::test(start_paused = true)]
async fn relayed_messages_keep_their_order() {
    let sim = Sim::start(&["a", "b"]).await;
    sim.claim("a", "pump").await;
    let entries: Vec<Bytes> = (0..40).map(|n| vec![n; 300_000].into()).collect();
    let relayed = Relayed { client_id: "pump".into(), sid: 1, entries: entries.clone() };
    assert!(sim.nodes["b"].claims.relay(relayed).await);
    assert!(*sim.nodes["a"].sessions.4.lock() == entries, "all of them");
    assert_eq!(sim.oversized_count(), 0);
}
