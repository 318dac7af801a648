//! Closes the connections whose client certificates are in the revocation lists of their listeners.

use brokerd_base::metrics::Metric;
use mqtt::ReasonCode;

use super::leftovers;
use crate::worker::shard::Shard;
use crate::worker::shard::refusals::REVOKED;
use crate::worker::shard::workers::Workers;

/// Sessions checked per turn. Each needs its certificates parsed.
const PAGE: usize = 200;
/// Connections closed per turn, because other clients wait meanwhile.
const MAX_CLOSED: u64 = 100;

impl Workers {
    /// Returns the number of closed connections.
    pub(crate) async fn close_revoked_connections(&self) -> u64 {
        let mut closed = 0;
        for worker in self.numbers() {
            let mut place = Some(0);
            while let Some(from) = place {
                let Ok((next, more)) = self.ask_a_piece(worker, move |shard| shard.close_revoked_page(from)).await
                else {
                    break; // the node is stopping
                };
                (place, closed) = (next, closed + more);
            }
        }
        closed
    }
}

impl Shard {
    fn close_revoked_page(&mut self, place: u32) -> (Option<u32>, u64) {
        self.begin_turn();
        let (mut slots, mut closed) = (Vec::new(), 0);
        let next = self.sessions.walk(place, PAGE, |slot, _| slots.push(slot));
        for slot in slots {
            if closed >= MAX_CLOSED {
                return (Some(slot), closed);
            }
            let conn = self.sessions.at(slot).and_then(|entry| entry.conn.as_ref());
            if conn.is_some_and(|conn| conn.connected.is_revoked(&conn.transport)) {
                self.counters.inc(Metric::TlsRevoked);
                self.log_closed_client(slot, &REVOKED);
                self.say_and_drop(slot, ReasonCode::NotAuthorized);
                closed += 1;
            }
            leftovers::drop_will(self, slot);
        }
        if next.is_none() {
            leftovers::drop_delayed(self, &|_, _, _| true);
        }
        (next, closed)
    }
}
