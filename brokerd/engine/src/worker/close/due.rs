//! Timeouts of a session: keep alive, authentication, will delay and session expiry.

use brokerd_base::metrics::Metric;
use mqtt::ReasonCode;
use mqtt::session::{Closing, Due};

use crate::worker::shard::{Entry, Shard};

/// Minimum bytes per second of an unfinished packet for its client to count as alive. Even the slowest modems exceed
/// this.
const SLOWEST: u64 = 128;

/// Whether the client has been sending one large packet. It may take many keep alive periods and leaves no room for a
/// PINGREQ.
fn is_sending(entry: &mut Entry) -> bool {
    let keep_alive = entry.session.connection().map_or(0, |connection| connection.keep_alive);
    let partial = entry.conn.as_mut().and_then(|conn| conn.partial.as_mut());
    partial.is_some_and(|partial| partial.news() as u64 * 2 >= u64::from(keep_alive) * 3 * SLOWEST)
}

impl Shard {
    pub(crate) fn session_due(&mut self, slot: u32) {
        let (now, write_buffer) = (self.turn.now, self.shared.settings.session.write_buffer);
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| !entry.is_moving()) else {
            return;
        };
        match entry.session.due(now) {
            Due::Nothing => {}
            // A client that the worker does not read is not silent.
            Due::KeepAlive if entry.conn.as_ref().is_some_and(|conn| conn.is_kept_waiting(write_buffer)) => {
                entry.session.heard(now);
            }
            Due::KeepAlive if is_sending(entry) => entry.session.heard(now),
            Due::KeepAlive => self.close(slot, Closing::Server(ReasonCode::KeepAliveTimeout)),
            Due::Unauthenticated => self.close(slot, Closing::Server(ReasonCode::NotAuthorized)),
            Due::Will(message) => {
                let (client_id, identity) = (entry.session.client_id().clone(), entry.identity.clone());
                let (epoch, is_stored) = (entry.will_epoch, entry.sid().is_some());
                // Its client was never connected to this node.
                let is_adopted = is_stored && self.turn.service.is_replicated() && entry.history.last().is_none();
                self.counters.add(Metric::WillsSent, is_adopted.into());
                self.send_own_will(&client_id, &identity, epoch, message, is_stored);
                self.save(slot);
            }
            Due::Expired => self.end(slot, Metric::SessionTerminated),
        }
    }
}
