//! The wills and delayed messages that this node has recently given to its queues. After a crash of their node, several
//! others may repeat them.
//! docs/contributing/decisions/0073-a-will-keeps-its-source-until-it-is-safe.md

use brokerd_base::registry::Recent;
use mqtt::MessageId;
use parking_lot::Mutex;

use crate::worker::sessions::table::SessionHandle;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum WillReceiver {
    /// A session that is loaded again has a new handle, because its stored queue may lack the will.
    Session { worker: u16, session: SessionHandle },
    /// The hash of its filter.
    Group(u64),
}

/// All workers share this, because a group has members on each.
#[derive(Default)]
pub(crate) struct QueuedWills(Mutex<Option<Recent<(MessageId, WillReceiver), ()>>>);

impl QueuedWills {
    pub(crate) fn contains(&self, will: MessageId, receiver: WillReceiver) -> bool {
        self.0.lock().as_ref().is_some_and(|recent| recent.get(&(will, receiver)).is_some())
    }

    pub(crate) fn insert(&self, will: MessageId, receiver: WillReceiver) {
        self.0.lock().get_or_insert_default().note((will, receiver), ());
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }
}
