//! Closes connections and ends sessions. Never waits for a client.

use brokerd_base::metrics::Counter;
use brokerd_base::registry::Epoch;
use brokerd_base::router::OnDelivered;
use brokerd_base::time::wall_millis;
use mqtt::session::{Closing, Due, Granted, Negotiated};
use mqtt::{ReasonCode, Version, codec};

use crate::worker::parts::client_log::refusal::Refusal;
use crate::worker::parts::sent_wills::DueWill;
use crate::worker::sessions::access::cert_chain;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::offline::{OfflineCount, is_interruption};
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::{Shard, ended_members, handover, queue_space, refusals, sys_events, wills};

/// Minimum bytes per second of an unfinished packet for its client to count as alive. Even the slowest modems exceed
/// this.
const MIN_BYTES_PER_SEC: u64 = 128;

/// Milliseconds by which the expiry of a claimed session is postponed at a time.
pub(super) const CLAIM_GRACE: u64 = 100;

impl Shard {
    /// A clean session cannot keep a backlog. Its client learns of the loss, instead of missing some messages.
    pub(super) fn disconnect_outgrown(&mut self, session: SessionHandle) {
        self.begin_turn();
        self.queue_space.outgrown.remove(&session);
        if let Some((bytes, limit)) = self.sessions.get(session).and_then(|entry| queue_space::outgrown(self, entry)) {
            let why =
                format!("{bytes} bytes wait for its clean session, which may have {limit}: use a persistent session");
            self.log().closed(session.slot, &why);
            self.disconnect(session.slot, ReasonCode::QuotaExceeded);
        }
    }

    /// Closes a connection. MQTT 5 clients get a DISCONNECT with the reason. Flushes the buffer once without waiting,
    /// because a client that does not read could otherwise keep its connection forever.
    pub(super) fn close(&mut self, slot: Slot, closing: Closing) {
        self.process_input_before_close(slot, closing);
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let Some(conn) = &mut entry.conn else { return };
        conn.drop_held_output(&mut entry.session);
        let gets_disconnect = entry.session.version() == Version::V5 && !conn.lacks_connack();
        let said = match closing {
            Closing::Violation(violation) => Some(Refusal::from(violation)),
            Closing::Server(reason) => Some(Refusal::from(reason)),
            Closing::Normal | Closing::WithWill | Closing::Redirected | Closing::Lost => None,
        };
        if let Some(Refusal { reason, text, .. }) = said.filter(|_| gets_disconnect) {
            self.counters.inc(Counter::DisconnectSent);
            self.counters.inc(Counter::PacketsSent);
            self.step_session(slot, |session, _, _, out| {
                let limit = session.connection().map(|connection| connection.maximum_packet_size);
                codec::disconnect(&mut out.wire, Version::V5, reason, Some(&text), limit);
            });
        }
        if self.tracer.is_on() {
            self.tracer.trace_last_output(&self.sessions, slot);
        }
        self.write_conn(slot);
        self.log().disconnected(slot, closing);
        self.drop_conn(slot, closing);
    }

    pub(crate) fn disconnect(&mut self, slot: Slot, reason: ReasonCode) {
        if reason == ReasonCode::SessionTakenOver {
            self.log().report_takeover(slot);
        }
        self.close(slot, Closing::Server(reason));
    }

    fn drop_conn(&mut self, slot: Slot, closing: Closing) {
        let now = self.turn.now;
        let event = self.sessions.at(slot).and_then(|entry| self.presence.event(entry, "disconnected"));
        let (cause, ended_at) = (self.presence.end_cause(closing), wall_millis());
        let sys_event = sys_events::prepare(self, slot, Some(cause));
        if self.sessions.at(slot).is_some_and(|entry| entry.history.received > 0) {
            self.end_link_delay();
        }
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        self.connection_log.disconnected(entry, slot, closing, cause, ended_at);
        let Some(mut conn) = entry.conn.take() else { return };
        if closing != Closing::Normal && entry.session.will().is_some() {
            entry.identity.note_chain(|| cert_chain(&conn.connected, &conn.transport));
        }
        self.counters.add(Counter::ClosedWhileRateLimited, conn.is_rate_limited.into());
        conn.transport.close();
        conn.abandon_output(0, &mut entry.session);
        self.members.unsent.set(entry.handle(slot), entry.session.unsent_ids());
        if let Some(ticket) = conn.partial.take().and_then(|partial| partial.id) {
            self.intake.partials.lock().release(ticket);
        }
        self.offline.add();
        if entry.session.expiry() > 0 && !entry.is_bridge() && !is_interruption(closing) {
            self.offline.count(slot, self.shared.settings.max_offline_sessions);
        }
        let keep_alive = entry.session.connection().map_or(0, |connection| connection.keep_alive);
        entry.history.record_disconnect(ended_at, &conn.connected, keep_alive, cause);
        self.intake.rate_limits.forget(entry.handle(slot));
        self.paging.end_connection(entry.handle(slot));
        self.intake.greedy_count -= usize::from(conn.is_greedy);
        let (client_id, epoch) = (entry.session.client_id().clone(), entry.will_epoch);
        let had_will = entry.session.will().is_some();
        let will = entry.session.detach(closing, now).map(|message| DueWill::new(entry, message));
        let will_is_deleted = had_will && will.is_none() && entry.session.will().is_none();
        let is_over = entry.session.expiry() == 0;
        self.counters.inc(Counter::ClientDisconnected);
        if !entry.is_bridge() {
            self.shared.connected.remove();
        }
        self.buffer_pool.put(std::mem::take(&mut conn.wire));
        // A client that has disconnected reads nothing more, so its socket can close at once.
        let has_left = !matches!(closing, Closing::Violation(_) | Closing::Server(_));
        if !has_left || !conn.transport.is_plain() {
            self.intake.closed.push(conn.transport);
        }
        drop(conn.connected);
        self.end_backlog(slot);
        self.publish_disconnected(slot, event, closing);
        sys_events::publish(self, sys_event);
        let is_staying = closing != Closing::Server(ReasonCode::SessionTakenOver);
        match will {
            // The new owner of the session waits for this will.
            Some(will) if !is_staying => self.send_will(will),
            Some(will) => self.send_own_will(will),
            None if will_is_deleted => self.withdraw_will(&client_id, epoch),
            None => self.replicate_will(slot),
        }
        if is_over {
            self.end_session(slot, Counter::SessionTerminated);
        } else {
            if is_staying {
                self.set_member_offline(slot);
                // A full store may lack the last messages, such as retained ones that no publisher sends again.
                if self.store_refusal().is_none() {
                    self.unload_bodies(slot);
                } else {
                    refusals::announce_session(self, slot);
                }
            }
            self.save_session(slot);
            self.arm_timer(slot);
        }
    }

    pub(crate) const fn offline_mut(&mut self) -> &mut OfflineCount {
        &mut self.offline
    }

    /// Ends a session without a connection. Publishes its pending will and removes its subscriptions.
    pub(crate) fn end_session(&mut self, slot: Slot, why: Counter) {
        let is_terminated = matches!(why, Counter::SessionTerminated | Counter::SessionEvicted);
        if is_terminated {
            wills::report_failure_now(self, slot);
        }
        self.report_undelivered(slot, why);
        let jobs = ended_members::take_jobs(self, slot);
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        if is_terminated {
            self.connection_log.session_ended(entry, self.turn.now);
        }
        let will = entry.session.take_will(self.turn.now).map(|message| DueWill::new(entry, message));
        let (client_id, epoch) = (entry.session.client_id().clone(), entry.epoch);
        let of_others: Vec<Granted> = entry.session.subscriptions_of_others().cloned().collect();
        let gone = entry.session.end_subscriptions();
        self.backpressure.forget(entry.handle(slot));
        if entry.is_departing {
            self.takeovers.end_departure(&client_id);
        }
        let is_in_shared_store = entry.sid().is_some() && self.journal.moves.is_store_shared;
        self.unstore_session(slot);
        if is_in_shared_store {
            self.journal.moves.last_session_end = self.journal.last_batch() + 1;
        }
        self.unindex_all(slot, &of_others, gone);
        self.sessions.remove(slot);
        self.offline.remove(slot);
        self.counters.inc(why);
        if let Some(jobs) = jobs {
            handover::send(self, jobs);
        }
        if let Some(will) = will {
            self.send_own_will(will);
        }
        let will_releases = self.wills.record_session_end(&client_id, epoch);
        if is_in_shared_store && !will_releases {
            // The next owner must ask this node, and so wait for the commit.
            let cluster = self.shared.cluster.clone();
            self.confirm_after_commit(Some(OnDelivered::patient(move |_| cluster.release(&client_id, epoch))));
        } else if !will_releases {
            self.shared.cluster.release(&client_id, epoch);
        }
        self.sweep_timers();
    }

    /// Counts and logs the messages that end with a persistent session. Those of a departing one have another owner.
    fn report_undelivered(&self, slot: Slot, why: Counter) {
        let Some(entry) = self.sessions.at(slot).filter(|it| it.session.expiry() > 0 && it.has_messages()) else {
            return;
        };
        if entry.is_departing || entry.session.is_history() {
            return;
        }
        let dropped = ended_members::count_own_messages(self, slot);
        if dropped == 0 {
            return;
        }
        let reason = match why {
            _ if entry.session.is_over(self.turn.now) => "it has expired",
            Counter::SessionDiscarded => "a clean start or an operator has discarded it",
            Counter::SessionEvicted => "the node has too many offline sessions, or too little memory",
            _ => "its user was deleted",
        };
        self.counters.add(Counter::DeliveryDropped, dropped);
        self.counters.add(Counter::DroppedSessionEnded, dropped);
        self.log().ended_with_messages(slot, dropped, reason);
    }

    pub(super) fn handle_timeout(&mut self, slot: Slot) {
        keep_for_claim(self, slot);
        let (now, write_buffer) = (self.turn.now, self.shared.settings.session.write_buffer);
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| !entry.is_moving()) else {
            return;
        };
        match entry.session.due(now) {
            Due::Nothing => {}
            // A client that the worker does not read is not silent.
            Due::KeepAlive if entry.conn.as_ref().is_some_and(|conn| conn.is_stalled_by_broker(write_buffer)) => {
                entry.session.heard(now);
            }
            Due::KeepAlive if is_sending(entry) => entry.session.heard(now),
            Due::KeepAlive => self.close(slot, Closing::Server(ReasonCode::KeepAliveTimeout)),
            Due::Unauthenticated => self.close(slot, Closing::Server(ReasonCode::NotAuthorized)),
            Due::Will(message) => {
                let will = DueWill::new(entry, message);
                // Its client was never connected to this node.
                let is_adopted =
                    will.is_stored && self.turn.service.is_replicated() && entry.history.last_connection().is_none();
                self.counters.add(Counter::WillsSent, is_adopted.into());
                self.send_own_will(will);
                self.save_session(slot);
            }
            Due::Expired => self.end_session(slot, Counter::SessionTerminated),
        }
    }

    /// Closes a connection whose client has connected again. Event rules learn whether that was a clean start.
    pub(super) fn drop_taken_over(&mut self, slot: Slot, is_clean: bool) {
        self.presence.set_closing_for_clean_start(is_clean);
        self.disconnect(slot, ReasonCode::SessionTakenOver);
        self.presence.set_closing_for_clean_start(false);
    }

    /// Prepares the existing session for a CONNECT. Closes its connection, and ends it for a clean start. Returns its
    /// slot if it continues.
    pub(super) fn prepare_existing_session(&mut self, slot: Slot, clean_start: bool) -> Option<Slot> {
        let entry = self.sessions.at(slot)?;
        if entry.conn.is_some() {
            self.counters.inc(Counter::SessionTakenover);
            self.log().takeover(slot);
            self.drop_taken_over(slot, clean_start); // [MQTT-3.1.4-3]
        } else {
            self.handle_timeout(slot); // its will or expiry may be due before its timer has run
        }
        // A session with expiry 0 has just ended with its connection.
        self.sessions.at(slot)?;
        if clean_start {
            self.end_session(slot, Counter::SessionDiscarded);
            return None;
        }
        self.delete_will(slot);
        self.offline.resume(slot);
        Some(slot)
    }
}

/// A session does not expire while a claim that came in time waits for the store or for other nodes. Its end would release
/// the epoch of that claim, and leave the client without a place in the store.
pub(crate) fn keep_for_claim(shard: &mut Shard, slot: Slot) {
    let Some(entry) = shard.sessions.at_mut(slot).filter(|entry| entry.conn.is_none()) else { return };
    let since = shard.takeovers.pending_claims().since(entry.session.client_id());
    if since.is_some_and(|since| !entry.session.is_over(since)) {
        entry.session.postpone_expiry(shard.shared.now().after_millis(CLAIM_GRACE));
    }
}

/// Ends a session before its client claims a new one in the store, because that claim would delete its jobs and its will.
/// Returns whether the claim must follow the current changes.
pub(crate) fn end_before_claim(shard: &mut Shard, client: &Negotiated, epoch: Epoch) -> bool {
    if let Some(slot) = shard.sessions.find(&client.client_id) {
        keep_for_claim(shard, slot);
    }
    let now = shard.shared.now();
    let replaced = shard.sessions.find_if(&client.client_id, |entry| {
        let is_own = entry.sid().is_some() && entry.epoch < epoch && !entry.is_moving();
        is_own && (client.clean_start || entry.conn.is_none() && entry.session.is_over(now))
    });
    let has_will =
        |slot| client.session_expiry > 0 && shard.sessions.at(slot).is_some_and(|it| it.session.will().is_some());
    let ending = replaced.filter(|slot| ended_members::may_have_jobs(shard, *slot) || has_will(*slot));
    if let Some(slot) = ending {
        shard.begin_turn();
        if client.clean_start {
            shard.prepare_existing_session(slot, true);
        } else {
            shard.end_session(slot, Counter::SessionTerminated);
        }
    }
    let must_follow = ending.is_some() || shard.reassignments.placeholder_count() > 0;
    if must_follow {
        shard.begin_turn();
        shard.submit();
    }
    must_follow
}

/// Whether the client has been sending one large packet. It may take many keep alive periods and leaves no room for a
/// PINGREQ.
fn is_sending(entry: &mut Entry) -> bool {
    let keep_alive = entry.session.connection().map_or(0, |connection| connection.keep_alive);
    let partial = entry.conn.as_mut().and_then(|conn| conn.partial.as_mut());
    partial.is_some_and(|partial| {
        partial.take_new_byte_count() as u64 * 2 >= u64::from(keep_alive) * 3 * MIN_BYTES_PER_SEC
    })
}
