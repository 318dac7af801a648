//! Sessions whose queues fill up, and the publishers that wait for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use brokerd_base::router::{OnDelivered, Ticket};
use mqtt::Time;
use parking_lot::Mutex;
use platform::hash::HashMap;

use crate::worker::sessions::table::SessionHandle;
use crate::worker::sessions::timers::Timers;

/// Such sessions of all workers, for publishers.
#[derive(Default)]
pub(crate) struct AllBacklogs {
    /// Usually 0, and then nobody takes the lock.
    pub(crate) count: AtomicUsize,
    pub(crate) sessions: Mutex<HashMap<(u16, u32), WaitingPublishers>>,
}

impl AllBacklogs {
    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
pub(crate) struct WaitingPublishers {
    pub(crate) is_nearly_full: bool,
    pub(crate) tickets: Vec<Ticket>,
}

/// Such sessions of one worker.
#[derive(Default)]
pub(crate) struct Backpressure {
    pub(crate) sessions: HashMap<u32, Flow>,
    pub(crate) until: Timers,
    /// Full queues that refuse messages, with the filters of this in the index.
    pub(crate) full: HashMap<u32, Vec<Arc<str>>>,
    /// Shared group members with waiting messages, and whether their groups skip them.
    pub(crate) members: HashMap<SessionHandle, bool>,
    /// Sessions whose queues grew in this turn, and whether they are half full.
    pub(crate) to_watch: Vec<(u32, bool)>,
}

pub(crate) struct Flow {
    /// When to check the session again. Timers with another time are stale.
    pub(crate) until: Time,
    /// How many messages it must have been sent by then, so that publishers continue to wait.
    pub(crate) due: u64,
    /// Bytes taken since the last check. This counts too, because large messages are few.
    pub(crate) taken: usize,
    /// Whether the session is slow, so that no publisher waits for it.
    pub(crate) is_slow: bool,
    pub(crate) held: Vec<Arc<OnDelivered>>,
}

impl Backpressure {
    pub(crate) fn took(&mut self, slot: u32, bytes: usize) {
        if let Some(flow) = self.sessions.get_mut(&slot) {
            flow.taken += bytes;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.is_empty() && self.full.is_empty()
    }
}
