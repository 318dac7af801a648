//! This node's part in replicating retained messages: changes from peers, and the last sync point with each peer. Never
//! sends a message.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use brokerd_base::LogLimit;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::Clock;
use brokerd_base::retain::{Change, Content, Full, Retained, RetainedWriter, Stamp, digest};
use brokerd_base::router::OnDelivered;
use mqtt::message::SharedMessage;
use parking_lot::Mutex;
use platform::hash::{HashMap, HashSet};
use tokio::sync::Notify;

use super::hot::SharedCounters;
use super::inbound::BadMessage;

/// Limit for remembered sync points: all nodes of a cluster, and some former ones.
const MAX_SYNC_POINTS: usize = 256;
/// Limit for remembered messages that this node cannot store, at 8 bytes each. Beyond it, all are forgotten and sent
/// once more.
const MAX_REJECTED: usize = 65_536;

pub struct RetainedParts {
    /// The retained messages, including those from before the restart.
    pub store: Arc<Retained>,
    /// Persists changes from peers, if retained messages are persistent.
    pub keeper: Option<Arc<dyn RetainedWriter>>,
    /// On the hybrid clock: messages deleted anywhere after this time are not in the set and never return. This is the
    /// node's start, or an earlier time from the data directory.
    pub since: u64,
    /// On the hybrid clock: when the node last ran, if it has persisted the set.
    pub ended: Option<u64>,
}

pub(crate) struct RetainedReplica {
    pub(crate) store: Arc<Retained>,
    pub(crate) keeper: Option<Arc<dyn RetainedWriter>>,
    clock: Arc<Clock>,
    pub(crate) counters: SharedCounters,
    since: AtomicU64,
    restored: Option<SyncPoint>,
    sync_points: Mutex<HashMap<Arc<str>, SyncPoint>>,
    full_log: LogLimit,
    /// Digests of topics and stamps. See [`RetainedReplica::reject`].
    rejected: Mutex<HashSet<u64>>,
    rejected_log: LogLimit,
    /// Wakes the comparing task after a link has opened.
    pub(crate) wake: Notify,
}

/// The last time when this node and a peer had the same retained messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SyncPoint {
    /// The last change of this node that was covered.
    pub(crate) serial: u64,
    pub(crate) at: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RefusedCounts {
    /// New changes that were refused, because the store is full or their clock is too far ahead.
    pub(crate) refused: usize,
    pub(crate) store_full: usize,
}

impl RetainedReplica {
    pub(crate) fn new(parts: RetainedParts, clock: Arc<Clock>, counters: SharedCounters) -> Self {
        let serial = parts.store.digests().1;
        Self {
            restored: parts.ended.map(|at| SyncPoint { serial, at }),
            since: AtomicU64::new(parts.since),
            store: parts.store,
            keeper: parts.keeper,
            clock,
            counters,
            sync_points: Mutex::default(),
            full_log: LogLimit::default(),
            rejected: Mutex::default(),
            rejected_log: LogLimit::default(),
            wake: Notify::new(),
        }
    }

    pub(crate) fn since(&self) -> u64 {
        self.since.load(Ordering::Acquire)
    }

    /// Applies changes from a peer. `done` is dropped once they are persisted, if retained messages are persistent.
    pub(crate) fn apply(
        &self,
        changes: impl IntoIterator<Item = Change>,
        done: Option<Arc<OnDelivered>>,
    ) -> RefusedCounts {
        let (mut taken, mut kept) = (RefusedCounts::default(), Vec::new());
        for change in changes {
            match self.apply_one(&change) {
                Ok(Some(what)) => kept.push(Change { what, ..change }),
                Ok(None) => {}
                Err(metric) => {
                    self.counters.add(metric, 1);
                    taken.refused += 1;
                    taken.store_full += usize::from(matches!(metric, Counter::RetainedFull));
                }
            }
        }
        if let Some(keeper) = self.keeper.as_ref().filter(|_| !kept.is_empty()) {
            let of_disk = keeper.clone();
            let tell = move |is_kept: bool| {
                // A later comparison fetches what a full disk cannot store. The publisher need not retry.
                if let (false, Some(done)) = (is_kept || of_disk.is_full(), &done) {
                    done.fail();
                }
            };
            keeper.keep(kept, Box::new(tell));
        }
        taken
    }

    /// A stamp too far ahead would win over all writes until that time (cluster-traps 7).
    fn apply_one(&self, change: &Change) -> Result<Option<Content>, Counter> {
        self.clock.merge(change.stamp.hlc).map_err(|_| Counter::RetainedUnbelieved)?;
        self.store.merge(change, self.clock.now()).map_err(|Full| {
            if let Some(count) = self.full_log.record() {
                tracing::error!(
                    count,
                    topic = &*change.topic,
                    "cannot store retained messages of other nodes: `persistence.max_retained` or `max_retained_bytes` \
                     is reached"
                );
            }
            Counter::RetainedFull
        })
    }

    /// Remembers a retained message that this node can never store, because it is invalid.
    /// Otherwise every comparison would fetch the message again.
    pub(crate) fn reject(&self, peer: &str, sent: &proto::peer::Message, bad: &BadMessage) {
        let mut unfit = self.rejected.lock();
        if unfit.len() >= MAX_REJECTED {
            unfit.clear();
        }
        unfit.insert(digest(&sent.topic, Stamp { hlc: sent.stamp, node: sent.origin }));
        drop(unfit);
        if let Some(count) = self.rejected_log.record() {
            let topic = String::from_utf8_lossy(&sent.topic);
            tracing::warn!(count, peer, %topic, "cannot store a retained message of another node: {bad}");
        }
    }

    /// Whether this node would refuse the message again. Either the message is invalid here, or its stamp is still too
    /// far ahead.
    pub(crate) fn is_rejected(&self, topic: &str, stamp: Stamp) -> bool {
        if self.clock.merge(stamp.hlc).is_err() {
            self.counters.add(Counter::RetainedUnbelieved, 1);
            return true;
        }
        let unfit = self.rejected.lock();
        !unfit.is_empty() && unfit.contains(&digest(topic.as_bytes(), stamp))
    }

    pub(crate) fn sync_point(&self, peer: &str) -> Option<SyncPoint> {
        self.sync_points.lock().get(peer).copied().or(self.restored)
    }

    pub(crate) fn has_synced(&self, peer: &str) -> bool {
        self.sync_points.lock().contains_key(peer)
    }

    /// Records that this node has everything that a peer had, including its knowledge of deletions.
    pub(crate) fn set_synced(&self, peer: &Arc<str>, agreement: SyncPoint, since: u64, horizon: u64) {
        self.since.fetch_min(since, Ordering::AcqRel);
        self.store.raise_horizon(horizon);
        let mut agreements = self.sync_points.lock();
        if agreements.len() >= MAX_SYNC_POINTS && !agreements.contains_key(peer) {
            let oldest = agreements.iter().min_by_key(|(_, agreement)| agreement.at).map(|(name, _)| name.clone());
            oldest.and_then(|name| agreements.remove(&name));
        }
        agreements.insert(peer.clone(), agreement);
    }
}

/// The change for a forwarded message that this node must also retain.
pub(crate) fn change(message: &SharedMessage, stamp: u64) -> Change {
    let what = if message.payload().is_empty() { Content::Deleted } else { Content::Message(message.clone()) };
    Change { topic: message.topic().into(), stamp: Stamp { hlc: stamp, node: message.id.origin }, what }
}
