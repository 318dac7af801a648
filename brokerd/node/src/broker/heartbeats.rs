//! Heartbeats in a shared store. A node that still writes them is alive and keeps its sessions, even if its peers
//! cannot reach it. Compares no clocks of two nodes: only a change of the heartbeat counts.

use std::collections::BTreeMap;
use std::time::Duration;

use brokerd_base::registry::Clock;
use store::{Batch, Op, Retained, Stamp, Store, StoreError};
use tokio::time::{Instant, MissedTickBehavior};

const INTERVAL: Duration = Duration::from_secs(1);
const REJOIN_INTERVAL: Duration = Duration::from_millis(10);
/// A node without a new heartbeat for this time counts as silent.
const TIMEOUT: Duration = Duration::from_millis(2_500);
/// A node that has written for this long has had the time to meet its peers.
const STEADY_AFTER: Duration = Duration::from_secs(2);
/// After this time, the other nodes have seen a new node as steady.
pub(super) const DISCOVERY_TIME: Duration = STEADY_AFTER.saturating_add(INTERVAL.saturating_mul(3));
/// Heartbeats are stored like deleted retained messages. Their names contain a wildcard, so no client can publish to
/// them.
const TOPIC_PREFIX: &str = "+/node/";
/// The start of every heartbeat name, which is not a valid topic. Stores keep these names together, directly after it.
const SCAN_START: &str = "+";
const PAGE_SIZE: usize = 256;

/// Writes heartbeats while it is polled. If the store fails, the node rightly counts as silent.
pub(super) async fn run_writer(store: &Store, node: &str, clock: &Clock, has_left: impl Fn() -> bool) {
    let topic: Box<str> = format!("{TOPIC_PREFIX}{node}").into();
    // The store accepts only increasing stamps, even if this node's clock was set back.
    let mut last = 0;
    let mut was_outside = false;
    let mut interval = tokio::time::interval(INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        // A node that has joined again gets sessions at once. A starting node must not take it for one that has left.
        let rejoined = async {
            while has_left() {
                tokio::time::sleep(REJOIN_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            _ = interval.tick() => {}
            () = rejoined, if was_outside => {}
        }
        if last == 0 {
            let mut heartbeats = Heartbeats::default();
            let looked = heartbeats.poll(store).await;
            last = heartbeats.seen.get(node).map_or(0, |seen| seen.stamp.hlc);
            if looked.is_err() {
                continue; // the store would not accept a heartbeat either
            }
        }
        last = clock.above(last);
        was_outside = has_left();
        let stamp = Stamp { hlc: last, node: was_outside.into() };
        let op = Op::PutRetained { topic: topic.clone(), stamp, message: None, expires_at: None };
        let _ = store.submit(Batch { ops: vec![op], done: Box::new(|_| ()) });
    }
}

struct Seen {
    /// Its field `node` is 1 if the writer has left its cluster.
    stamp: Stamp,
    changed_at: Instant,
    /// Since when the node has never been silent.
    running_since: Instant,
}

/// The heartbeats of all nodes, as this one has seen them.
#[derive(Default)]
pub(super) struct Heartbeats {
    seen: BTreeMap<String, Seen>,
    last_poll: Option<Instant>,
}

impl Heartbeats {
    pub(super) async fn poll(&mut self, store: &Store) -> Result<(), StoreError> {
        if self.last_poll.is_some_and(|last| last.elapsed() < INTERVAL) {
            return Ok(());
        }
        self.last_poll = Some(Instant::now());
        let mut after = Some(SCAN_START.into());
        while after.is_some() {
            let page = store.scan_retained(after, PAGE_SIZE).await?;
            let are_more = page.items.iter().all(|sign| sign.topic.starts_with(SCAN_START));
            after = page.next.filter(|_| are_more);
            page.items.iter().for_each(|sign| self.record(sign));
        }
        Ok(())
    }

    /// Lets the next [`Self::poll`] read the store, however recent the last one is.
    pub(super) const fn poll_at_once(&mut self) {
        self.last_poll = None;
    }

    fn record(&mut self, sign: &Retained) {
        let Some(node) = sign.topic.strip_prefix(TOPIC_PREFIX) else { return };
        let now = Instant::now();
        let known =
            self.seen.entry(node.to_owned()).or_insert(Seen { stamp: sign.stamp, changed_at: now, running_since: now });
        if known.stamp < sign.stamp {
            if known.changed_at.elapsed() >= TIMEOUT {
                known.running_since = now;
            }
            known.stamp = sign.stamp;
            known.changed_at = now;
        }
    }

    pub(super) fn is_steady(&self, node: &str) -> bool {
        !self.is_silent(node)
            && self.seen.get(node).is_some_and(|seen| seen.changed_at >= seen.running_since + STEADY_AFTER)
    }

    pub(super) fn has_left(&self, node: &str) -> bool {
        self.seen.get(node).is_some_and(|seen| seen.stamp.node == 1)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.seen.keys().map(String::as_str)
    }

    /// Whether a node no longer writes. This includes nodes without any heartbeat.
    pub(super) fn is_silent(&self, node: &str) -> bool {
        self.seen.get(node).is_none_or(|seen| seen.changed_at.elapsed() >= TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn node_without_new_heartbeats_is_silent() {
        let here = tokio::runtime::Handle::current();
        let store = Store::remote(store::shared_memory(), store::Settings::default(), &here);
        let sign = async |node: &str, hlc| {
            let (topic, stamp) = (format!("{TOPIC_PREFIX}{node}").into(), Stamp { hlc, node: 0 });
            let ops = vec![Op::PutRetained { topic, stamp, message: None, expires_at: None }];
            store.submit(Batch { ops, done: Box::new(|result| drop(result.unwrap())) }).unwrap();
            store.flush().await.unwrap();
        };
        for number in 0..2 * PAGE_SIZE {
            sign(&format!("gone-{number}"), 1).await;
        }
        sign("here", 1).await;
        let mut heartbeats = Heartbeats::default();
        assert!(heartbeats.is_silent("here"), "never seen");
        for second in 2..6 {
            heartbeats.poll(&store).await.unwrap();
            assert!(!heartbeats.is_silent("here"));
            tokio::time::advance(INTERVAL).await;
            sign("here", second).await;
        }
        heartbeats.poll(&store).await.unwrap();
        assert!(!heartbeats.is_silent("here") && heartbeats.is_silent("gone-1"));
        assert!(heartbeats.is_steady("here") && !heartbeats.is_steady("gone-1"));
        tokio::time::advance(TIMEOUT).await;
        heartbeats.poll(&store).await.unwrap();
        assert!(heartbeats.is_silent("here"));
    }
}
