//! Applies the target's responses to the messages in flight.

use mqtt::Time;

use super::{LastFailure, MAX_TRACKED_KEYS, Origin, Outbox, Outcome, RejectionEvidence, Stage};
use crate::{Failure, Kind};

/// How many ambiguous failures (strikes) count as a refusal, and as the refusal that rejects a message. A target that
/// fails every third request at random thus causes one rejection in 20,000 messages.
const STRIKES_TO_REFUSE: u8 = 6;
const STRIKES_TO_REJECT: u8 = 9;
/// The strikes that a message starts with if the last message of its topic was rejected.
const BAD_TOPIC_STRIKES: u8 = 6;
/// A timeout counts more, because it holds up the other messages for long.
const TIMEOUT_STRIKES: u8 = 3;

impl Outbox {
    /// Handles one response, which applies to all these messages.
    pub(crate) fn handle_response(&mut self, numbers: &[u64], result: Result<(), Failure>, now: Time) {
        match result {
            Ok(()) => {
                numbers.iter().for_each(|number| self.accept(*number, now));
                if numbers.last().is_some_and(|last| *last >= self.suspects_end) {
                    self.limit = self.limit.saturating_add(numbers.len());
                }
            }
            Err(failure) => self.fail(numbers, failure, false, now),
        }
    }

    /// Handles the end of the connection. Returns the reason, with the topic if one message was in flight.
    pub(crate) fn disconnected(&mut self, mut failure: Failure, now: Time) -> Failure {
        let numbers: Vec<u64> = self.in_flight.iter().copied().collect();
        if !numbers.is_empty() {
            self.fail(&numbers, failure.clone(), true, now);
            failure = self.last_failure.as_ref().map_or(failure, |trouble| trouble.failure.clone());
        }
        if !self.takes_batches {
            self.limit = 1;
        }
        failure
    }

    /// Removes a message from those in flight, and returns its index in the entries.
    fn take_in_flight(&mut self, number: u64, now: Time) -> Option<usize> {
        let place = self.in_flight.iter().position(|sent| *sent == number)?;
        self.in_flight.remove(place);
        if place == 0 {
            self.progress_at = now; // responses to later messages must not hide an unanswered one
        }
        self.tick += 1;
        self.find(number)
    }

    fn accept(&mut self, number: u64, now: Time) {
        let Some(at) = self.take_in_flight(number, now) else { return };
        (self.accepted_at, self.last_failure, self.has_response, self.skip_requested) = (Some(now), None, true, false);
        self.acceptances += 1;
        self.pacer.record_progress();
        self.look_ahead = self.look_ahead.restart();
        let entry = &mut self.entries[at];
        let (key, id) = (entry.topic_key, entry.envelope.id);
        self.postponements.record_acceptance(entry.tenant_key);
        if !self.bad_topics.is_empty() {
            self.bad_topics.remove(&key);
        }
        if let Origin::LookAhead { is_first_of_topic } = entry.origin {
            if is_first_of_topic {
                self.sent_ahead.insert(id, (key, entry.sent_tick));
            } else {
                self.tried_ahead.insert(id, (key, String::new()));
            }
        } else if !self.sent_ahead.is_empty() {
            self.sent_ahead.retain(|_, (topic, _)| *topic != key); // they must be resent after this message
        }
        if !self.is_slow_path && at == 0 {
            if let Some(entry) = self.entries.pop_front() {
                self.bytes -= entry.envelope.message.heap_size();
                self.finished.push((entry.origin, entry.envelope, Outcome::Delivered));
            }
            return;
        }
        if self.good_topics.len() >= MAX_TRACKED_KEYS {
            self.good_topics.clear(); // only the order of attempts depends on it
        }
        self.good_topics.insert(key);
        let was_refused = entry.evidence != RejectionEvidence::None;
        (entry.stage, entry.accepted_tick, entry.evidence, entry.strikes) =
            (Stage::Accepted, self.tick, RejectionEvidence::None, 0);
        if matches!(entry.origin, Origin::LookAhead { .. }) {
            self.drop_lookahead(at);
        }
        if was_refused {
            // An outage has ended, so the refusals of later messages mean nothing.
            self.entries.iter_mut().skip(at).for_each(|later| later.evidence = RejectionEvidence::None);
        }
        self.enter_slow_path();
    }

    fn drop_lookahead(&mut self, at: usize) {
        self.entries[at].stage = Stage::Done;
        self.bytes -= self.entries[at].envelope.message.heap_size();
    }

    fn fail(&mut self, numbers: &[u64], mut failure: Failure, has_closed: bool, now: Time) {
        let places: Vec<usize> = numbers.iter().filter_map(|number| self.take_in_flight(*number, now)).collect();
        let Some(&first) = places.first() else { return };
        self.enter_slow_path();
        places.iter().for_each(|at| self.entries[*at].stage = Stage::Waiting);
        let is_on_bad_topic = places.iter().all(|at| self.bad_topics.contains(&self.entries[*at].topic_key));
        let topic: String = self.entries[first].topic.chars().take(200).flat_map(char::escape_debug).collect();
        match (failure.kind, places.len()) {
            (Kind::Later(asked), _) => {
                if has_closed || !self.postpone(&places, asked, now) {
                    self.back_off(now, asked);
                }
            }
            (Kind::Misconfigured, _) => self.back_off(now, None),
            (Kind::Refused, 2..) if !has_closed => {
                (self.limit, self.suspects_end) = (places.len() / 2, numbers.last().copied().unwrap_or(0));
                self.pacer.record_refusal(now, 0);
            }
            (_, 2..) => {
                self.limit = 1;
                self.pacer.pause(now);
            }
            _ => self.record_failure(first, &failure, has_closed, now),
        }
        if places.len() == 1 && failure.kind == Kind::Refused && !has_closed {
            failure.why = format!("the other side accepts no message, and refuses one to `{topic}`: {failure}");
        } else if places.len() == 1 && !matches!(failure.kind, Kind::Later(_) | Kind::Misconfigured) {
            failure.why = format!("{failure}, after a message to `{topic}`");
        }
        if matches!(self.entries[first].stage, Stage::Waiting | Stage::Postponed) {
            self.last_failure = Some(LastFailure { failure, is_on_bad_topic });
        }
        for at in places {
            if matches!(self.entries[at].origin, Origin::LookAhead { .. }) {
                self.drop_lookahead(at);
            }
        }
    }

    /// Pauses because the target itself has a problem. Its last acceptance no longer proves that a message is bad.
    fn back_off(&mut self, now: Time, asked: Option<u64>) {
        self.pacer.pause_long(now, asked);
        self.idle_tick = self.tick;
        for entry in self.entries.iter_mut().filter(|entry| entry.stage == Stage::Waiting) {
            if entry.evidence == RejectionEvidence::Overtaken {
                entry.evidence = RejectionEvidence::Refused { at: self.tick };
            }
        }
    }

    /// Counts a failure against the single message that it applies to.
    fn record_failure(&mut self, at: usize, failure: &Failure, has_closed: bool, now: Time) {
        let others_are_refused = failure.kind != Kind::Refused && self.entries.iter().any(super::Entry::is_refused);
        let entry = &mut self.entries[at];
        let is_bad_topic = self.bad_topics.contains(&entry.topic_key);
        let is_certain = failure.kind == Kind::Refused;
        if !is_certain || has_closed {
            let strikes = if failure.kind == Kind::Timeout { TIMEOUT_STRIKES } else { 1 };
            entry.strikes = entry.strikes.saturating_add(strikes).min(STRIKES_TO_REJECT);
        }
        self.suspects_end = 0;
        self.good_topics.remove(&entry.topic_key);
        let reaches =
            |strikes: u8| is_certain || entry.strikes + if is_bad_topic { BAD_TOPIC_STRIKES } else { 0 } >= strikes;
        match (entry.origin, entry.evidence) {
            (Origin::DeadLetter, _) if is_certain || entry.strikes >= TIMEOUT_STRIKES => {
                self.finish(at, Outcome::Failed(failure.why.clone()));
            }
            // Only a repair makes both sides equal, so it is kept while the target fails for all messages.
            (Origin::Repair(_), RejectionEvidence::Overtaken) if reaches(STRIKES_TO_REJECT) => {
                self.finish(at, Outcome::Failed(failure.why.clone()));
            }
            (Origin::LookAhead { .. }, _) => {
                self.tried_ahead
                    .insert(entry.envelope.id, (entry.topic_key, entry.envelope.message.topic().to_owned()));
            }
            (Origin::Queue(_) | Origin::Ahead(_), RejectionEvidence::Overtaken) if reaches(STRIKES_TO_REJECT) => {
                (entry.stage, entry.reject_reason) = (Stage::Rejected, failure.why.clone());
                if self.bad_topics.len() < MAX_TRACKED_KEYS {
                    self.bad_topics.insert(entry.topic_key);
                }
                self.last_failure = None;
                self.pacer.record_progress();
                self.look_ahead = self.look_ahead.restart();
            }
            (
                Origin::Queue(_) | Origin::Ahead(_) | Origin::Repair(_),
                RejectionEvidence::None | RejectionEvidence::Refused { .. },
            ) if others_are_refused || reaches(STRIKES_TO_REFUSE) => {
                if entry.evidence == RejectionEvidence::None {
                    entry.evidence = RejectionEvidence::Refused { at: self.tick };
                }
                self.has_response = true;
                // A search at full speed must not close connections or crash a server again and again.
                self.pacer
                    .record_refusal(now, if is_certain && !has_closed { u32::from(!is_bad_topic) } else { u32::MAX });
            }
            _ => {
                self.pacer.pause(now);
                self.idle_tick = self.tick;
            }
        }
    }
}
