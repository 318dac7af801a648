//! Messages from the queue to the target.

use std::sync::Arc;

use mqtt::{Message, PacketId, Qos};
use xxhash_rust::xxh3::xxh3_64;

use super::{Backlog, Machine, Queue};
use crate::inbox::Stage;
use crate::outbox::{Entry, Origin, Outcome};
use crate::{Action, Delivered, Direction, Envelope, FailedInput, Failure, Kind, QueueRequest};

pub(super) const NO_MATCHING_TOPIC: &str = "no line of `topic` is about it";
pub(super) const LOOP_DETECTED: &str = "it has passed this bridge before";
/// Limits the detection of duplicates. Beyond the limit, retained messages of a backlog may be sent twice.
const MAX_DEDUP_ENTRIES: usize = 100_000;

impl Machine {
    /// Handles a message that the queue has delivered.
    pub fn queued(&mut self, packet_id: Option<PacketId>, envelope: Envelope) {
        if matches!(self.queue, Queue::Open { .. }) {
            self.add_to_outbox(Origin::Queue(packet_id), envelope);
        }
    }

    /// Call this whenever [`Self::poll`] has nothing.
    pub fn poll_queue(&mut self) -> Option<QueueRequest> {
        let Queue::Open { terms, .. } = self.queue else { return None };
        self.outbox.next_queue_request(self.now, terms.queue_window)
    }

    /// Reports the result of [`QueueRequest::Read`]: the wanted messages with their sequence numbers, and the number of the
    /// last visited one.
    pub fn read_ahead(&mut self, messages: Vec<(u64, Envelope)>, last: u64) {
        if self.outbox.finish_read(last, self.now) {
            for (seq, envelope) in messages {
                self.add_to_outbox(Origin::Ahead(seq), envelope);
            }
        }
    }

    /// Reports the end of [`QueueRequest::Remove`].
    pub const fn removed_ahead(&mut self) {
        self.outbox.finish_removal();
    }

    fn add_to_outbox(&mut self, origin: Origin, envelope: Envelope) {
        let message = &envelope.message;
        let Some((topic, qos)) = self.settings.translate(Direction::Out, message.topic()) else {
            // Its rule has failed, or its topic line was removed while it waited.
            let why = FailedInput::decode(message).map_or_else(|| NO_MATCHING_TOPIC.to_owned(), |input| input.reason());
            let entry = Entry::new(origin, Arc::new(envelope), "".into(), Qos::AtLeastOnce);
            return self.outbox.push(entry.rejected(&why));
        };
        let is_loop = !self.settings.takes_batches && self.settings.marks.is_loop(Direction::Out, message, &topic);
        let is_left_out = if matches!(origin, Origin::Ahead(_)) {
            false // it may be read twice
        } else if message.retain && !matches!(self.backlog, Backlog::Sent) {
            // Send back the target's own retained messages, which it has lost. A clean session is no sign of loss.
            is_loop && self.settings.has_clean_session || self.is_duplicate_retained(&envelope)
        } else {
            if is_loop && self.expected_echoes > 0 && self.settings.marks.was_fetched(message, &topic) {
                self.expected_echoes -= 1;
            } else if is_loop {
                self.drop_message(Direction::Out, message, LOOP_DETECTED);
            }
            is_loop
        };
        if let (true, Origin::Queue(packet_id)) = (is_left_out, origin) {
            self.dequeue(packet_id);
        } else {
            self.outbox.push(Entry::new(origin, Arc::new(envelope), topic.into(), qos));
        }
    }

    fn is_duplicate_retained(&mut self, envelope: &Envelope) -> bool {
        self.retained_seen.len() < MAX_DEDUP_ENTRIES && !self.retained_seen.insert(retained_identity(envelope))
    }

    fn dequeue(&mut self, packet_id: Option<PacketId>) {
        self.finished += 1;
        self.length.waiting = self.length.waiting.saturating_sub(1);
        self.actions.extend(packet_id.map(Action::Acknowledge));
    }

    /// Reports one response of the target, which applies to all these messages.
    pub fn answered(&mut self, numbers: &[u64], result: Result<(), Failure>) {
        match result {
            Err(failure) if self.should_fail_over(&failure) => self.disconnect(failure),
            result => {
                if result.is_ok() {
                    self.attempts.timeouts = 0;
                }
                self.outbox.handle_response(numbers, result, self.now);
            }
        }
    }

    /// Whether another address may work better. A target that requests a delay is alive.
    fn should_fail_over(&self, failure: &Failure) -> bool {
        let has_choice = self.settings.addresses > 1 && self.settings.takes_batches;
        has_choice && self.is_connected() && matches!(failure.kind, Kind::Later(None) | Kind::Misconfigured)
    }

    /// Reports the result of [`Action::LookAhead`], with [`crate::Search::keeps_order`].
    pub fn looked_ahead(&mut self, found: Option<(Envelope, bool)>) {
        let Some((envelope, is_first_of_topic)) = found else { return self.outbox.handle_look_ahead(None) };
        let route = self.settings.translate(Direction::Out, envelope.message.topic());
        let is_loop = |topic: &str| self.settings.marks.is_loop(Direction::Out, &envelope.message, topic);
        // A duplicate is left out in its turn, so nothing would repair the newer value that it replaces.
        let is_duplicate = envelope.message.retain && self.retained_seen.contains(&retained_identity(&envelope));
        match route.filter(|(topic, _)| !is_loop(topic) && !is_duplicate && !envelope.is_expired(self.now)) {
            Some((topic, qos)) => {
                let origin = Origin::LookAhead { is_first_of_topic };
                self.outbox.handle_look_ahead(Some(Entry::new(origin, Arc::new(envelope), topic.into(), qos)));
            }
            None => self.outbox.exclude_from_search(&envelope),
        }
    }

    /// Processes the results of all events since the last call.
    pub(super) fn process_outcomes(&mut self) {
        self.outbox.process_results();
        self.process_dead_letters();
        let mut finished = std::mem::take(&mut self.outbox.finished);
        for (origin, envelope, fate) in finished.drain(..) {
            self.handle_outcome(origin, envelope, fate);
        }
        self.outbox.finished = finished;
        if matches!(self.backlog, Backlog::Until(end) if self.finished >= end) {
            (self.backlog, self.retained_seen) = (Backlog::Sent, <_>::default());
        }
    }

    fn handle_outcome(&mut self, origin: Origin, envelope: Arc<Envelope>, fate: Outcome) {
        match (origin, &fate) {
            (Origin::DeadLetter, Outcome::Failed(why)) => {
                self.dead_letters.record_failed_retry(envelope.id, why.clone(), self.wall_clock)
            }
            (Origin::DeadLetter, _) => self.dead_letters.remove(envelope.id, &mut self.actions),
            (Origin::LookAhead { .. }, _) => return, // the queue counts it
            (Origin::Queue(_) | Origin::Ahead(_) | Origin::Repair(_), _) => {}
        }
        match fate {
            Outcome::Delivered => {
                self.counters.sent += 1;
                let may_differ = || origin == Origin::DeadLetter || self.settings.is_incoming(envelope.message.topic());
                if envelope.message.retain && !self.settings.takes_batches && may_differ() {
                    return self.check_retained(Delivered { envelope, origin });
                }
            }
            Outcome::Expired => self.counters.dropped += 1,
            Outcome::DeadLettered => {
                (self.counters.refused, self.attempts.suspicious_closes) = (self.counters.refused + 1, 0)
            }
            Outcome::Failed(_) => {}
        }
        self.release_from_queue(origin);
    }

    fn release_from_queue(&mut self, origin: Origin) {
        match origin {
            Origin::Queue(packet_id) | Origin::Repair(packet_id @ Some(_)) => self.dequeue(packet_id),
            Origin::Ahead(_) => self.dequeue(None),
            _ => {}
        }
    }

    /// Checks whether a delivered retained message has crossed an incoming one, which would swap the two sides' values.
    pub(super) fn check_retained(&mut self, delivered: Delivered) {
        let remote =
            self.settings.translate(Direction::Out, delivered.envelope.message.topic()).map(|(topic, _)| topic);
        let mut open = self
            .inbox
            .unconfirmed
            .iter_mut()
            .rev()
            .filter(|open| open.envelope.message.retain && matches!(open.stage, Stage::Published));
        match open.find(|open| Some(open.envelope.message.topic()) == remote.as_deref()) {
            Some(open) => open.crossed.push(delivered),
            None => self.actions.push_back(Action::CheckRetained(delivered)),
        }
    }

    /// Reports this broker's retained message for [`Action::CheckRetained`]. It is sent if the target's differs.
    pub fn retained_is(&mut self, Delivered { envelope, origin }: Delivered, current: Option<&Message>) {
        if !matches!(self.queue, Queue::Open { .. }) {
            return;
        }
        let name = envelope.message.topic();
        let Some((topic, qos)) = self.settings.translate(Direction::Out, name) else {
            return self.release_from_queue(origin);
        };
        // A newer message of a local client is in the queue already, unless this one was a dead letter.
        let came_in = current.map_or(self.inbox.has_deleted_retained, |it| self.settings.marks.was_fetched(it, &topic));
        let differs = current.map_or(&[][..], Message::payload) != envelope.message.payload();
        if !differs || !came_in && origin != Origin::DeadLetter || self.outbox.holds_retained(|topic| topic == name) {
            return self.release_from_queue(origin);
        }
        let mut message = current.cloned().unwrap_or_else(|| Message::new(name, &[], &[]));
        message.retain = true;
        let packet_id = if let Origin::Queue(id) | Origin::Repair(id) = origin { id } else { None };
        let envelope = Arc::new(Envelope { id: 0, at: self.wall_clock, message });
        self.outbox.push(Entry::new(Origin::Repair(packet_id), envelope, topic.into(), qos));
    }

    pub(super) fn drop_message(&mut self, direction: Direction, message: &Message, why: &str) {
        self.counters.refused += 1;
        let way = if direction == Direction::Out { "to" } else { "from" };
        let topic: String = message.topic().chars().take(200).flat_map(char::escape_debug).collect();
        self.last_dropped =
            Some((format!("a message {way} the other side, with the topic `{topic}`: {why}"), self.now));
    }
}

fn retained_identity(envelope: &Envelope) -> (u128, u64, u64) {
    (envelope.id, envelope.topic_key(), xxh3_64(envelope.message.payload()))
}
