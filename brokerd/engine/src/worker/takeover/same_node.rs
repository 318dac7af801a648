//! Takes over a session on the same node: closes the old connection and prepares the session for the new one.

use brokerd_base::metrics::Metric;
use mqtt::ReasonCode;

use crate::worker::shard::Shard;

impl Shard {
    /// Closes a connection whose client has connected again. Event rules learn whether that was a clean start.
    pub(super) fn drop_taken_over(&mut self, slot: u32, is_clean: bool) {
        self.ruling.is_discarding = is_clean;
        self.say_and_drop(slot, ReasonCode::SessionTakenOver);
        self.ruling.is_discarding = false;
    }

    /// Prepares the existing session for a CONNECT. Closes its connection, and ends it for a clean start. Returns its
    /// slot if it continues.
    pub(crate) fn prepare_existing(&mut self, slot: u32, clean_start: bool) -> Option<u32> {
        let entry = self.sessions.at(slot)?;
        if entry.conn.is_some() {
            self.counters.inc(Metric::SessionTakenover);
            self.log_takeover(slot);
            self.drop_taken_over(slot, clean_start); // [MQTT-3.1.4-3]
        } else {
            self.session_due(slot); // its will or expiry may be due before its timer has run
        }
        // A session with expiry 0 has just ended with its connection.
        self.sessions.at(slot)?;
        if clean_start {
            self.end(slot, Metric::SessionDiscarded);
            return None;
        }
        self.delete_will(slot);
        self.offline.remove();
        Some(slot)
    }
}
