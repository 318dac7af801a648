//! This node's part in replicating retained messages: changes from peers, and the last sync point with each peer. Never
//! sends a message.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use brokerd_base::metrics::Metric;
use brokerd_base::registry::Clock;
use brokerd_base::retain::{Change, Full, Keeper, Retained, Stamp, What, digest};
use brokerd_base::router::OnDelivered;
use mqtt::message::SharedMessage;
use parking_lot::Mutex;
use platform::hash::{HashMap, HashSet};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::hot::Tally;
use super::inbound::BadMessage;
use crate::quiet::Quiet;

/// Limit for remembered sync points: all nodes of a cluster, and some former ones.
const AGREEMENTS: usize = 256;
/// Limit for remembered messages that this node cannot store, at 8 bytes each. Beyond it, all are forgotten and sent
/// once more.
const UNFIT: usize = 65_536;

pub struct RetainedParts {
    /// The retained messages, including those from before the restart.
    pub store: Arc<Retained>,
    /// Persists changes from peers, if retained messages are persistent.
    pub keeper: Option<Arc<dyn Keeper>>,
    /// On the hybrid clock: messages deleted anywhere after this time are not in the set and never return. This is the
    /// node's start, or an earlier time from the data directory.
    pub since: u64,
    /// On the hybrid clock: when the node last ran, if it has persisted the set.
    pub ended: Option<u64>,
}

pub(crate) struct Replica {
    pub(crate) store: Arc<Retained>,
    pub(crate) keeper: Option<Arc<dyn Keeper>>,
    clock: Arc<Clock>,
    pub(crate) tally: Tally,
    since: AtomicU64,
    restored: Option<Agreement>,
    agreements: Mutex<HashMap<Arc<str>, Agreement>>,
    said_full: Quiet,
    /// Digests of topics and stamps. See [`Replica::cannot_take`].
    unfit: Mutex<HashSet<u64>>,
    said_unfit: Quiet,
    /// Wakes the comparing task after a link has opened.
    pub(crate) wake: Notify,
}

/// The last time when this node and a peer had the same retained messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Agreement {
    /// The last change of this node that was covered.
    pub(crate) serial: u64,
    pub(crate) at: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Taken {
    pub(crate) new: usize,
    /// New changes that were refused, because the store is full or their clock is too far ahead.
    pub(crate) refused: usize,
    pub(crate) without_room: usize,
}

impl Replica {
    pub(crate) fn new(parts: RetainedParts, clock: Arc<Clock>, tally: Tally) -> Self {
        let serial = parts.store.digests().1;
        Self {
            restored: parts.ended.map(|at| Agreement { serial, at }),
            since: AtomicU64::new(parts.since),
            store: parts.store,
            keeper: parts.keeper,
            clock,
            tally,
            agreements: Mutex::default(),
            said_full: Quiet::default(),
            unfit: Mutex::default(),
            said_unfit: Quiet::default(),
            wake: Notify::new(),
        }
    }

    pub(crate) fn keeper(&self) -> Option<Arc<dyn Keeper>> {
        self.keeper.clone()
    }

    pub(crate) fn since(&self) -> u64 {
        self.since.load(Ordering::Acquire)
    }

    /// Applies changes from a peer. `done` is dropped once they are persisted, if retained messages are persistent.
    pub(crate) fn take(&self, changes: impl IntoIterator<Item = Change>, done: Option<Arc<OnDelivered>>) -> Taken {
        let (mut taken, mut kept) = (Taken::default(), Vec::new());
        for change in changes {
            match self.take_one(&change) {
                Ok(Some(what)) => kept.push(Change { what, ..change }),
                Ok(None) => {}
                Err(metric) => {
                    self.tally.add(metric, 1);
                    taken.refused += 1;
                    taken.without_room += usize::from(matches!(metric, Metric::RetainedFull));
                }
            }
        }
        taken.new = kept.len();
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
    fn take_one(&self, change: &Change) -> Result<Option<What>, Metric> {
        self.clock.merge(change.stamp.hlc).map_err(|_| Metric::RetainedUnbelieved)?;
        self.store.merge(change, self.clock.now()).map_err(|Full| {
            if self.said_full.allows(Instant::now()) {
                tracing::error!(
                    topic = &*change.topic,
                    "cannot store retained messages of other nodes: `persistence.max_retained` or `max_retained_bytes` \
                     is reached"
                );
            }
            Metric::RetainedFull
        })
    }

    /// Remembers a retained message that this node can never store, because its `mqtt.max_packet_size` is lower.
    /// Otherwise every comparison would fetch the message again.
    pub(crate) fn cannot_take(&self, peer: &str, sent: &proto::peer::Message, bad: &BadMessage) {
        let mut unfit = self.unfit.lock();
        if unfit.len() >= UNFIT {
            unfit.clear();
        }
        unfit.insert(digest(&sent.topic, Stamp { hlc: sent.stamp, node: sent.origin }));
        drop(unfit);
        if self.said_unfit.allows(Instant::now()) {
            let topic = String::from_utf8_lossy(&sent.topic);
            tracing::warn!(peer, %topic, "cannot store a retained message of another node: {bad}");
        }
    }

    /// Lets the next comparison fetch the messages that were too large.
    pub(crate) fn forget_unfit(&self) {
        self.unfit.lock().clear();
    }

    /// Whether this node would refuse the message again. Either the message is invalid here, or its stamp is still too
    /// far ahead.
    pub(crate) fn is_unfit(&self, topic: &str, stamp: Stamp) -> bool {
        if self.clock.merge(stamp.hlc).is_err() {
            self.tally.add(Metric::RetainedUnbelieved, 1);
            return true;
        }
        let unfit = self.unfit.lock();
        !unfit.is_empty() && unfit.contains(&digest(topic.as_bytes(), stamp))
    }

    pub(crate) fn agreement(&self, peer: &str) -> Option<Agreement> {
        self.agreements.lock().get(peer).copied().or(self.restored)
    }

    pub(crate) fn has_agreed(&self, peer: &str) -> bool {
        self.agreements.lock().contains_key(peer)
    }

    /// Records that this node has everything that a peer had, including its knowledge of deletions.
    pub(crate) fn agreed(&self, peer: &Arc<str>, agreement: Agreement, since: u64, horizon: u64) {
        self.since.fetch_min(since, Ordering::AcqRel);
        self.store.raise_horizon(horizon);
        let mut agreements = self.agreements.lock();
        if agreements.len() >= AGREEMENTS && !agreements.contains_key(peer) {
            let oldest = agreements.iter().min_by_key(|(_, agreement)| agreement.at).map(|(name, _)| name.clone());
            oldest.and_then(|name| agreements.remove(&name));
        }
        agreements.insert(peer.clone(), agreement);
    }
}

/// The change for a forwarded message that this node must also retain.
pub(crate) fn change(message: &SharedMessage, stamp: u64) -> Change {
    let what = if message.payload().is_empty() { What::Deleted } else { What::Message(message.clone()) };
    Change { topic: message.topic().into(), stamp: Stamp { hlc: stamp, node: message.id.origin }, what }
}
