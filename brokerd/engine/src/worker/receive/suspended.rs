//! Closes all connections after this node was suspended. Their clients may have repeated their unacknowledged messages
//! on other nodes, and sent later ones. Whatever waits in the sockets would overwrite those.

use brokerd_base::metrics::Metric;
use mqtt::ReasonCode;
use mqtt::session::Closing;

use crate::worker::shard::Shard;

impl Shard {
    /// Call this between a read and the use of its bytes, because a pause can begin at any moment.
    #[inline]
    pub(crate) fn close_all_after_pause(&mut self) {
        if self.shared.settings.has_replicas {
            let pause = self.shared.forward.last_pause();
            if std::mem::replace(&mut self.wakeup.last_pause, pause) != pause {
                self.close_all_unread();
            }
        }
    }

    #[cold]
    fn close_all_unread(&mut self) {
        self.begin_turn();
        let mut slots = Vec::new();
        self.sessions.walk(0, usize::MAX, |slot, entry| slots.extend(entry.conn.is_some().then_some(slot)));
        if !slots.is_empty() {
            tracing::warn!(connections = slots.len(), "this node was suspended: closing its connections unread");
        }
        self.counters.add(Metric::PauseClosed, slots.len() as u64);
        for slot in slots {
            self.close(slot, Closing::Server(ReasonCode::ServerBusy));
        }
    }
}
