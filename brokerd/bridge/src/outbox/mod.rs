//! The outgoing messages that the queue has delivered. Decides which to send, and when a message counts as delivered or
//! rejected.
//!
//! A message is rejected only if the target refuses it again after accepting a later one. So a later message can
//! overtake an earlier one of its topic. If the earlier message is accepted after all, the later one is sent again, and
//! the topic ends in the right order.

mod entry;
mod pacing;
mod plan;
mod postponed;
mod responses;
mod search;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use mqtt::{PacketId, Time};

pub(crate) use entry::{Entry, Origin, Outcome};
use entry::{RejectionEvidence, Stage};
use pacing::Pacer;
use postponed::Postponements;
pub use postponed::{AheadSearch, QueueRequest};
pub use search::Search;

use crate::{Envelope, Failure};

/// The most ids or topics in each of the tables below. A full table only causes more attempts.
const MAX_TRACKED_KEYS: usize = 1024;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LookAheadState {
    #[default]
    Due,
    Pending,
    Done,
}

impl LookAheadState {
    const fn restart(self) -> Self {
        if matches!(self, Self::Pending) { self } else { Self::Due }
    }
}

/// The last failure, if nothing was accepted since.
#[derive(Debug)]
pub(crate) struct LastFailure {
    pub(crate) failure: Failure,
    pub(crate) is_on_bad_topic: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// In the order of the queue, and of their numbers.
    entries: VecDeque<Entry>,
    /// The numbers of the entries in flight, in sending order.
    in_flight: VecDeque<u64>,
    /// Whether no other message may be sent until the one in flight is answered.
    is_isolated: bool,
    /// Counts entries, attempts and answers, to order them.
    tick: u64,
    /// The tick of the last idle moment. An older refusal may be outdated.
    idle_tick: u64,
    bytes: usize,
    /// False while the first entries are in flight and all others are unsent. No step then searches the entries.
    is_slow_path: bool,
    needs_settling: bool,
    takes_batches: bool,
    /// The maximum number of messages in a batch or in flight. It shrinks to isolate a refused message.
    limit: usize,
    /// The last number in a refused batch. The limit does not grow before it.
    suspects_end: u64,
    pacer: Pacer,
    postponements: Postponements,
    /// Topics whose last message was rejected.
    bad_topics: HashSet<u64>,
    /// Topics whose last message was accepted while others had failed. Their messages go first.
    good_topics: HashSet<u64>,
    /// The search for such messages behind the window.
    look_ahead: LookAheadState,
    /// Whether the last search accepted messages of any topic.
    searched_any_topic: bool,
    /// Messages that were delivered from behind the window, with their topic and tick.
    sent_ahead: HashMap<u128, (u64, u64)>,
    /// Retained messages that have left `sent_ahead` before a later one of their topic. The queue can have a second copy
    /// between the two. A search must not find it, because it would replace the later value for good.
    superseded: HashMap<u128, u64>,
    /// Messages behind the window that have failed, or were sent out of order, with their topic.
    tried_ahead: HashMap<u128, (u64, String)>,
    last_received: Option<PacketId>,
    pub(crate) progress_at: Time,
    pub(crate) accepted_at: Option<Time>,
    pub(crate) acceptances: u64,
    pub(crate) last_failure: Option<LastFailure>,
    /// Whether the target has accepted or refused any message.
    pub(crate) has_response: bool,
    /// Whether to reject the first message.
    pub(crate) skip_requested: bool,
    pub(crate) finished: Vec<(Origin, Arc<Envelope>, Outcome)>,
}

impl Outbox {
    pub(crate) fn new(takes_batches: bool) -> Self {
        Self { takes_batches, limit: if takes_batches { usize::MAX } else { 1 }, ..Self::default() }
    }

    /// Drops the messages, because the queue will redeliver them.
    pub(crate) fn clear(&mut self) {
        let Self { tick, accepted_at, acceptances, skip_requested, takes_batches, .. } = *self;
        let (bad_topics, last_failure) = (std::mem::take(&mut self.bad_topics), self.last_failure.take());
        let pacer = std::mem::take(&mut self.pacer);
        let postponements = std::mem::take(&mut self.postponements).without_position();
        *self = Self {
            tick,
            accepted_at,
            acceptances,
            skip_requested,
            bad_topics,
            last_failure,
            pacer,
            postponements,
            ..Self::new(takes_batches)
        };
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_waiting_for_answer(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(crate) fn holds_retained(&self, is_it: impl Fn(&str) -> bool) -> bool {
        self.entries.iter().map(|entry| &entry.envelope.message).any(|message| message.retain && is_it(message.topic()))
    }

    pub(crate) fn push(&mut self, mut entry: Entry) {
        self.tick += 1;
        entry.number = self.tick;
        if let Origin::Queue(id) = entry.origin {
            self.last_received = id.or(self.last_received);
            if !self.sent_ahead.is_empty()
                && let Some((_, sent)) = self.sent_ahead.remove(&entry.envelope.id)
            {
                (entry.stage, entry.sent_tick) = (Stage::Accepted, sent);
                self.record_superseded(&entry);
            }
            if entry.stage == Stage::Waiting
                && self.has_postponed_tenants()
                && self.postponements.contains(entry.tenant_key)
            {
                entry.stage = Stage::Postponed;
            }
        }
        if entry.stage != Stage::Waiting || matches!(entry.origin, Origin::LookAhead { .. } | Origin::Ahead(_)) {
            self.enter_slow_path();
        }
        self.bytes += entry.envelope.message.heap_size();
        self.entries.push_back(entry);
    }

    const fn enter_slow_path(&mut self) {
        (self.is_slow_path, self.needs_settling) = (true, true);
    }

    fn find(&self, number: u64) -> Option<usize> {
        let is_first = self.entries.front().is_some_and(|first| first.number == number);
        if is_first { Some(0) } else { self.entries.binary_search_by_key(&number, |entry| entry.number).ok() }
    }

    fn finish(&mut self, at: usize, fate: Outcome) {
        let entry = &mut self.entries[at];
        entry.stage = Stage::Done;
        self.bytes -= entry.envelope.message.heap_size();
        if let Origin::Ahead(seq) = entry.origin {
            self.postponements.removals.push((seq, entry.envelope.message.id));
        }
        self.finished.push((entry.origin, entry.envelope.clone(), fate));
        self.enter_slow_path();
    }

    /// Processes the results of the responses since the last call.
    pub(crate) fn process_results(&mut self) {
        let first = self.entries.iter_mut().find(|entry| matches!(entry.origin, Origin::Queue(_)));
        if let Some(first) =
            first.filter(|first| self.skip_requested && matches!(first.stage, Stage::Waiting | Stage::Postponed))
        {
            (first.stage, first.reject_reason) = (Stage::Rejected, "an operator has skipped it".to_owned());
            (self.skip_requested, self.last_failure) = (false, None);
            self.pacer.record_progress();
            self.enter_slow_path();
        }
        if !self.needs_settling {
            return;
        }
        let mut later = 0;
        for entry in self.entries.iter_mut().rev() {
            if matches!(entry.evidence, RejectionEvidence::Refused { at } if later > at) {
                entry.evidence = RejectionEvidence::Overtaken;
            }
            later = later.max(entry.accepted_tick);
        }
        self.release_in_order();
        self.entries.retain(|entry| entry.stage != Stage::Done);
        let is_plain = |(at, entry): (usize, &Entry)| {
            let is_in_place =
                self.in_flight.get(at).map_or(entry.stage == Stage::Waiting, |sent| *sent == entry.number);
            let is_copy = matches!(entry.origin, Origin::LookAhead { .. } | Origin::Ahead(_));
            is_in_place
                && entry.evidence == RejectionEvidence::None
                && entry.strikes == 0
                && !entry.is_stale
                && !is_copy
        };
        self.is_slow_path = !self.entries.iter().enumerate().all(is_plain);
        self.needs_settling = false;
        if self.entries.is_empty() {
            self.last_failure = None;
        }
    }

    /// Finishes each accepted message once no earlier message of its topic can be accepted after it.
    fn release_in_order(&mut self) {
        // For each topic: whether a message is unfinished, and the tick of the last accepted attempt.
        let mut topics: HashMap<u64, (bool, u64)> = HashMap::new();
        for at in 0..self.entries.len() {
            let entry = &mut self.entries[at];
            let (is_open, last) = topics.entry(entry.topic_key).or_default();
            match entry.stage {
                Stage::Done => {}
                Stage::Accepted if entry.is_stale || entry.sent_tick < *last => {
                    (entry.stage, *is_open) = (Stage::Waiting, true);
                }
                Stage::Accepted => {
                    *last = entry.sent_tick;
                    if !*is_open {
                        self.finish(at, Outcome::Delivered);
                    }
                }
                _ => {
                    entry.is_stale |= entry.stage == Stage::Sent && entry.sent_tick < *last;
                    *is_open = true;
                }
            }
        }
    }

    /// Offers each rejected message to the dead-letter queue. A message that does not fit gets more attempts.
    pub(crate) fn offer_to_dead_letters(&mut self, mut takes: impl FnMut(&Arc<Envelope>, &str) -> bool) {
        if !self.is_slow_path {
            return;
        }
        for entry in self.entries.iter_mut().filter(|entry| entry.stage == Stage::Rejected) {
            if takes(&entry.envelope, &entry.reject_reason) {
                entry.stage = Stage::Storing;
            } else if entry.evidence == RejectionEvidence::Overtaken {
                (entry.stage, entry.evidence) = (Stage::Waiting, RejectionEvidence::Refused { at: self.tick });
            }
        }
    }

    pub(crate) fn handle_dead_letter_stored(&mut self, id: u128, is_stored: bool) {
        let is_it = |entry: &Entry| entry.stage == Stage::Storing && entry.envelope.id == id;
        let Some(at) = self.entries.iter().position(is_it) else { return };
        if is_stored {
            self.finish(at, Outcome::DeadLettered);
        } else {
            self.entries[at].stage = Stage::Rejected;
        }
    }

    fn record_superseded(&mut self, entry: &Entry) {
        let key = entry.topic_key;
        if !self.sent_ahead.values().any(|(topic, _)| *topic == key) {
            self.superseded.retain(|_, topic| *topic != key);
        } else if self.superseded.len() >= MAX_TRACKED_KEYS {
            // The later messages are then sent again in their turn.
            self.sent_ahead.clear();
            self.superseded.clear();
        } else if entry.envelope.message.retain {
            self.superseded.insert(entry.envelope.id, key);
        }
    }

    /// Forgets what was delivered early, because the queue is empty, or the target has lost it.
    pub(crate) fn clear_sent_ahead(&mut self) {
        self.sent_ahead.clear();
        self.superseded.clear();
        self.tried_ahead.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_table_of_superseded_messages_has_later_ones_sent_again() {
        let entry = |id: u128| {
            let mut message = mqtt::Message::new("t", &[], b"x");
            message.retain = true;
            Entry::new(
                Origin::Queue(None),
                Arc::new(Envelope { id, at: 0, message }),
                "t".into(),
                mqtt::Qos::AtLeastOnce,
            )
        };
        let (mut outbox, last) = (Outbox::new(false), MAX_TRACKED_KEYS as u128 + 1);
        outbox.sent_ahead.extend((0..=last).map(|id| (id, (entry(id).topic_key, 1))));
        for id in 0..last - 1 {
            outbox.push(entry(id));
        }
        assert_eq!(outbox.superseded.len(), MAX_TRACKED_KEYS);
        outbox.push(entry(last - 1));
        assert!(outbox.superseded.is_empty());
        outbox.push(entry(last));
        assert_eq!(outbox.entries.back().map(|entry| entry.stage), Some(Stage::Waiting));
    }
}
