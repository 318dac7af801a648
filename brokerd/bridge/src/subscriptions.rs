//! The subscriptions at the target. They are requested one at a time, because some brokers refuse one by closing the
//! connection. A refused one is requested again, and the others work meanwhile.

use std::collections::VecDeque;

use mqtt::bridge_topic::{BridgeTopic, covers, overlap};
use mqtt::{Qos, RetainHandling, Time};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::timers::{FIRST_PAUSE, MAX_FLAPPING_PAUSE, MAX_PAUSE};
use crate::{Action, Note, Settings, Terms};

#[derive(Debug, PartialEq, Eq)]
enum State {
    Pending,
    Granted,
    Refused {
        why: String,
        retry_at: Time,
    },
    /// A wider subscription delivers its messages. Both together would cause duplicates.
    Covered,
}

#[derive(Debug)]
struct Subscription {
    filter: String,
    /// Without `$share/GROUP/`.
    plain_filter: String,
    qos: Qos,
    /// Whether outgoing messages change its retained messages too.
    is_two_way: bool,
    fingerprint: u32,
    /// Whether the queue has a [`Note`] with this fingerprint.
    is_recorded: bool,
    state: State,
    refusals: u32,
}

#[derive(Debug)]
pub(crate) struct Subscriptions {
    all: Vec<Subscription>,
    /// The subscription that waits for its SUBACK, and since when.
    pub(crate) awaiting_suback: Option<(usize, Time)>,
    terms: Option<Terms>,
    /// When a subscription last requested all retained messages.
    pub(crate) fetched_at: Option<Time>,
}

impl Subscriptions {
    pub(crate) fn new(settings: &Settings) -> Self {
        let lines = || settings.lines.iter().filter(|line| line.comes_in);
        let mut all: Vec<Subscription> = Vec::new();
        for line in lines() {
            let (filter, plain_filter) = (line.remote_subscription(), line.there.filter.clone());
            let near = || lines().filter(|other| overlap(&other.there.filter, &plain_filter));
            let add = |seed, it: &BridgeTopic| {
                xxh3_64_with_seed(format!("{}\0{}\0{}", it.here.filter, it.there.filter, it.qos as u8).as_bytes(), seed)
            };
            let fingerprint = near().fold(settings.target, add) as u32 >> 5 | 1 << 27;
            let qos =
                near().filter(|it| covers(&plain_filter, &it.there.filter)).map(|it| it.qos).max().unwrap_or(line.qos);
            let is_two_way = settings.lines.iter().any(|out| out.goes_out && overlap(&out.there.filter, &plain_filter));
            if all.iter().all(|known| known.filter != filter) {
                let state = State::Pending;
                all.push(Subscription {
                    filter,
                    plain_filter,
                    qos,
                    is_two_way,
                    fingerprint,
                    is_recorded: false,
                    state,
                    refusals: 0,
                });
            }
        }
        Self { all, awaiting_suback: None, terms: None, fetched_at: None }
    }

    pub(crate) fn has_bidirectional_filter(&self) -> bool {
        self.all.iter().any(|one| one.is_two_way)
    }

    /// Reads the subscription records of the queue, and unsubscribes from the filters of removed topic lines.
    pub(crate) fn load_records(&mut self, notes: Vec<Note>, actions: &mut VecDeque<Action>) {
        for one in &mut self.all {
            one.is_recorded = notes.iter().any(|note| note.filter == one.filter && note.fingerprint == one.fingerprint);
        }
        for Note { filter, .. } in notes.into_iter().filter(|note| self.all.iter().all(|one| one.filter != note.filter))
        {
            actions.extend([Action::Unsubscribe(filter.clone()), Action::Note(Note { filter, fingerprint: 0 })]);
        }
    }

    /// `is_known` says whether the target still has the session that the records describe.
    pub(crate) fn connected(&mut self, terms: Terms, is_known: bool, actions: &mut VecDeque<Action>) {
        self.terms = Some(terms);
        for one in &mut self.all {
            if !is_known {
                one.set_recorded(false, actions);
            }
            if !matches!(one.state, State::Refused { .. }) {
                // In 3.1.1, each SUBSCRIBE brings all retained messages again.
                one.state = if one.is_recorded && !terms.is_v5 { State::Granted } else { State::Pending };
            }
        }
    }

    /// Returns whether a subscription counts as the cause. `why` is `None` if no subscription can be the cause.
    pub(crate) fn disconnected(&mut self, why: Option<&str>, now: Time) -> bool {
        self.terms = None;
        let Some(((at, _), why)) = self.awaiting_suback.take().zip(why) else { return false };
        self.all[at].refuse(why, MAX_FLAPPING_PAUSE, now);
        true
    }

    pub(crate) fn handle_suback(&mut self, result: Result<(), &str>, now: Time, actions: &mut VecDeque<Action>) {
        let Some((at, _)) = self.awaiting_suback.take() else { return };
        let one = &mut self.all[at];
        one.set_recorded(result.is_ok(), actions);
        match result {
            Ok(()) => (one.state, one.refusals) = (State::Granted, 0),
            Err(why) => one.refuse(why, MAX_PAUSE, now),
        }
    }

    /// The state of a wider subscription that makes this one unnecessary.
    fn covering_state(&self, at: usize) -> Option<&State> {
        let narrow = &self.all[at];
        let is_plain = |one: &Subscription| one.filter == one.plain_filter;
        let is_wider = |one: &&Subscription| {
            one.filter != narrow.filter && is_plain(one) && covers(&one.plain_filter, &narrow.plain_filter)
        };
        let wider = self.all.iter().filter(is_wider).map(|one| &one.state);
        wider
            .filter(|state| matches!(state, State::Pending | State::Granted))
            .min_by_key(|state| **state != State::Granted)
    }

    /// Requests the next subscription. During a backlog, defers those that fetch retained messages of `both` lines.
    pub(crate) fn poll(&mut self, now: Time, has_backlog: bool, actions: &mut VecDeque<Action>) {
        let Some(terms) = self.terms.filter(|_| self.awaiting_suback.is_none()) else { return };
        for at in 0..self.all.len() {
            if !self.all[at].is_due(now)
                || has_backlog && self.all[at].is_two_way && !self.all[at].is_recorded
                || self.covering_state(at).is_some()
            {
                continue;
            }
            let one = &self.all[at];
            let overlaps = self.all.iter().filter(|other| overlap(&other.plain_filter, &one.plain_filter)).count() > 1;
            let identifier = if overlaps && terms.has_subscription_ids { at as u32 + 1 } else { 0 };
            let retained = if one.is_recorded { RetainHandling::IfNew } else { RetainHandling::Always };
            actions.push_back(Action::Subscribe { filter: one.filter.clone(), qos: one.qos, retained, identifier });
            self.fetched_at = if one.is_recorded { self.fetched_at } else { Some(now) };
            self.awaiting_suback = Some((at, now));
            return;
        }
    }

    /// Ends the subscriptions that a granted one covers. Call this after each change of a state.
    pub(crate) fn drop_covered(&mut self, actions: &mut VecDeque<Action>) {
        for at in 0..self.all.len() {
            if self.all[at].state != State::Covered && self.covering_state(at) == Some(&State::Granted) {
                self.all[at].state = State::Covered;
                self.all[at].set_recorded(false, actions);
                actions.push_back(Action::Unsubscribe(self.all[at].filter.clone()));
            }
        }
    }

    pub(crate) fn retry_refused(&mut self, now: Time) {
        for one in &mut self.all {
            if let State::Refused { retry_at, .. } = &mut one.state {
                *retry_at = now;
            }
        }
    }

    pub(crate) fn has_refusal(&self) -> bool {
        self.all.iter().any(|one| matches!(one.state, State::Refused { .. }))
    }

    /// Whether a SUBSCRIBE is due, or waits for its SUBACK.
    pub(crate) fn has_pending(&self, now: Time) -> bool {
        self.all.iter().any(|one| one.is_due(now))
    }

    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let again = |one: &Subscription| {
            if let State::Refused { retry_at, .. } = one.state { Some(retry_at) } else { None }
        };
        self.all.iter().filter_map(again).filter(|at| *at > now).min()
    }

    /// Why some messages do not arrive.
    pub(crate) fn problem(&self) -> Option<String> {
        let refused = self.all.iter().find_map(|one| match &one.state {
            State::Refused { why, .. } => {
                Some(format!("the other broker refuses the subscription to `{}`: {why}", one.filter))
            }
            _ => None,
        });
        let wanted = || self.all.iter().find(|one| one.state == State::Pending);
        refused.or_else(|| wanted().map(|one| format!("it has not subscribed to `{}` yet", one.filter)))
    }
}

impl Subscription {
    fn is_due(&self, now: Time) -> bool {
        match &self.state {
            State::Pending => true,
            State::Refused { retry_at, .. } => now >= *retry_at,
            State::Granted | State::Covered => false,
        }
    }

    fn set_recorded(&mut self, is_noted: bool, actions: &mut VecDeque<Action>) {
        if std::mem::replace(&mut self.is_recorded, is_noted) != is_noted {
            let fingerprint = if is_noted { self.fingerprint } else { 0 };
            actions.push_back(Action::Note(Note { filter: self.filter.clone(), fingerprint }));
        }
    }

    fn refuse(&mut self, why: &str, longest: u64, now: Time) {
        self.refusals += 1;
        let pause = (FIRST_PAUSE << self.refusals.min(10)).min(longest);
        self.state = State::Refused { why: why.to_owned(), retry_at: now.after_millis(pause) };
    }
}
