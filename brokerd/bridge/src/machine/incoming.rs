//! Subscriptions at the target, and its messages on their way into this broker.

use std::collections::HashSet;

use mqtt::packet::AckKind;
use mqtt::{Message, PacketId, Qos};
use xxhash_rust::xxh3::xxh3_64;

use super::outgoing::{LOOP_DETECTED, NO_MATCHING_TOPIC};
use super::{Machine, Queue, RemoteBacklog};
use crate::envelope::topic_hash;
use crate::inbox::{self, Stage, Unconfirmed};
use crate::timers::RETAINED_FETCH_WINDOW;
use crate::{Action, Direction, Envelope, Failure, Incoming, Kind};

/// Limits the fetched topics. Beyond the limit, retained messages that return count as loops.
const MAX_FETCHED_TOPICS: usize = 1 << 20;

impl Machine {
    /// Reports the SUBACK.
    pub fn subscribed(&mut self, result: Result<(), &str>) {
        self.subscriptions.handle_suback(result, self.now, &mut self.actions);
        self.subscriptions.drop_covered(&mut self.actions);
    }

    pub fn ponged(&mut self) {
        self.remote_backlog = match self.remote_backlog {
            RemoteBacklog::Pinged { is_quiet: false } => RemoteBacklog::Arriving,
            RemoteBacklog::Pinged { is_quiet: true } => RemoteBacklog::Received,
            other => other,
        };
        // The target repeats its unacknowledged messages before it answers anything.
        if self.is_connected() {
            self.run_postponed_checks();
        }
    }

    pub(super) fn run_postponed_checks(&mut self) {
        for delivered in std::mem::take(&mut self.inbox.postponed_checks) {
            self.check_retained(delivered);
        }
    }

    pub(super) fn awaits_local_ack(&self) -> bool {
        !self.inbox.releases.is_empty()
            || self.inbox.unconfirmed.iter().any(|open| matches!(open.stage, Stage::Published))
    }

    const fn record_arrival(&mut self) {
        if let RemoteBacklog::Pinged { is_quiet } = &mut self.remote_backlog {
            *is_quiet = false;
        }
    }

    /// Handles a PUBLISH from the target.
    pub fn received(&mut self, incoming: Incoming) {
        let Queue::Open { terms, .. } = self.queue else { return };
        self.record_arrival();
        let is_open = |open: &Unconfirmed| !open.is_orphan && open.packet_id == incoming.packet_id;
        if incoming.is_repeated && incoming.packet_id.is_some() && self.inbox.unconfirmed.iter().any(is_open) {
            return; // its acknowledgement is pending
        }
        let is_copy = self.inbox.is_duplicate(&incoming);
        let Incoming { packet_id, message, .. } = incoming;
        let envelope = Envelope { id: 0, at: self.wall_clock, message };
        let mut open =
            Unconfirmed { packet_id, envelope, stage: Stage::Published, crossed: Vec::new(), is_orphan: false };
        let message = &open.envelope.message;
        let topic = match self.settings.translate(Direction::In, message.topic()) {
            _ if is_copy => Err(None),
            None => Err(Some(NO_MATCHING_TOPIC)),
            Some(_)
                if self.settings.marks.is_loop(Direction::In, message, message.topic())
                    && !self.is_requested_retained(message) =>
            {
                Err(Some(LOOP_DETECTED))
            }
            Some((topic, _)) => Ok(topic),
        };
        let topic = match topic {
            Ok(topic) => topic,
            Err(why) => {
                why.into_iter().for_each(|why| self.drop_message(Direction::In, message, why));
                return self.actions.extend(open.acknowledgement());
            }
        };
        self.resent_at = self.resent_at.filter(|_| !message.retain);
        self.inbox.has_deleted_retained |= message.retain && message.payload().is_empty();
        match inbox::encode(message, (&topic, &self.marked_properties(message)), packet_id, &terms, self.now) {
            Ok((packet, qos)) => {
                self.actions.push_back(Action::Publish(packet));
                if qos == Qos::AtMostOnce {
                    self.counters.received += 1;
                    return self.actions.extend(open.acknowledgement());
                }
            }
            Err(why) => self.reject(&mut open, why),
        }
        self.inbox.push(open);
    }

    /// Whether this is the retained message that a subscription has requested. This broker may have sent and then lost
    /// it. Each topic has only one, so a loop makes at most one more round trip.
    fn is_requested_retained(&mut self, message: &Message) -> bool {
        let is_fetching = self.subscriptions.fetched_at.is_some_and(|at| self.now.since(at) < RETAINED_FETCH_WINDOW);
        if !is_fetching {
            self.fetched = HashSet::new();
        }
        is_fetching
            && message.retain
            && self.fetched.len() < MAX_FETCHED_TOPICS
            && self.fetched.insert(topic_hash(message))
    }

    pub(super) fn marked_properties(&self, message: &Message) -> Vec<u8> {
        let mut properties = Vec::with_capacity(message.properties().len() + 64);
        self.settings.marks.write(Direction::In, message, message.topic(), &mut properties);
        properties
    }

    /// Rejects at once. A refusal by this broker is final, so no later message is needed as proof.
    fn reject(&mut self, open: &mut Unconfirmed, why: String) {
        self.letter_sequence += 1;
        // A UUID of version 8, like the ids of outgoing messages.
        let high =
            (open.envelope.topic_key().rotate_left(1) ^ xxh3_64(open.envelope.message.payload())) & !0xf000 | 0x8000;
        let low = 1 << 63 | self.wall_clock << 18 & (u64::MAX >> 2) | self.letter_sequence & 0x3ffff;
        open.envelope.id = u128::from(high) << 64 | u128::from(low);
        open.stage = Stage::Rejected(why);
    }

    /// Reports this broker's PUBACK or PUBREC.
    pub fn published(&mut self, packet_id: PacketId, result: Result<(), Failure>) {
        let is_it = |open: &Unconfirmed| open.packet_id == Some(packet_id) && matches!(open.stage, Stage::Published);
        let Some(mut open) = self.inbox.take(is_it) else { return };
        if result.as_ref().is_err_and(|failure| failure.kind != Kind::Refused) {
            self.inbox.postponed_checks.append(&mut open.crossed);
        }
        self.actions.extend(open.crossed.drain(..).map(Action::CheckRetained));
        match result {
            Ok(()) => {
                self.counters.received += 1;
                self.actions.extend(open.acknowledgement());
            }
            Err(Failure { kind: Kind::Refused, why }) if !open.is_orphan => {
                self.reject(&mut open, why);
                self.inbox.push(open);
            }
            // Only a new connection makes the target send the message again, with those after it.
            Err(failure) if !open.is_orphan => self.disconnect(Failure::later(failure.why)),
            Err(_) => {}
        }
    }

    /// Handles a PUBREL from the target.
    pub fn released(&mut self, packet_id: PacketId) {
        self.record_arrival();
        self.inbox.releases.push_back(packet_id);
        self.actions.push_back(Action::Release(packet_id));
    }

    /// Reports this broker's PUBCOMP.
    pub fn completed(&mut self, packet_id: PacketId) {
        let Some(at) = self.inbox.releases.iter().position(|id| *id == packet_id) else { return };
        self.inbox.releases.remove(at);
        if self.is_connected() {
            self.actions.push_back(Action::Answer(AckKind::PubComp, packet_id));
        }
    }
}
