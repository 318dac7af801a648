//! Closes connections and ends sessions. Never waits for a client.

pub(super) mod due;
mod last_messages;
pub(super) mod parting;
pub(super) mod refusal;

use brokerd_base::metrics::Metric;
use brokerd_base::time::wall_millis;
use mqtt::session::{Closing, Granted};
use mqtt::{ReasonCode, Version, codec};

use self::refusal::Refusal;
use crate::worker::shard::Shard;

impl Shard {
    /// Closes a connection. MQTT 5 clients get a DISCONNECT with the reason. Flushes the buffer once without waiting,
    /// because a client that does not read could otherwise keep its connection forever.
    pub(super) fn close(&mut self, slot: u32, closing: Closing) {
        last_messages::rescue(self, slot, closing);
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        if entry.conn.is_none() {
            return;
        }
        let mut is_unanswered = false;
        if let Some(conn) = &mut entry.conn {
            conn.drop_held();
            is_unanswered = conn.is_unanswered();
        }
        let version = entry.session.version();
        let said = match closing {
            Closing::Violation(violation) => Some(Refusal::from(violation)),
            Closing::Server(reason) => Some(Refusal::from(reason)),
            Closing::Normal | Closing::WithWill | Closing::Redirected | Closing::Lost => None,
        };
        if let Some(Refusal { reason, text, .. }) = said.filter(|_| version == Version::V5 && !is_unanswered) {
            self.counters.inc(Metric::DisconnectSent);
            self.counters.inc(Metric::PacketsSent);
            self.step(slot, |session, _, _, out| {
                let limit = session.connection().map(|connection| connection.maximum_packet_size);
                codec::disconnect(&mut out.wire, Version::V5, reason, Some(&text), limit);
            });
        }
        if self.watching.traces.are_on() {
            self.show_last(slot);
        }
        self.write(slot);
        self.log_disconnected(slot, closing);
        self.drop_conn(slot, closing);
    }

    pub(super) fn say_and_drop(&mut self, slot: u32, reason: ReasonCode) {
        if reason == ReasonCode::SessionTakenOver {
            self.report_takeover(slot);
        }
        self.close(slot, Closing::Server(reason));
    }

    fn drop_conn(&mut self, slot: u32, closing: Closing) {
        let now = self.turn.now;
        let event = self.event(slot, "disconnected");
        if self.sessions.at(slot).is_some_and(|entry| entry.history.received > 0) {
            self.hurry_to_peers();
        }
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let Some(mut conn) = entry.conn.take() else { return };
        if closing != Closing::Normal && entry.session.will().is_some() {
            entry.identity.note_certificate(|| conn.connected.chain(&conn.transport));
        }
        conn.transport.close();
        if let Some(ticket) = conn.partial.take().and_then(|partial| partial.ticket) {
            self.intake.partials.lock().release(ticket);
        }
        let offline = self.offline.add();
        let keep_alive = entry.session.connection().map_or(0, |connection| connection.keep_alive);
        entry.history.disconnected(wall_millis(), &conn.connected, keep_alive);
        self.intake.paced.forget(entry.handle(slot));
        self.intake.greedy -= usize::from(conn.is_greedy);
        let (client_id, identity) = (entry.session.client_id().clone(), entry.identity.clone());
        let (had_will, epoch, is_stored) = (entry.session.will().is_some(), entry.will_epoch, entry.sid().is_some());
        let will = entry.session.detach(closing, now);
        let will_is_deleted = had_will && will.is_none() && entry.session.will().is_none();
        let (is_over, has_own_queue) = (entry.session.expiry() == 0, entry.own_queue() != 0);
        self.counters.inc(Metric::ClientDisconnected);
        if !entry.is_bridge() {
            self.shared.connected.remove();
        }
        self.buffer_pool.keep(std::mem::take(&mut conn.wire));
        // A client that has disconnected reads nothing more, so its socket can close at once.
        let has_left = !matches!(closing, Closing::Violation(_) | Closing::Server(_));
        if !has_left || !conn.transport.is_plain() {
            self.intake.parted.push(conn.transport);
        }
        drop(conn.connected);
        self.caught_up(slot);
        self.tell_disconnected(slot, event, closing);
        match will {
            // The new owner of the session waits for this will.
            Some(will) if closing == Closing::Server(ReasonCode::SessionTakenOver) => {
                self.send_will(&client_id, &identity, epoch, will, is_stored);
            }
            Some(will) => self.send_own_will(&client_id, &identity, epoch, will, is_stored),
            None if will_is_deleted => self.withdraw_will(&client_id, epoch),
            None => self.will_waits(slot),
        }
        // After a takeover, the client is already connected again, so the limit for offline sessions does not apply.
        let is_staying = closing != Closing::Server(ReasonCode::SessionTakenOver);
        let most = self.shared.settings.max_offline_sessions;
        let is_crowded = !is_over && is_staying && offline > most && !has_own_queue;
        if is_crowded {
            let limit = format!("`persistence.max_offline_sessions` allows {most}");
            self.log_node_limit("sessions without a connection", &limit);
        }
        if is_over || is_crowded {
            self.end(slot, Metric::SessionTerminated);
        } else {
            if is_staying {
                self.members_away(slot);
                self.unload(slot);
            }
            self.save(slot);
            self.arm(slot);
        }
    }

    /// Ends a session without a connection. Publishes its pending will and removes its subscriptions.
    pub(super) fn end(&mut self, slot: u32, why: Metric) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let will = entry.session.take_will(self.turn.now);
        let (client_id, identity) = (entry.session.client_id().clone(), entry.identity.clone());
        let of_others: Vec<Granted> = entry.session.subscriptions_of_others().cloned().collect();
        let gone = entry.session.end_subscriptions();
        let (epoch, will_epoch, is_stored) = (entry.epoch, entry.will_epoch, entry.sid().is_some());
        self.turn.paused.remove(&entry.handle(slot));
        if entry.is_departing {
            self.claims.takeovers.end_departure(&client_id);
        }
        let left = self.reclaim(slot, of_others.iter().cloned(), true);
        self.forget(slot);
        self.unindex_all(slot, &of_others, gone);
        self.sessions.remove(slot);
        self.offline.remove();
        self.counters.inc(why);
        self.pass_on(slot, left);
        if let Some(will) = will {
            self.send_own_will(&client_id, &identity, will_epoch, will, is_stored);
        }
        if !self.claims.wills.ends(&client_id, epoch) {
            self.shared.elsewhere.release(&client_id, epoch);
        }
        self.sweep_timers();
    }
}
