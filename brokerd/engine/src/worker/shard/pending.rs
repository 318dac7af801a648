//! Publishes or drops the publications that wait for a permission after their connection has ended: wills, delayed
//! messages, and the last packets of the connection.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{Action, Check, Decisions, Identity, Known, Question, Recheck};
use brokerd_base::metrics::Metric;
use brokerd_base::registry::{delayed_id, is_sent_once};
use mqtt::codec::Framed;
use mqtt::packet::{Packet, Publish};
use mqtt::session::{Closing, Event, Outputs};
use mqtt::{Message, Qos, ReasonCode, codec};
use platform::hash::HashSet;

use crate::worker::parts::authorizer::pending::{Key, Kind, MAX_BYTES, Publication};
use crate::worker::parts::delayed::DelayedMessage;
use crate::worker::sessions::connection::Conn;
use crate::worker::settings::rewrite::Who;
use crate::worker::shard::Shard;

/// The most clients, and the most publications of one client, in one turn.
const PER_TURN: usize = 256;
/// After each pause, this many clients are asked about again.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const RETRIES: usize = 64;
/// Milliseconds after which a wait behind other clients counts as an outage, as when a whole fleet loses its network.
const MAX_WAIT: u64 = 5000;
/// The most reads of the socket, because a connected client can go on sending.
const MAX_READS: usize = 32;
const READ_BYTES: usize = 64 << 10;

impl Shard {
    pub(crate) fn recheck_publication(
        &self,
        client_id: &str,
        identity: &Identity,
        message: &Message,
        known: Known<'_>,
    ) -> Recheck {
        // The id of a will or a delayed message has the time at which the node accepted it.
        if is_sent_once(message.id) && self.rules.had_revoked_token(identity, message.id.sequence) {
            return Recheck::Deny;
        }
        let identity = self.rules.renewed(client_id, identity);
        let check = Check::new(client_id, &identity, Action::Publish(message.topic()));
        self.rules.recheck_publication(&Check { qos: message.qos as u8, retain: message.retain, ..check }, known)
    }

    /// Whether a will or a delayed message that is due needs [`postpone`].
    pub(crate) fn must_await_permission(
        &self,
        client_id: &Arc<str>,
        identity: &Identity,
        message: &Message,
        is_delayed: bool,
    ) -> bool {
        let is_open = || match self.recheck_publication(client_id, identity, message, Known::default()) {
            Recheck::Allow | Recheck::Deny => false,
            Recheck::Ask(_) => !self.rules.has_fresh_answers(identity),
            _ => true,
        };
        self.permissions.undecided.has(client_id, is_delayed) || self.rules.may_postpone(identity) && is_open()
    }

    pub(crate) fn await_permission(&mut self, client_id: &Arc<str>, mut publication: Publication) {
        let Publication { kind, message, identity, since } = &mut publication;
        // Another node that gets the client waits for what `claims.wills` has.
        match *kind {
            Kind::Will { epoch, is_stored, .. } => {
                message.id = delayed_id(&self.shared.node, epoch.0);
                if self.permissions.undecided.of(&(client_id.clone(), false)).any(|it| it.message.id == message.id) {
                    return;
                }
                self.claims.wills.sent(message.id, client_id);
                // The record of its session no longer has the will, and no other node does.
                if is_stored && (self.wills_move_with_sessions() || self.shared.elsewhere.is_alone()) {
                    self.delayed.taken_up.insert(message.id);
                    self.note_delayed(message, *since, client_id, identity);
                }
            }
            Kind::Last if self.permissions.undecided.is_full() => {
                self.counters.inc(Metric::MessagesDropped);
                let limit = format!("a worker keeps {} MiB of them: check the sources of permissions", MAX_BYTES >> 20);
                return self.log_node_limit("messages of closed connections that wait for a permission", &limit);
            }
            Kind::Last => {
                self.identify(message);
                self.claims.wills.sent(message.id, client_id);
            }
            Kind::Delayed { .. } => {}
        }
        let is_first = !self.permissions.undecided.has(client_id, matches!(kind, Kind::Delayed { .. }));
        self.permissions.undecided.push(client_id, publication);
        if is_first {
            self.later(Duration::ZERO, Self::check_pending); // the caller is in the middle of closing a connection
        }
    }

    /// A waiting will must not arrive after the messages of the new connection.
    pub(crate) fn outdate_pending_wills(&mut self, client_id: &str) {
        if !self.permissions.undecided.is_empty() {
            self.permissions.undecided.outdate_wills(client_id);
            self.later(Duration::ZERO, Self::check_pending);
        }
    }

    pub(crate) fn check_pending(&mut self) {
        self.begin_turn();
        for _ in 0..PER_TURN {
            let Some(key) = self.permissions.undecided.start() else { return self.retry_pending_later() };
            self.decide_pending(key, None);
        }
        self.later(Duration::ZERO, Self::check_pending);
    }

    pub(crate) fn retry_pending_later(&mut self) {
        let undecided = &mut self.permissions.undecided;
        if !undecided.is_empty() && !std::mem::replace(&mut undecided.has_timer, true) {
            self.later(RETRY_DELAY, |shard| {
                shard.permissions.undecided.has_timer = false;
                shard.permissions.undecided.retry(RETRIES);
                shard.check_pending();
            });
        }
    }

    /// `answers` hold for one login of the client.
    pub(crate) fn decide_pending(&mut self, key: Key, mut answers: Option<(Identity, Decisions)>) {
        for _ in 0..PER_TURN {
            let Some(first) = self.permissions.undecided.of(&key).next() else { return self.finish_pending(key) };
            answers.take_if(|(identity, _)| *identity != first.identity);
            let known = answers.as_ref().map_or_else(Known::default, |(_, decisions)| Known::any(decisions));
            let was_allowed = first.kind != Kind::Last && self.rules.is_confirmed(&first.identity);
            // A delayed message may be late for other reasons, and has no hurry.
            let is_overdue = !key.1 && self.turn.now.since(first.since) > MAX_WAIT;
            let is_allowed = match self.recheck_publication(&key.0, &first.identity, &first.message, known) {
                Recheck::Allow => true,
                Recheck::Deny => false,
                Recheck::Unavailable if was_allowed => true,
                Recheck::Ask(_) if was_allowed && is_overdue => true,
                Recheck::Ask(_) => {
                    let (identity, decisions) =
                        answers.unwrap_or_else(|| (first.identity.clone(), Decisions::default()));
                    return self.ask_about_pending(key, identity, decisions);
                }
                _ if matches!(first.kind, Kind::Last | Kind::Will { is_outdated: true, .. }) => false,
                _ => return self.permissions.undecided.finish(key),
            };
            if let Some(publication) = self.permissions.undecided.pop(&key) {
                self.settle_pending(&key.0, publication, is_allowed);
            }
        }
        self.later(Duration::ZERO, move |shard| {
            shard.begin_turn();
            shard.decide_pending(key, None);
            shard.check_pending();
        });
    }

    pub(crate) fn ask_about_pending(&self, key: Key, identity: Identity, mut decisions: Decisions) {
        let question =
            |it: &Publication| match self.recheck_publication(&key.0, &identity, &it.message, Known::any(&decisions)) {
                Recheck::Ask(question) => Some(question),
                _ => None,
            };
        let of_login = self.permissions.undecided.of(&key).take(PER_TURN).take_while(|it| it.identity == identity);
        let questions: HashSet<Question> = of_login.filter_map(question).collect();
        let client = self.rules.credentials(key.0.clone(), &identity, None);
        self.ask_authorizers(client, questions.into_iter().collect(), move |shard, answers| {
            let are_valid = !answers.are_outdated();
            shard.rules.learn(&mut decisions, answers, shard.turn.now);
            shard.decide_pending(key, are_valid.then_some((identity, decisions)));
            shard.check_pending();
        });
    }

    /// Lets a new connection of the client go on.
    pub(crate) fn finish_pending(&mut self, key: Key) {
        let resume = if key.1 { None } else { self.permissions.behind.remove(&key.0) };
        self.permissions.undecided.finish(key);
        if let Some(resume) = resume {
            resume(self);
        }
    }

    pub(crate) fn settle_pending(&mut self, client_id: &Arc<str>, publication: Publication, is_allowed: bool) {
        let Publication { kind, mut message, identity, since } = publication;
        let id = message.id;
        if !is_allowed {
            self.count_decision(false);
            self.counters.inc(Metric::PublishAuthError);
            self.counters.inc(Metric::MessagesDropped);
        }
        match kind {
            Kind::Delayed { number } if is_allowed => {
                let client_id = client_id.clone();
                return self.delayed.heap.push(DelayedMessage {
                    at: since,
                    number,
                    message,
                    client_id,
                    identity,
                    is_allowed,
                });
            }
            Kind::Delayed { .. } => self.shared.delayed.give_back(message.heap_size()),
            Kind::Will { epoch, is_stored, .. } if is_allowed => {
                self.publish_will(client_id, &identity, epoch, message, is_stored)
            }
            Kind::Will { epoch, .. } => self.withdraw_will(client_id, epoch),
            Kind::Last if is_allowed => {
                self.identify(&mut message); // ids must rise in the order of routing
                self.publish_late(client_id, &identity, message, |_, _| None);
                self.hurry_to_peers();
            }
            Kind::Last => {}
        }
        if matches!(kind, Kind::Delayed { .. }) || self.delayed.taken_up.contains(&id) {
            self.forget_delayed(id);
        } else if let Some((client_id, epoch)) = self.claims.wills.over(id) {
            self.shared.elsewhere.release(&client_id, epoch);
        }
        self.flush_soon();
    }

    /// A stopping node gets no more answers, as in an outage. The store or another node has what must wait.
    pub(crate) fn settle_all_pending(&mut self) {
        for (client_id, publication) in self.permissions.undecided.take_all() {
            match publication.kind {
                Kind::Will { .. } if self.rules.is_confirmed(&publication.identity) => {
                    self.settle_pending(&client_id, publication, true)
                }
                Kind::Last => self.settle_pending(&client_id, publication, false),
                Kind::Will { .. } | Kind::Delayed { .. } => {}
            }
        }
    }

    /// The majority has the wills and the delayed messages of a fenced node.
    pub(crate) fn evict_pending(&mut self) {
        for (_, Publication { kind, message, .. }) in self.permissions.undecided.take_all() {
            self.claims.wills.over(message.id);
            match kind {
                Kind::Delayed { .. } => self.shared.delayed.give_back(message.heap_size()),
                Kind::Last => self.counters.inc(Metric::MessagesDropped),
                Kind::Will { .. } => {}
            }
        }
    }

    pub(crate) fn rescue_last_messages(&mut self, slot: u32, closing: Closing) {
        // Such a client is shut out, or may have sent newer messages to another node.
        let is_unwanted = matches!(
            closing,
            Closing::Violation(_)
                | Closing::Server(ReasonCode::NotAuthorized | ReasonCode::QuotaExceeded | ReasonCode::ServerBusy)
        );
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let Some(conn) = entry.conn.as_mut().filter(|conn| conn.is_asking && !is_unwanted) else { return };
        let mut limits = self.shared.settings.decode;
        limits.max_packet_size = conn.connected.through().max_packet_size().unwrap_or(limits.max_packet_size);
        let (bytes, version, mut out) = (unread(conn), entry.session.version(), Outputs::default());
        let mut rest = &bytes[..];
        while let Ok(Framed::Packet { len }) = codec::frame(rest, Some(version), &limits)
            && let Ok(packet) = codec::decode(version, &rest[..len], &limits)
            && self.rescue_packet(slot, packet, &mut out)
        {
            rest = &rest[len..];
        }
    }

    /// Returns whether later packets count.
    pub(crate) fn rescue_packet(&mut self, slot: u32, packet: Packet<'_>, out: &mut Outputs) -> bool {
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
        // Nobody gets an acknowledgement, so the session sees QoS 0.
        let rewritten =
            self.shared.rewrite.name(publish.topic, Who { client_id: &client_id, username: entry.username() });
        let topic = rewritten.as_deref().unwrap_or(publish.topic);
        let plain = Publish { topic, qos: Qos::AtMostOnce, packet_id: None, ..publish };
        entry.session.packet(Packet::Publish(plain), &self.limits, now, out);
        let Some(Event::Publish(message, _)) = out.events.pop() else { return false };
        // The client of a persistent session sends it again, and it must arrive only once.
        if publish.qos == Qos::ExactlyOnce && (entry.session.expiry() > 0 || publish.dup) {
            return true;
        }
        let (mut message, identity) = (Arc::unwrap_or_clone(message), entry.identity.clone());
        message.qos = publish.qos;
        self.counters.inc(Metric::MessagesReceived);
        self.await_permission(&client_id, Publication { kind: Kind::Last, message, identity, since: now });
        true
    }
}

fn unread(conn: &mut Conn) -> Vec<u8> {
    let mut bytes = conn.partial.as_mut().map(|partial| std::mem::take(&mut partial.bytes)).unwrap_or_default();
    let mut buffer = vec![0; READ_BYTES];
    for _ in 0..MAX_READS {
        let Ok(taken) = conn.transport.try_read(&mut buffer) else { break };
        bytes.extend_from_slice(&buffer[..taken.bytes]);
    }
    bytes
}
