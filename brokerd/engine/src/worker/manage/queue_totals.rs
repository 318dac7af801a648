//! Counts the messages that this node holds for clients. A worker visits a limited number of sessions per turn.

use crate::worker::manage::view::QueueTotals;
use crate::worker::parts::queue_space::QueueUsage;
use crate::worker::sessions::entry::Entry;
use crate::worker::shared::Shared;
use crate::worker::workers::Workers;

impl Workers {
    /// What the queues of persistent sessions and bridges take of their quota. Visits no session.
    #[must_use]
    pub fn queue_usage(&self) -> QueueUsage {
        self.queue_space.usage()
    }

    /// The value of `node.max_memory` that is in force; 0 is no limit.
    #[must_use]
    pub fn max_memory(&self) -> u64 {
        self.queue_space.max_memory.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Adds up all sessions, so do not call this for each request.
    pub async fn held(&self) -> QueueTotals {
        let row = |entry: &Entry, _: &Shared, rows: &mut Vec<_>| {
            let (messages, bytes) = entry.session.held();
            let in_flight = entry.session.depths().0;
            if messages + in_flight > 0 {
                rows.push(QueueTotals { in_flight: in_flight as u64, messages: messages as u64, bytes: bytes as u64 });
            }
        };
        let mut held = QueueTotals::default();
        let add = |page: Vec<QueueTotals>| {
            for of_session in page {
                held.in_flight += of_session.in_flight;
                held.messages += of_session.messages;
                held.bytes += of_session.bytes;
            }
        };
        self.for_each_page(row, add).await;
        held
    }
}
