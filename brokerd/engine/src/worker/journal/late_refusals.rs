//! A store can refuse a message after other queues have taken it. These tables let the copies leave their queues again, so
//! that the publisher's repeat does not push an accepted message out.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};

use mqtt::{MessageId, Qos};
use parking_lot::Mutex;
use platform::hash::HashSet;
use tokio::sync::Notify;

use crate::worker::sessions::table::SessionHandle;

/// Beyond these limits, a refused message stays in its queues.
const MAX_ENTRIES: usize = 65_536;
const MAX_REFUSALS: usize = 65_536;

/// The last entries of a worker's stored queues. A queue does not keep the ids of its messages in memory.
#[derive(Default)]
pub(crate) struct RecentEntries(VecDeque<(MessageId, SessionHandle, u64)>);

impl RecentEntries {
    pub(crate) fn add(&mut self, id: MessageId, session: SessionHandle, seq: u64) {
        if self.0.len() == MAX_ENTRIES {
            self.0.pop_front();
        }
        self.0.push_back((id, session, seq));
    }

    pub(crate) fn find(&self, ids: &HashSet<MessageId>) -> Vec<(SessionHandle, u64)> {
        self.0.iter().filter(|(id, ..)| ids.contains(id)).map(|(_, session, seq)| (*session, *seq)).collect()
    }
}

/// The publications of this node that were routed, and then refused.
#[derive(Default)]
pub(crate) struct LateRefusals {
    ids: Mutex<Vec<(MessageId, Qos)>>,
    added: Notify,
    /// Counts each of them until all nodes have been told.
    open: AtomicUsize,
    /// Notified when a worker has rows in its `Evictions`.
    pub(crate) evicted: Notify,
}

impl LateRefusals {
    /// Returns false if too many are waiting.
    pub(crate) fn add(&self, id: MessageId, qos: Qos) -> bool {
        let mut ids = self.ids.lock();
        if ids.len() == MAX_REFUSALS {
            return false;
        }
        ids.push((id, qos));
        self.open.fetch_add(1, Ordering::AcqRel);
        self.added.notify_one();
        true
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.open.load(Ordering::Acquire) == 0
    }

    pub(crate) fn close(&self, count: usize) {
        self.open.fetch_sub(count, Ordering::AcqRel);
    }

    pub(crate) async fn take(&self) -> Vec<(MessageId, Qos)> {
        self.added.notified().await;
        std::mem::take(&mut self.ids.lock())
    }
}
