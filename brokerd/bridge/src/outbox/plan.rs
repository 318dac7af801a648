//! Chooses the messages of the next attempt.

use std::collections::{HashMap, HashSet};

use mqtt::Time;

use super::search::Strategy;
use super::{Entry, LookAheadState, MAX_TRACKED_KEYS, Origin, Outbox, Outcome, RejectionEvidence, Stage};
use crate::{Action, Envelope, Outgoing, Search};

/// Limits the bytes of a batch. One message may exceed the limit.
const BATCH_BYTES: usize = 1 << 20;

enum SendPlan {
    Send(Vec<usize>),
    LookAhead(Search),
    Wait,
}

impl Outbox {
    /// When [`Self::next`] may have something new without an event.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let of_pacer =
            [Some(self.pacer.paused_until), self.pacer.next_round].into_iter().flatten().find(|at| *at > now);
        of_pacer.into_iter().chain(self.postponements.deadline(now)).min()
    }

    /// `has_more` says whether the queue has messages that it has not delivered yet.
    pub(crate) fn next(&mut self, now: Time, window: usize, has_more: bool) -> Option<Action> {
        self.limit = self.limit.clamp(1, window.max(1));
        let is_busy = !self.in_flight.is_empty() && (self.takes_batches || self.is_isolated);
        if now < self.pacer.paused_until || is_busy || self.in_flight.len() >= self.limit {
            return None;
        }
        if self.has_postponed_tenants() && !self.resume_tenants(now) {
            return None;
        }
        let plan = match self.is_slow_path {
            false => self.plan_batch(self.in_flight.len()..self.entries.len()),
            true => self.plan(now, has_more && self.sent_ahead.len() < MAX_TRACKED_KEYS),
        };
        match plan {
            SendPlan::Send(places) => Some(Action::Send(self.send(places, now))),
            SendPlan::LookAhead(search) => {
                (self.look_ahead, self.searched_any_topic) = (LookAheadState::Pending, !search.keeps_order());
                Some(Action::LookAhead(search))
            }
            SendPlan::Wait => {
                if self.in_flight.is_empty() && self.look_ahead != LookAheadState::Pending {
                    self.idle_tick = self.tick;
                }
                None
            }
        }
    }

    pub(crate) fn handle_look_ahead(&mut self, copy: Option<Entry>) {
        if std::mem::replace(&mut self.look_ahead, LookAheadState::Done) != LookAheadState::Pending {
            return;
        }
        match copy {
            Some(copy)
                if self.tried_ahead.len() < MAX_TRACKED_KEYS
                    && self.entries.iter().all(|it| it.envelope.id != copy.envelope.id) =>
            {
                self.push(copy)
            }
            // The next search begins with the first messages again.
            _ if self.searched_any_topic || self.tried_ahead.len() >= MAX_TRACKED_KEYS => self.tried_ahead.clear(),
            _ => {}
        }
    }

    /// Lets the next search skip a message that must not be sent.
    pub(crate) fn exclude_from_search(&mut self, envelope: &Envelope) {
        if self.tried_ahead.len() >= MAX_TRACKED_KEYS {
            return self.handle_look_ahead(None);
        }
        self.tried_ahead.insert(envelope.id, (envelope.topic_key(), String::new()));
        self.look_ahead = LookAheadState::Due;
    }

    fn send(&mut self, places: Vec<usize>, now: Time) -> Vec<Outgoing> {
        if self.in_flight.is_empty() {
            self.progress_at = now;
        }
        let mut batch = Vec::with_capacity(places.len());
        for at in places {
            if self.entries[at].envelope.is_expired(now) {
                self.finish(at, Outcome::Expired);
                continue;
            }
            self.tick += 1;
            self.is_isolated = self.needs_isolation(&self.entries[at]);
            let entry = &mut self.entries[at];
            let (number, qos, is_repeated) = (entry.number, entry.qos, entry.sent_tick != 0);
            batch.push(Outgoing {
                number,
                envelope: entry.envelope.clone(),
                topic: entry.topic.clone(),
                qos,
                is_repeated,
            });
            (entry.stage, entry.sent_tick, entry.is_stale) = (Stage::Sent, self.tick, false);
            self.in_flight.push_back(number);
        }
        batch
    }

    /// Whether the message must be sent alone, so that a failure can be attributed to it.
    fn needs_isolation(&self, entry: &Entry) -> bool {
        entry.strikes > 0 || self.takes_batches && entry.evidence != RejectionEvidence::None
    }

    /// Plans to send as many of the first candidates as may be in flight together.
    fn plan_batch(&self, candidates: impl Iterator<Item = usize>) -> SendPlan {
        let (mut places, mut bytes) = (Vec::new(), 0);
        for at in candidates.take(self.limit - self.in_flight.len()) {
            if self.needs_isolation(&self.entries[at]) {
                places.extend((places.is_empty() && self.in_flight.is_empty()).then_some(at));
                break;
            }
            places.push(at);
            bytes += self.entries[at].envelope.message.heap_size();
            if self.takes_batches && bytes >= BATCH_BYTES {
                break;
            }
        }
        if places.is_empty() { SendPlan::Wait } else { SendPlan::Send(places) }
    }

    fn indexes_where(&self, is_it: impl Fn(&Entry) -> bool) -> impl DoubleEndedIterator<Item = usize> {
        (0..self.entries.len()).filter(move |at| is_it(&self.entries[*at]))
    }

    fn plan(&mut self, now: Time, has_more: bool) -> SendPlan {
        let is_copy = |entry: &Entry| entry.is_waiting_unrefused() && matches!(entry.origin, Origin::LookAhead { .. });
        if let Some(copy) = self.indexes_where(is_copy).next() {
            return if self.in_flight.is_empty() { SendPlan::Send(vec![copy]) } else { SendPlan::Wait };
        }
        if let Some(plan) = self.plan_bypass_of_failing_topics(has_more) {
            return plan;
        }
        let is_final = |entry: &Entry| entry.stage == Stage::Waiting && entry.evidence == RejectionEvidence::Overtaken;
        if self.indexes_where(is_final).next().is_some() {
            return self.plan_batch(self.indexes_where(is_final));
        }
        let Some(first_refused) = self.indexes_where(Entry::is_refused).next() else {
            return self.plan_batch(self.indexes_where(Entry::is_waiting_unrefused));
        };
        // The first unfinished message of each topic.
        let mut heads: HashMap<u64, usize> = HashMap::new();
        for at in self.indexes_where(|entry| matches!(entry.stage, Stage::Waiting | Stage::Sent)) {
            heads.entry(self.entries[at].topic_key).or_insert(at);
        }
        if self.pacer.is_full_speed(now)
            && let SendPlan::Send(places) = self.plan_batch(self.indexes_where(Entry::is_waiting_unrefused))
        {
            let outdated = places.iter().find_map(|at| self.refused_predecessor_to_retry(&heads, *at));
            return outdated.map_or(SendPlan::Send(places), |head| self.plan_batch([head].into_iter()));
        }
        if !self.in_flight.is_empty() || self.look_ahead == LookAheadState::Pending {
            return SendPlan::Wait;
        }
        if let Some(plan) = self.probe(&heads, now, has_more) {
            return plan;
        }
        if !self.pacer.try_start_round(now, self.tick) {
            return SendPlan::Wait;
        }
        self.look_ahead = LookAheadState::Due;
        SendPlan::Send(vec![first_refused])
    }

    /// The refused message that this one would overtake, if the outage may have ended since its last attempt.
    fn refused_predecessor_to_retry(&self, heads: &HashMap<u64, usize>, at: usize) -> Option<usize> {
        let head = *heads.get(&self.entries[at].topic_key)?;
        (head != at && self.entries[head].is_refused() && self.entries[head].sent_tick <= self.idle_tick)
            .then_some(head)
    }

    /// Lets the messages of good topics overtake those that need many attempts to be rejected.
    fn plan_bypass_of_failing_topics(&self, has_more: bool) -> Option<SendPlan> {
        if self.good_topics.is_empty() || self.entries.iter().all(|entry| entry.strikes == 0) {
            return None;
        }
        let has_failed = |entry: &&Entry| entry.strikes > 0 || entry.evidence != RejectionEvidence::None;
        let blocked: HashSet<u64> = self.entries.iter().filter(has_failed).map(|entry| entry.topic_key).collect();
        let is_good = |entry: &Entry| {
            entry.is_waiting_unrefused()
                && self.good_topics.contains(&entry.topic_key)
                && !blocked.contains(&entry.topic_key)
        };
        match self.plan_batch(self.indexes_where(is_good)) {
            SendPlan::Wait if self.look_ahead == LookAheadState::Pending => Some(SendPlan::Wait),
            SendPlan::Wait => (has_more && self.look_ahead == LookAheadState::Due)
                .then(|| SendPlan::LookAhead(self.search(Strategy::GoodTopic))),
            plan => Some(plan),
        }
    }

    /// One attempt to find a message that the target accepts, if the round has any left.
    fn probe(&mut self, heads: &HashMap<u64, usize>, now: Time, has_more: bool) -> Option<SendPlan> {
        self.pacer.record_refusal(now, 0);
        let mut round = self.pacer.round;
        let is_head = |at: &usize| heads.get(&self.entries[*at].topic_key) == Some(at);
        let fresh = || self.indexes_where(Entry::is_waiting_unrefused);
        // The second attempt of each kind takes the newest message, because a guess can be wrong in every round.
        let other_topic = match round.other_topics {
            0 => None,
            1 => fresh().rfind(is_head),
            _ => fresh().find(is_head).and_then(|_| {
                let search = self.search(Strategy::MostDifferent);
                fresh().filter(is_head).min_by_key(|at| search.similarity(&self.entries[*at].envelope.message))
            }),
        };
        let same_topic = match round.same_topics {
            0 => None,
            1 => fresh().rfind(|at| !is_head(at)),
            _ => fresh().find(|at| !is_head(at)),
        };
        let refused = self
            .indexes_where(|entry| entry.is_refused() && entry.sent_tick <= round.start_tick)
            .min_by_key(|at| self.entries[*at].sent_tick);
        let (chosen, share) = match (other_topic, same_topic, if has_more { round.look_aheads } else { 0 }) {
            (_, _, 2) | (None, None, 1) => {
                self.pacer.round.look_aheads -= 1;
                return Some(SendPlan::LookAhead(self.search(if round.look_aheads == 2 {
                    Strategy::MostDifferent
                } else {
                    Strategy::Newest
                })));
            }
            (Some(at), ..) => (at, &mut round.other_topics),
            (_, Some(at), _) => (at, &mut round.same_topics),
            _ => (refused.filter(|_| round.retries > 0)?, &mut round.retries),
        };
        let outdated = self.refused_predecessor_to_retry(heads, chosen);
        *share -= u8::from(outdated.is_none());
        self.pacer.round = round;
        Some(SendPlan::Send(vec![outdated.unwrap_or(chosen)]))
    }
}
