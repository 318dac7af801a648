//! Publishes or drops the publications that wait for a permission after their connection has ended: wills, delayed
//! messages, and the last packets of the connection.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{DecisionCache, Identity};
use brokerd_base::metrics::{Counter, Counters};
use mqtt::codec::Framed;
use mqtt::packet::{Packet, Publish};
use mqtt::session::{Closing, Event, Outputs};
use mqtt::{Qos, ReasonCode, codec};

use crate::worker::mailbox::command::{AfterAuthz, Command, QueryPurpose};
use crate::worker::parts::authorizer::pending::{
    MAX_PENDING_PER_TURN, NextStep, PendingKind, PendingPublish, QueueKey,
};
use crate::worker::parts::delayed::DelayedMessage;
use crate::worker::parts::sent_wills::DueWill;
use crate::worker::sessions::connection::Conn;
use crate::worker::sessions::table::Slot;
use crate::worker::settings::client_topics::ClientTopics;
use crate::worker::shard::{Shard, full_tenants};

const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The maximum number of reads from the socket, because a connected client can keep sending.
const MAX_READS: usize = 32;
const READ_BYTES: usize = 64 << 10;

impl Shard {
    /// A waiting will must not arrive after the messages of the new connection.
    pub(super) fn mark_pending_wills_outdated(&mut self, client_id: &str) {
        if !self.authorizer.pending().is_empty() {
            self.authorizer.pending().mark_wills_outdated(client_id);
            self.schedule(Duration::ZERO, Command::CheckPending);
        }
    }

    pub(super) fn check_pending_authz(&mut self) {
        self.begin_turn();
        for _ in 0..MAX_PENDING_PER_TURN {
            let Some(key) = self.authorizer.pending().start_next() else {
                if self.authorizer.pending().needs_timer() {
                    self.schedule(RETRY_DELAY, Command::RetryPending);
                }
                return;
            };
            self.decide_pending(key, None);
        }
        self.schedule(Duration::ZERO, Command::CheckPending);
    }

    /// `answers` are valid for one login of the client.
    pub(super) fn decide_pending(&mut self, key: QueueKey, mut answers: Option<(Identity, DecisionCache)>) {
        for _ in 0..MAX_PENDING_PER_TURN {
            match self.authorizer.decide_pending(&key, &mut answers, self.turn.now) {
                NextStep::Decided(publication, is_allowed) => self.finish_pending(&key.0, publication, is_allowed),
                NextStep::Wait => return self.authorizer.pending().finish(key),
                NextStep::Query(identity, decisions, questions) => {
                    let client = self.authorizer.policy().credentials(key.0.clone(), &identity, None);
                    return self.query_sources(client, questions, QueryPurpose::Pending(key, identity, decisions));
                }
                NextStep::Finish => {
                    if let Some((session, epoch)) = self.authorizer.finish_pending(key)
                        && self.sessions.get(session).is_some_and(|entry| entry.will_epoch == epoch)
                    {
                        self.resume_after_authz(session, AfterAuthz::Read);
                    }
                    return;
                }
            }
        }
        self.schedule(Duration::ZERO, Command::ContinuePending(key));
    }

    fn finish_pending(&mut self, client_id: &Arc<str>, publication: PendingPublish, is_allowed: bool) {
        let PendingPublish { kind, mut message, identity, since } = publication;
        let id = message.id;
        if !is_allowed {
            self.count_authz_decision(false);
            self.counters.inc(Counter::PublishAuthError);
            self.counters.inc(Counter::MessagesDropped);
        }
        match kind {
            PendingKind::Delayed { number } if is_allowed => {
                let client_id = client_id.clone();
                let held = DelayedMessage { due: since, number, message, client_id, identity, is_allowed };
                return self.delayed.put_back(held);
            }
            PendingKind::Delayed { .. } => self.delayed.release(message.heap_size()),
            PendingKind::Will { epoch, is_stored, .. } if is_allowed => {
                self.publish_will(DueWill { client_id: client_id.clone(), identity, epoch, message, is_stored });
            }
            PendingKind::Will { epoch, .. } => self.withdraw_will(client_id, epoch),
            PendingKind::Unread if is_allowed => {
                self.assign_id(&mut message); // ids must rise in the order of routing
                self.publish_will_or_delayed(client_id, &identity, message, |_, _| None);
                self.end_link_delay();
            }
            PendingKind::Unread => {}
        }
        if matches!(kind, PendingKind::Delayed { .. }) || self.delayed.is_restored(id) {
            self.forget_delayed(id);
        }
        self.end_wait_for_will(id);
        self.flush_soon();
    }

    /// A stopping node gets no more answers, as in an outage. The store or another node keeps the undecided messages.
    pub(super) fn finish_all_pending(&mut self) {
        for (client_id, publication) in self.authorizer.pending().take_all() {
            match publication.kind {
                PendingKind::Will { .. } if self.authorizer.policy().is_will_confirmed(&publication.identity) => {
                    self.finish_pending(&client_id, publication, true)
                }
                PendingKind::Unread => self.finish_pending(&client_id, publication, false),
                PendingKind::Will { .. } | PendingKind::Delayed { .. } => {}
            }
        }
    }

    /// The majority has the wills and the delayed messages of a fenced node.
    pub(super) fn evict_pending(&mut self) {
        for (_, PendingPublish { kind, message, .. }) in self.authorizer.pending().take_all() {
            self.wills.record_delivered(message.id);
            match kind {
                PendingKind::Delayed { .. } => self.delayed.release(message.heap_size()),
                PendingKind::Unread => self.counters.inc(Counter::MessagesDropped),
                PendingKind::Will { .. } => {}
            }
        }
    }

    pub(super) fn process_input_before_close(&mut self, slot: Slot, closing: Closing) {
        // Such a client is refused, or may have sent newer messages to another node.
        let is_unwanted = matches!(
            closing,
            Closing::Violation(_)
                | Closing::Server(ReasonCode::NotAuthorized | ReasonCode::QuotaExceeded | ReasonCode::ServerBusy)
        );
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        if self.intake.rate_limits.draining.contains_key(&entry.handle(slot)) {
            return; // its later messages must not pass the refused one
        }
        let is_replaced = matches!(
            closing,
            Closing::Redirected | Closing::Server(ReasonCode::SessionTakenOver | ReasonCode::ServerShuttingDown)
        );
        let has_unread = |conn: &&mut Conn| conn.awaits_authz && !is_unwanted || conn.is_rate_limited && is_replaced;
        let Some(conn) = entry.conn.as_mut().filter(has_unread) else { return };
        let mut limits = self.shared.settings.decode;
        limits.max_packet_size = conn.connected.through().max_packet_size().unwrap_or(limits.max_packet_size);
        let (bytes, version, mut out) =
            (read_remaining(conn, &self.counters), entry.session.version(), Outputs::default());
        let mut rest = &bytes[..];
        while let Ok(Framed::Packet { len }) = codec::frame(rest, Some(version), &limits)
            && let Ok(packet) = codec::decode(version, &rest[..len], &limits)
            && self.process_packet_before_close(slot, packet, &mut out)
        {
            rest = &rest[len..];
        }
    }

    /// Returns whether to continue with the next packet.
    fn process_packet_before_close(&mut self, slot: Slot, packet: Packet<'_>, out: &mut Outputs) -> bool {
        let Some(entry) = self.sessions.at_mut(slot) else { return false };
        let (client_id, now) = (entry.session.client_id().clone(), self.turn.now);
        let publish = match packet {
            Packet::Publish(publish) => publish,
            Packet::Disconnect(_) => {
                entry.session.packet(packet, &self.limits, now, out);
                if matches!(out.events.pop(), Some(Event::Close(Closing::Normal))) {
                    self.delete_will(slot);
                }
                return false;
            }
            _ => return true,
        };
        if self.limits.capabilities.max_qos < publish.qos {
            return false;
        }
        // The client gets no acknowledgement, so the session sees QoS 0.
        let topic =
            ClientTopics { rewrite: &self.shared.rewrite, entry }.topic(publish.topic, &mut self.intake.topic_buffer);
        if topic.len() > mqtt::topic::MAX_TEXT {
            return false;
        }
        let plain = Publish { topic, qos: Qos::AtMostOnce, packet_id: None, ..publish };
        entry.session.packet(Packet::Publish(plain), &self.limits, now, out);
        let needs_storage = full_tenants::needs_storage(&Publish { topic, ..publish });
        let Some(Event::Publish(message, _)) = out.events.pop() else { return false };
        // The client of a persistent session sends it again, and it must arrive only once.
        if publish.qos == Qos::ExactlyOnce && (entry.session.expiry() > 0 || publish.dup) {
            return true;
        }
        let (mut message, identity) = (Arc::unwrap_or_clone(message), entry.identity.clone());
        message.qos = publish.qos;
        let session = entry.handle(slot);
        if let Some(permit) = self.intake.rate_limits.permits.get_mut(&session) {
            permit.count_read(1, 0, Duration::from_millis(now.0));
        }
        if needs_storage && self.intake.rate_limits.is_storage_full(session) {
            full_tenants::count_refusal(self, session, message.topic());
            return true;
        }
        self.counters.inc(Counter::MessagesReceived);
        self.await_permission(&client_id, PendingPublish { kind: PendingKind::Unread, message, identity, since: now });
        true
    }
}

fn read_remaining(conn: &mut Conn, counters: &Counters) -> Vec<u8> {
    let mut bytes = conn.partial.as_mut().map(|partial| std::mem::take(&mut partial.bytes)).unwrap_or_default();
    let mut buffer = vec![0; READ_BYTES];
    for _ in 0..MAX_READS {
        let Ok(taken) = conn.transport.try_read(&mut buffer) else { return bytes };
        bytes.extend_from_slice(&buffer[..taken.bytes]);
    }
    if conn.transport.try_read(&mut buffer).is_ok_and(|taken| taken.bytes > 0) {
        counters.inc(Counter::InputTruncated);
    }
    bytes
}
