//! Applies the target's responses to the messages in flight.

use mqtt::Time;

use super::{Evidence, Fate, Origin, Outbox, REMEMBERED, Stage, Trouble};
use crate::{Failure, Kind};

/// How many ambiguous failures (strikes) count as a refusal, and as the refusal that rejects a message. A target that
/// fails every third request at random thus causes one rejection in 20,000 messages.
const STRIKES_OF_REFUSAL: u8 = 6;
const STRIKES_OF_REJECTION: u8 = 9;
/// The strikes that a message starts with if the last message of its topic was rejected.
const HEAD_START: u8 = 6;
/// A timeout counts more, because it holds up the other messages for long.
const STRIKES_OF_TIMEOUT: u8 = 3;

impl Outbox {
    /// Handles one response, which applies to all these messages.
    pub(crate) fn answered(&mut self, numbers: &[u64], result: Result<(), Failure>, now: Time) {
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
        let numbers: Vec<u64> = self.flight.iter().copied().collect();
        if !numbers.is_empty() {
            self.fail(&numbers, failure.clone(), true, now);
            failure = self.trouble.as_ref().map_or(failure, |trouble| trouble.failure.clone());
        }
        if !self.takes_batches {
            self.limit = 1;
        }
        failure
    }

    /// Removes a message from those in flight, and returns its index in the entries.
    fn land(&mut self, number: u64, now: Time) -> Option<usize> {
        let place = self.flight.iter().position(|sent| *sent == number)?;
        self.flight.remove(place);
        if place == 0 {
            self.progress_at = now; // responses to later messages must not hide an unanswered one
        }
        self.tick += 1;
        self.find(number)
    }

    fn accept(&mut self, number: u64, now: Time) {
        let Some(at) = self.land(number, now) else { return };
        (self.accepted_at, self.trouble, self.has_verdict, self.skips) = (Some(now), None, true, false);
        self.acceptances += 1;
        self.pace.progressed();
        self.look = self.look.again();
        let entry = &mut self.entries[at];
        let (key, id) = (entry.key, entry.envelope.id);
        if !self.bad_topics.is_empty() {
            self.bad_topics.remove(&key);
        }
        if let Origin::LookAhead { is_first_of_topic } = entry.origin {
            if is_first_of_topic {
                self.ahead.insert(id, (key, entry.sent));
            } else {
                self.tried.insert(id, (key, String::new()));
            }
        } else if !self.ahead.is_empty() {
            self.ahead.retain(|_, (topic, _)| *topic != key); // they must be resent after this message
        }
        if !self.is_tangled && at == 0 {
            if let Some(entry) = self.entries.pop_front() {
                self.bytes -= entry.envelope.message.heap_size();
                self.finished.push((entry.origin, entry.envelope, Fate::Delivered));
            }
            return;
        }
        if self.good_topics.len() >= REMEMBERED {
            self.good_topics.clear(); // only the order of attempts depends on it
        }
        self.good_topics.insert(key);
        let was_refused = entry.evidence != Evidence::None;
        (entry.stage, entry.accepted, entry.evidence, entry.strikes) = (Stage::Accepted, self.tick, Evidence::None, 0);
        if matches!(entry.origin, Origin::LookAhead { .. }) {
            self.drop_copy(at);
        }
        if was_refused {
            // An outage has ended, so the refusals of later messages mean nothing.
            self.entries.iter_mut().skip(at).for_each(|later| later.evidence = Evidence::None);
        }
        self.tangle();
    }

    fn drop_copy(&mut self, at: usize) {
        self.entries[at].stage = Stage::Done;
        self.bytes -= self.entries[at].envelope.message.heap_size();
    }

    fn fail(&mut self, numbers: &[u64], mut failure: Failure, has_closed: bool, now: Time) {
        let places: Vec<usize> = numbers.iter().filter_map(|number| self.land(*number, now)).collect();
        let Some(&first) = places.first() else { return };
        self.tangle();
        places.iter().for_each(|at| self.entries[*at].stage = Stage::Waiting);
        let is_of_bad_topic = places.iter().all(|at| self.bad_topics.contains(&self.entries[*at].key));
        let topic: String = self.entries[first].topic.chars().take(200).flat_map(char::escape_debug).collect();
        match (failure.kind, places.len()) {
            (Kind::Later(asked), _) => self.wait(now, asked),
            (Kind::Misconfigured, _) => self.wait(now, None),
            (Kind::Refused, 2..) if !has_closed => {
                (self.limit, self.suspects_end) = (places.len() / 2, numbers.last().copied().unwrap_or(0));
                self.pace.refused(now, 0);
            }
            (_, 2..) => {
                self.limit = 1;
                self.pace.pause(now);
            }
            _ => self.blame(first, &failure, has_closed, now),
        }
        if places.len() == 1 && failure.kind == Kind::Refused && !has_closed {
            failure.why = format!("the other side accepts no message, and refuses one to `{topic}`: {failure}");
        } else if places.len() == 1 && !matches!(failure.kind, Kind::Later(_) | Kind::Misconfigured) {
            failure.why = format!("{failure}, after a message to `{topic}`");
        }
        if self.entries[first].stage == Stage::Waiting {
            self.trouble = Some(Trouble { failure, is_of_bad_topic });
        }
        for at in places {
            if matches!(self.entries[at].origin, Origin::LookAhead { .. }) {
                self.drop_copy(at);
            }
        }
    }

    /// Pauses because the target itself has a problem. Its last acceptance no longer proves that a message is bad.
    fn wait(&mut self, now: Time, asked: Option<u64>) {
        self.pace.pause_long(now, asked);
        self.idle = self.tick;
        for entry in self.entries.iter_mut().filter(|entry| entry.stage == Stage::Waiting) {
            if entry.evidence == Evidence::Overtaken {
                entry.evidence = Evidence::Refused { at: self.tick };
            }
        }
    }

    /// Counts a failure against the single message that it applies to.
    fn blame(&mut self, at: usize, failure: &Failure, has_closed: bool, now: Time) {
        let others_are_refused = failure.kind != Kind::Refused && self.entries.iter().any(super::Entry::is_refused);
        let entry = &mut self.entries[at];
        let is_bad_topic = self.bad_topics.contains(&entry.key);
        let is_certain = failure.kind == Kind::Refused;
        if !is_certain || has_closed {
            let strikes = if failure.kind == Kind::Timeout { STRIKES_OF_TIMEOUT } else { 1 };
            entry.strikes = entry.strikes.saturating_add(strikes).min(STRIKES_OF_REJECTION);
        }
        self.suspects_end = 0;
        self.good_topics.remove(&entry.key);
        let reaches = |strikes: u8| is_certain || entry.strikes + if is_bad_topic { HEAD_START } else { 0 } >= strikes;
        match (entry.origin, entry.evidence) {
            (Origin::DeadLetter, _) if is_certain || entry.strikes >= STRIKES_OF_TIMEOUT => {
                self.finish(at, Fate::Returned(failure.why.clone()));
            }
            // Only a repair makes both sides equal, so it is kept while the target fails for all messages.
            (Origin::Repair(_), Evidence::Overtaken) if reaches(STRIKES_OF_REJECTION) => {
                self.finish(at, Fate::Returned(failure.why.clone()));
            }
            (Origin::LookAhead { .. }, _) => {
                self.tried.insert(entry.envelope.id, (entry.key, entry.envelope.message.topic().to_owned()));
            }
            (Origin::Queue(_), Evidence::Overtaken) if reaches(STRIKES_OF_REJECTION) => {
                (entry.stage, entry.why) = (Stage::Rejected, failure.why.clone());
                if self.bad_topics.len() < REMEMBERED {
                    self.bad_topics.insert(entry.key);
                }
                self.trouble = None;
                self.pace.progressed();
                self.look = self.look.again();
            }
            (Origin::Queue(_) | Origin::Repair(_), Evidence::None | Evidence::Refused { .. })
                if others_are_refused || reaches(STRIKES_OF_REFUSAL) =>
            {
                if entry.evidence == Evidence::None {
                    entry.evidence = Evidence::Refused { at: self.tick };
                }
                self.has_verdict = true;
                // A search at full speed must not close connections or crash a server again and again.
                self.pace.refused(now, if is_certain && !has_closed { u32::from(!is_bad_topic) } else { u32::MAX });
            }
            _ => {
                self.pace.pause(now);
                self.idle = self.tick;
            }
        }
    }
}
