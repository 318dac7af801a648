//! What this node knows about full disks, and about the members that have copies of its unwritten messages.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use brokerd_base::router::Outbound;
use mqtt::MessageId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::core::Core;
use super::peer::Peer;

/// The name and generation of a peer.
pub(crate) type Process = (Arc<str>, u64);

/// For each message, whether this node's store may have it only in memory.
pub(crate) type FindUnwritten = Box<dyn Fn(&[MessageId]) -> Vec<bool> + Send + Sync>;

/// The messages of the last seconds, and those in the overflow.
#[derive(Default)]
pub(crate) struct OwnCopies {
    pub(crate) added: Mutex<Vec<OwnMessage>>,
    pub(crate) was_added: Notify,
    pub(crate) was_refused: Notify,
    pub(crate) uncopied: AtomicUsize,
    /// The start of the last round after which peers had all unwritten messages.
    pub(crate) copied_until: Mutex<Option<Instant>>,
    /// The peers that have stopped while the disk was full, and so have stored their copies.
    pub(crate) stopped: Mutex<BTreeSet<Process>>,
    /// Locked for a whole round.
    pub(crate) watched: tokio::sync::Mutex<Vec<OwnMessage>>,
}

pub(crate) struct OwnMessage {
    pub(crate) outbound: Outbound,
    pub(crate) routed_at: Instant,
    pub(crate) is_unwritten: bool,
    /// The last peer that has taken a copy.
    pub(crate) holder: Option<Process>,
}

impl OwnCopies {
    /// The unwritten messages without a copy on a peer, and those that no round has checked yet.
    pub(crate) fn uncopied(&self) -> u64 {
        self.uncopied.load(Relaxed) as u64
    }

    pub(crate) fn add(&self, outbound: Outbound, holder: Option<Process>) {
        self.uncopied.fetch_add(1, Relaxed);
        self.added.lock().push(OwnMessage { outbound, routed_at: Instant::now(), is_unwritten: false, holder });
        self.was_added.notify_one();
    }
}

/// A peer's last word that its disk is full.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FullDiskReport {
    pub(crate) at: Instant,
    pub(crate) generation: u64,
    pub(crate) is_stopping: bool,
}

pub(crate) fn is_disk_full(core: &Core) -> bool {
    !core.parts.mode.has_database() && core.replica.keeper.as_ref().is_some_and(|store| store.is_full())
}

pub(crate) fn record_stop(core: &Core, peer: &Peer, generation: u64) {
    if is_disk_full(core) {
        core.own_copies.stopped.lock().insert((peer.name.clone(), generation));
    }
}
