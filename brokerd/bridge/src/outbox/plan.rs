//! Chooses the messages of the next attempt.

use std::collections::{HashMap, HashSet};

use mqtt::Time;

use super::search::Wanted;
use super::{Entry, Evidence, Fate, Look, Origin, Outbox, REMEMBERED, Stage};
use crate::{Action, Envelope, Outgoing, Search};

/// Limits the bytes of a batch. One message may exceed the limit.
const BATCH_BYTES: usize = 1 << 20;

enum Plan {
    Send(Vec<usize>),
    LookAhead(Search),
    Wait,
}

impl Outbox {
    /// When [`Self::next`] may have something new without an event.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        [Some(self.pace.paused_until), self.pace.next_round].into_iter().flatten().find(|at| *at > now)
    }

    /// `has_more` says whether the queue has messages that it has not delivered yet.
    pub(crate) fn next(&mut self, now: Time, window: usize, has_more: bool) -> Option<Action> {
        self.limit = self.limit.clamp(1, window.max(1));
        let is_busy = !self.flight.is_empty() && (self.takes_batches || self.is_alone);
        if now < self.pace.paused_until || is_busy || self.flight.len() >= self.limit {
            return None;
        }
        let plan = match self.is_tangled {
            false => self.group(self.flight.len()..self.entries.len()),
            true => self.plan(now, has_more && self.ahead.len() < REMEMBERED),
        };
        match plan {
            Plan::Send(places) => Some(Action::Send(self.send(places, now))),
            Plan::LookAhead(search) => {
                (self.look, self.was_any_wanted) = (Look::Pending, !search.keeps_order());
                Some(Action::LookAhead(search))
            }
            Plan::Wait => {
                if self.flight.is_empty() && self.look != Look::Pending {
                    self.idle = self.tick;
                }
                None
            }
        }
    }

    pub(crate) fn looked_ahead(&mut self, copy: Option<Entry>) {
        if std::mem::replace(&mut self.look, Look::Done) != Look::Pending {
            return;
        }
        match copy {
            Some(copy)
                if self.tried.len() < REMEMBERED
                    && self.entries.iter().all(|it| it.envelope.id != copy.envelope.id) =>
            {
                self.push(copy)
            }
            // The next search begins with the first messages again.
            _ if self.was_any_wanted || self.tried.len() >= REMEMBERED => self.tried.clear(),
            _ => {}
        }
    }

    /// Lets the next search skip a message that must not be sent.
    pub(crate) fn look_past(&mut self, envelope: &Envelope) {
        if self.tried.len() >= REMEMBERED {
            return self.looked_ahead(None);
        }
        self.tried.insert(envelope.id, (envelope.key(), String::new()));
        self.look = Look::Due;
    }

    fn send(&mut self, places: Vec<usize>, now: Time) -> Vec<Outgoing> {
        if self.flight.is_empty() {
            self.progress_at = now;
        }
        let mut batch = Vec::with_capacity(places.len());
        for at in places {
            if self.entries[at].envelope.is_expired(now) {
                self.finish(at, Fate::Expired);
                continue;
            }
            self.tick += 1;
            self.is_alone = self.must_be_alone(&self.entries[at]);
            let entry = &mut self.entries[at];
            let (number, qos, is_repeated) = (entry.number, entry.qos, entry.sent != 0);
            batch.push(Outgoing {
                number,
                envelope: entry.envelope.clone(),
                topic: entry.topic.clone(),
                qos,
                is_repeated,
            });
            (entry.stage, entry.sent, entry.is_stale) = (Stage::Sent, self.tick, false);
            self.flight.push_back(number);
        }
        batch
    }

    /// Whether the message must be sent alone, so that a failure can be attributed to it.
    fn must_be_alone(&self, entry: &Entry) -> bool {
        entry.strikes > 0 || self.takes_batches && entry.evidence != Evidence::None
    }

    /// Plans to send as many of the first candidates as may be in flight together.
    fn group(&self, candidates: impl Iterator<Item = usize>) -> Plan {
        let (mut places, mut bytes) = (Vec::new(), 0);
        for at in candidates.take(self.limit - self.flight.len()) {
            if self.must_be_alone(&self.entries[at]) {
                places.extend((places.is_empty() && self.flight.is_empty()).then_some(at));
                break;
            }
            places.push(at);
            bytes += self.entries[at].envelope.message.heap_size();
            if self.takes_batches && bytes >= BATCH_BYTES {
                break;
            }
        }
        if places.is_empty() { Plan::Wait } else { Plan::Send(places) }
    }

    fn places(&self, is_it: impl Fn(&Entry) -> bool) -> impl DoubleEndedIterator<Item = usize> {
        (0..self.entries.len()).filter(move |at| is_it(&self.entries[*at]))
    }

    fn plan(&mut self, now: Time, has_more: bool) -> Plan {
        let is_copy = |entry: &Entry| entry.is_fresh() && matches!(entry.origin, Origin::LookAhead { .. });
        if let Some(copy) = self.places(is_copy).next() {
            return if self.flight.is_empty() { Plan::Send(vec![copy]) } else { Plan::Wait };
        }
        if let Some(plan) = self.overtake(has_more) {
            return plan;
        }
        let is_final = |entry: &Entry| entry.stage == Stage::Waiting && entry.evidence == Evidence::Overtaken;
        if self.places(is_final).next().is_some() {
            return self.group(self.places(is_final));
        }
        let Some(first_refused) = self.places(Entry::is_refused).next() else {
            return self.group(self.places(Entry::is_fresh));
        };
        // The first unfinished message of each topic.
        let mut heads: HashMap<u64, usize> = HashMap::new();
        for at in self.places(|entry| matches!(entry.stage, Stage::Waiting | Stage::Sent)) {
            heads.entry(self.entries[at].key).or_insert(at);
        }
        if self.pace.is_free(now)
            && let Plan::Send(places) = self.group(self.places(Entry::is_fresh))
        {
            let outdated = places.iter().find_map(|at| self.outdated_head(&heads, *at));
            return outdated.map_or(Plan::Send(places), |head| self.group([head].into_iter()));
        }
        if !self.flight.is_empty() || self.look == Look::Pending {
            return Plan::Wait;
        }
        if let Some(plan) = self.probe(&heads, now, has_more) {
            return plan;
        }
        if !self.pace.begins_round(now, self.tick) {
            return Plan::Wait;
        }
        self.look = Look::Due;
        Plan::Send(vec![first_refused])
    }

    /// The refused message that this one would overtake, if the outage may have ended since its last attempt.
    fn outdated_head(&self, heads: &HashMap<u64, usize>, at: usize) -> Option<usize> {
        let head = *heads.get(&self.entries[at].key)?;
        (head != at && self.entries[head].is_refused() && self.entries[head].sent <= self.idle).then_some(head)
    }

    /// Lets the messages of good topics overtake those that need many attempts to be rejected.
    fn overtake(&self, has_more: bool) -> Option<Plan> {
        if self.good_topics.is_empty() || self.entries.iter().all(|entry| entry.strikes == 0) {
            return None;
        }
        let has_failed = |entry: &&Entry| entry.strikes > 0 || entry.evidence != Evidence::None;
        let blocked: HashSet<u64> = self.entries.iter().filter(has_failed).map(|entry| entry.key).collect();
        let is_good =
            |entry: &Entry| entry.is_fresh() && self.good_topics.contains(&entry.key) && !blocked.contains(&entry.key);
        match self.group(self.places(is_good)) {
            Plan::Wait if self.look == Look::Pending => Some(Plan::Wait),
            Plan::Wait => (has_more && self.look == Look::Due).then(|| Plan::LookAhead(self.search(Wanted::GoodTopic))),
            plan => Some(plan),
        }
    }

    /// One attempt to find a message that the target accepts, if the round has any left.
    fn probe(&mut self, heads: &HashMap<u64, usize>, now: Time, has_more: bool) -> Option<Plan> {
        self.pace.refused(now, 0);
        let mut round = self.pace.round;
        let is_head = |at: &usize| heads.get(&self.entries[*at].key) == Some(at);
        let fresh = || self.places(Entry::is_fresh);
        // The second attempt of each kind takes the newest message, because a guess can be wrong in every round.
        let other_topic = match round.other_topics {
            0 => None,
            1 => fresh().rfind(is_head),
            _ => fresh().find(is_head).and_then(|_| {
                let search = self.search(Wanted::MostDifferent);
                fresh().filter(is_head).min_by_key(|at| search.resemblance(&self.entries[*at].envelope.message))
            }),
        };
        let same_topic = match round.same_topics {
            0 => None,
            1 => fresh().rfind(|at| !is_head(at)),
            _ => fresh().find(|at| !is_head(at)),
        };
        let refused = self
            .places(|entry| entry.is_refused() && entry.sent <= round.began)
            .min_by_key(|at| self.entries[*at].sent);
        let (chosen, share) = match (other_topic, same_topic, if has_more { round.looks } else { 0 }) {
            (_, _, 2) | (None, None, 1) => {
                self.pace.round.looks -= 1;
                return Some(Plan::LookAhead(self.search(if round.looks == 2 {
                    Wanted::MostDifferent
                } else {
                    Wanted::Newest
                })));
            }
            (Some(at), ..) => (at, &mut round.other_topics),
            (_, Some(at), _) => (at, &mut round.same_topics),
            _ => (refused.filter(|_| round.repeats > 0)?, &mut round.repeats),
        };
        let outdated = self.outdated_head(heads, chosen);
        *share -= u8::from(outdated.is_none());
        self.pace.round = round;
        Some(Plan::Send(vec![outdated.unwrap_or(chosen)]))
    }
}
