//! Finds the subscriptions and queued messages that a session may no longer have, and the subscriptions that it may have
//! again.

use std::cell::LazyCell;

use brokerd_access::auth::{Action, AuthzQuery, CacheView, Check, DecisionCache, RecheckVerdict, Verdict};
use mqtt::packet::SubscriptionOptions;
use mqtt::session::Granted;
use mqtt::trie::Trie;
use mqtt::{Qos, Time, topic};
use platform::hash::HashSet;

use crate::worker::parts::authorizer::review_queue::Priority;
use crate::worker::parts::authorizer::{Authorizer, MAX_FILTERS, strip_exclusive_prefix};
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{Sessions, Slot};

#[derive(Default)]
pub(crate) struct ReviewOutcome {
    /// The numbers of suspended subscriptions and dropped messages.
    pub(crate) subscriptions: u64,
    pub(crate) messages: u64,
    pub(crate) queries: HashSet<AuthzQuery>,
    pub(crate) is_unavailable: bool,
    pub(crate) is_suspended: bool,
}

impl ReviewOutcome {
    /// Records a result that is still undecided. Returns whether the result is a denial.
    fn record(&mut self, result: RecheckVerdict) -> bool {
        match result {
            RecheckVerdict::Deny => return true,
            RecheckVerdict::Ask(question) if self.queries.len() < MAX_FILTERS => drop(self.queries.insert(question)),
            RecheckVerdict::Allow | RecheckVerdict::Ask(_) => {}
            RecheckVerdict::Unavailable => self.is_unavailable = true,
            _ => self.is_suspended = true,
        }
        false
    }

    pub(crate) fn is_conclusive(&self) -> bool {
        self.queries.is_empty() && !self.is_unavailable && !self.is_suspended
    }
}

struct FilterSet(Trie<()>);

impl FilterSet {
    fn new<'a>(subscriptions: impl Iterator<Item = &'a Granted>) -> Self {
        let mut trie = Trie::default();
        for filter in subscriptions.map(Granted::plain) {
            trie.insert(&topic::parse_share(filter).map_or(filter, |(_, inner)| inner).into(), ());
        }
        Self(trie)
    }

    fn matches(&self, topic: &str) -> bool {
        let mut has_match = false;
        self.0.matches(topic, |()| has_match = true);
        has_match
    }
}

/// Limits per worker and second for routine reviews: checked subscriptions, and scanned slots.
const PERIODIC_QUERIES_PER_SEC: usize = 100;
const PERIODIC_SLOTS_PER_SEC: u32 = 4096;

pub(crate) fn priority(entry: &Entry) -> Priority {
    match entry.conn {
        None => Priority::Offline,
        Some(_) if entry.session.is_on_hold() || !entry.postponed_subscriptions().is_empty() => Priority::Waiting,
        Some(_) => Priority::Connected,
    }
}

/// `offline` has the answers about a session without a connection.
fn cached_answers<'a>(entry: &'a Entry, offline: Option<&'a DecisionCache>, now: Time) -> CacheView<'a> {
    offline.map_or_else(|| CacheView::at(entry.authz_cache(), now), CacheView::any)
}

impl Authorizer {
    /// Schedules the next connected clients, because a backend does not announce its changes. Call it once a second.
    /// Returns false if no routine review is due.
    pub(crate) fn add_routine_reviews(&mut self, sessions: &Sessions, now: Time) -> bool {
        let Some(from) = self.policy.review_interval().and_then(|it| self.reviews.periodic_review_cursor(now, it))
        else {
            return false;
        };
        let (mut slot, mut questions) = (from, 0);
        while slot < sessions.slot_count().min(from + PERIODIC_SLOTS_PER_SEC) && questions < PERIODIC_QUERIES_PER_SEC {
            let is_due = |entry: &&Entry| entry.conn.is_some() && !self.policy.has_fresh_answers(&entry.identity);
            let count = |entry: &Entry| entry.session.subscribed() + entry.session.suspended_subscriptions().count();
            let subscriptions = sessions.at(Slot(slot)).filter(is_due).map_or(0, count);
            if subscriptions > 0 {
                self.reviews.add(Slot(slot), Priority::Connected);
            }
            (slot, questions) = (slot + 1, questions + subscriptions);
        }
        self.reviews.set_periodic_review_cursor((slot < sessions.slot_count()).then_some(slot));
        true
    }

    /// Whether the subscriptions and messages of a session depend on permissions.
    pub(crate) fn must_review(&self, entry: &Entry) -> bool {
        self.policy.restricts_subscribers() || entry.session.suspended_subscriptions().next().is_some()
    }

    /// Suspends the denied subscriptions of a session, and returns them.
    pub(crate) fn suspend_subscriptions(
        &self,
        entry: &mut Entry,
        offline: Option<&DecisionCache>,
        now: Time,
        findings: &mut ReviewOutcome,
    ) -> Vec<Granted> {
        // The jobs of a suspended member are lost if its group has no other. An offline member passes its jobs on anyway, so
        // its shared subscriptions are suspended only when it returns.
        let is_offline = entry.conn.is_none();
        let (known, mut denied, mut causes) = (cached_answers(entry, offline, now), Vec::new(), Vec::new());
        for granted in entry.session.subscriptions().filter(|granted| !(is_offline && granted.is_shared())) {
            let check = entry.access_check(Action::Subscribe(granted.plain()), granted.options.qos, false);
            if findings.record(self.policy.recheck(&check, known)) {
                denied.push(granted.clone());
                causes.push(self.policy.cause(&check, known));
            }
        }
        for (granted, cause) in denied.iter().zip(causes) {
            entry.session.suspend_subscription(granted.serial);
            entry.history.record_refusal("subscribe", topic::abbreviate_queue(&granted.filter), "revoked", &cause);
        }
        denied
    }

    /// Splits the suspended subscriptions into those that are allowed again, and those that are still denied. An outage
    /// leaves a subscription in neither list, and does not delay the session's other messages.
    pub(crate) fn review_suspended(
        &self,
        entry: &Entry,
        offline: Option<&DecisionCache>,
        now: Time,
        findings: &mut ReviewOutcome,
    ) -> (Vec<Granted>, Vec<Granted>) {
        let (known, mut allowed, mut denied) = (cached_answers(entry, offline, now), Vec::new(), Vec::new());
        for granted in entry.session.suspended_subscriptions() {
            let check = entry.access_check(Action::Subscribe(granted.plain()), granted.options.qos, false);
            match self.policy.recheck(&check, known) {
                // Missing information keeps a subscription, but does not bring one back.
                RecheckVerdict::Allow if self.policy.check(&check, known) == Verdict::Allow => {
                    allowed.push(granted.clone());
                }
                RecheckVerdict::Deny => denied.push(granted.clone()),
                question @ RecheckVerdict::Ask(_) => _ = findings.record(question),
                _ => {}
            }
        }
        (allowed, denied)
    }

    /// The topics of queued messages that a connected client may not receive. A message stays if a remaining subscription
    /// matches it, even if the client could not subscribe to that exact topic. A message of a `denied` subscription is
    /// dropped. Sources are queried about messages of subscriptions that ended earlier.
    pub(crate) fn forbidden_topics(
        &self,
        entry: &Entry,
        denied: &[Granted],
        now: Time,
        findings: &mut ReviewOutcome,
    ) -> HashSet<Box<str>> {
        let queued = entry.session.waiting().filter(|(_, id, _)| id.is_none());
        let topics: HashSet<&str> = queued.filter_map(|(.., body)| Some(body?.message.topic())).collect();
        if topics.is_empty() {
            return HashSet::default();
        }
        let (remaining, denied) = (FilterSet::new(entry.session.subscriptions()), FilterSet::new(denied.iter()));
        // Some wildcards do not match the client's topics with `$`, or certificates below an unknown mountpoint.
        let literal = LazyCell::new(|| {
            FilterSet::new(entry.session.subscriptions().filter(|it| entry.wildcard_flags(it.plain()) == 0))
        });
        let is_subscribed = |topic: &str| {
            let is_hidden =
                entry.identity.own_topic(topic).starts_with('$') || self.policy.is_unchecked_certificate(topic);
            if is_hidden { literal.matches(topic) } else { remaining.matches(topic) }
        };
        let is_denied = |topic: &&str| {
            let verdict = |qos| {
                let check = entry.access_check(Action::Subscribe(topic), qos, false);
                self.policy.recheck(&check, cached_answers(entry, None, now))
            };
            let is_allowed = |qos| matches!(verdict(qos), RecheckVerdict::Allow);
            match verdict(Qos::AtMostOnce) {
                RecheckVerdict::Allow => false,
                // A rule may allow the topic only at one QoS.
                _ if is_allowed(Qos::AtLeastOnce) || is_allowed(Qos::ExactlyOnce) => false,
                result => denied.matches(topic) || findings.record(result),
            }
        };
        topics.into_iter().filter(|topic| !is_subscribed(topic)).filter(is_denied).map(Into::into).collect()
    }

    /// Returns whether the will is denied. A will is also checked when it is due. But a stopping node cannot query
    /// then, and another node may lack the client's login.
    pub(crate) fn review_will(
        &self,
        entry: &mut Entry,
        offline: Option<&DecisionCache>,
        now: Time,
        findings: &mut ReviewOutcome,
    ) -> bool {
        let is_open = self.policy.has_authorizers() && !self.policy.is_will_confirmed(&entry.identity);
        if !is_open && !entry.identity.is_external() {
            return false;
        }
        let result = entry.session.will().map(|will| &will.message).map_or(RecheckVerdict::Allow, |will| {
            // The will of a restored session has the attributes that the session lacks.
            let stored = will.has_metadata().then(|| self.policy.detach_login(&entry.identity, &mut will.clone()));
            let check = entry.access_check(Action::Publish(will.topic()), will.qos, will.retain);
            let check = Check { identity: stored.as_ref().unwrap_or(&entry.identity), ..check };
            self.policy.recheck(&check, cached_answers(entry, offline, now))
        });
        if is_open && matches!(result, RecheckVerdict::Allow) {
            self.policy.confirm_will_allowed(&mut entry.identity);
        }
        (is_open || matches!(result, RecheckVerdict::Deny)) && findings.record(result)
    }

    /// Splits the postponed automatic subscriptions into those that the sources have decided, and the others.
    pub(crate) fn split_postponed_subscriptions(
        &self,
        entry: &Entry,
        max_qos: Qos,
        now: Time,
        findings: &mut ReviewOutcome,
    ) -> (Vec<AutoSubscribeFilter>, Vec<AutoSubscribeFilter>) {
        entry.postponed_subscriptions().iter().cloned().partition(|(filter, options)| {
            let check =
                entry.access_check(Action::Subscribe(strip_exclusive_prefix(filter)), options.qos.min(max_qos), false);
            let result = self.policy.recheck(&check, cached_answers(entry, None, now));
            matches!(result, RecheckVerdict::Allow) || findings.record(result)
        })
    }
}

pub(crate) type AutoSubscribeFilter = (String, SubscriptionOptions);
