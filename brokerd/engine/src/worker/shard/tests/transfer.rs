//! Transfers of a session between nodes with separate stores.

use std::sync::atomic::{AtomicUsize, Ordering};

use brokerd_base::registry::{Boxed, Claim, Epoch, Fetch, Fetched, Grant, LastWill, LocalSessions, Refusal};

use super::packets::*;
use super::*;

/// The registry of a node whose peer has every session.
struct PeerRegistry {
    other: Workers,
    clock: Clock,
    max_page_bytes: AtomicUsize,
}

impl ClusterRegistry for PeerRegistry {
    fn claim(&self, claim: Claim) -> Boxed<'_, Result<Grant, Refusal>> {
        let epoch = Epoch(self.clock.above(claim.known.0));
        Box::pin(std::future::ready(Ok(Grant { epoch, previous: Some("there".to_owned()) })))
    }
    fn release(&self, _: &Arc<str>, _: Epoch) {}
    fn fetch(&self, _: String, fetch: Fetch) -> Boxed<'_, Option<Fetched>> {
        Box::pin(async move {
            let fetched = self.other.fetched(fetch).await;
            if let Fetched::Page(page) = &fetched {
                let messages = page.messages.iter().map(|message| message.entry.len());
                self.max_page_bytes.fetch_max(page.record.len() + messages.sum::<usize>(), Ordering::Relaxed);
            }
            Some(fetched)
        })
    }
}

#[test]
fn many_subscriptions_move_in_pages() {
    let there = Node::new(&[]);
    let clock = Clock::new(0, Duration::from_secs(60));
    let beside = Arc::new(PeerRegistry { other: there.workers.clone(), clock, max_page_bytes: AtomicUsize::new(0) });
    let here = Node::with_dependencies(&[], |_| Arc::new(StandaloneForward), beside.clone(), None);
    let persistent = || Connect { client_id: "panel", ..Connect::persistent(V5) };
    let mut panel = there.client(persistent());
    for number in 0..20 {
        panel.subscribe(&format!("{number}/{}", "x".repeat(60_000)), 1);
    }
    panel.subscribe("t", 1);
    drop(panel);
    there.wait_until("away", || there.session_counts() == (1, 0));
    let mut pump = there.connect_as("pump");
    for (id, text) in [(1, "small".to_owned()), (2, "y".repeat(300_000))] {
        pump.send(publish(V5, Q1, id, &text));
        assert!(pump.line().starts_with(&format!("PUBACK #{id}")));
    }
    let mut panel = here.client(persistent());
    let came: Vec<usize> = panel.lines_without_ids().iter().map(String::len).collect();
    assert_eq!(came, ["PUBLISH t=small q1".len(), "PUBLISH t= q1".len() + 300_000]);
    assert_eq!(here.with_entry("panel", |entry| entry.session.subscriptions().count()), Some(21));
    let longest = beside.max_page_bytes.load(Ordering::Relaxed);
    assert!(longest <= 256 << 10, "a page of {longest} bytes");
}

/// The registry of a node whose wills wait for another node.
struct SlowWillRegistry(tokio::sync::Semaphore, AtomicUsize);

impl ClusterRegistry for SlowWillRegistry {
    fn claim(&self, _: Claim) -> Boxed<'_, Result<Grant, Refusal>> {
        Box::pin(std::future::ready(Ok(Grant { epoch: Epoch(7), previous: None })))
    }
    fn release(&self, _: &Arc<str>, _: Epoch) {}
    fn entrust(&self, _: LastWill) -> Boxed<'_, ()> {
        self.1.fetch_add(1, Ordering::Relaxed);
        Box::pin(async { drop(self.0.acquire().await) })
    }
}

/// A registrar that has missed the grant would otherwise leave the client's previous connection open.
#[test]
fn connect_in_progress_is_announced() {
    let elsewhere = Arc::new(SlowWillRegistry(tokio::sync::Semaphore::new(0), AtomicUsize::new(0)));
    let node = Node::with_dependencies(&["node.workers=1"], |_| Arc::new(StandaloneForward), elsewhere.clone(), None);
    let announced = || {
        let (rows, _) = node.runtime.block_on(node.workers.owned(0, 100));
        rows.into_iter().map(|row| (row.client_id.to_string(), row.epoch, row.holder)).collect::<Vec<_>>()
    };
    let mut pump = node.unconnected_client(V5);
    pump.send(Connect { client_id: "pump", clean: true, ..Connect::new(V5) }.will(0).bytes());
    node.wait_until("entrusting", || elsewhere.1.load(Ordering::Relaxed) == 1);
    let before_connack = announced();
    elsewhere.0.add_permits(1);
    assert!(pump.line().starts_with("CONNACK"));
    assert_eq!(announced().len(), 1);
    assert_eq!(before_connack, announced());
}
