//! Disconnects clients that wait for a store that does not respond.

use std::sync::Weak;

use brokerd_base::metrics::Metric;
use mqtt::ReasonCode;
use mqtt::session::Closing;

use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::turn::Waiting;

impl Shard {
    /// The store does not respond. Clients that wait for it are disconnected, and other nodes that wait get a refusal.
    /// Nothing is undone: the store keeps trying, and this worker's state includes the changes. When a local publisher
    /// repeats its message, the message is recognized and waits for the same batch.
    pub(crate) fn late(&mut self) {
        self.begin_turn();
        self.journal.has_failed = true;
        let held = std::mem::take(&mut self.journal.held);
        let mut waiting: Vec<SessionHandle> = held.into_iter().flat_map(|(_, held)| held).collect();
        waiting.extend(self.turn.waiting.values().filter_map(|one| match one {
            Waiting::Routed { session, .. } => Some(*session),
            _ => None,
        }));
        for session in waiting {
            if self.sessions.get(session).is_some_and(|entry| entry.conn.is_some()) {
                self.counters.inc(Metric::StoreLate);
                self.close(session.slot, Closing::Server(ReasonCode::ImplementationSpecificError));
            }
        }
        for (_, outside) in std::mem::take(&mut self.journal.outside) {
            outside.iter().filter_map(Weak::upgrade).for_each(|receipt| receipt.give_up());
        }
    }
}
