//! Applies the known permissions to a session: ends denied subscriptions, and drops denied messages from its queue.

use brokerd_access::auth::{Action, Decisions, Known, Question, Recheck};
use brokerd_base::metrics::Metric;
use mqtt::session::Granted;
use mqtt::trie::Trie;
use mqtt::{Qos, topic};
use platform::hash::HashSet;

use super::permissions::MAX_FILTERS;
use crate::worker::shard::{Entry, Shard};

#[derive(Default)]
pub(super) struct Findings {
    /// What was ended or dropped.
    pub(super) subscriptions: u64,
    pub(super) messages: u64,
    pub(super) questions: HashSet<Question>,
    pub(super) is_unavailable: bool,
    pub(super) is_suspended: bool,
}

impl Findings {
    /// Notes an open decision. Returns whether the result is a denial.
    pub(super) fn note(&mut self, result: Recheck) -> bool {
        match result {
            Recheck::Deny => return true,
            Recheck::Ask(question) if self.questions.len() < MAX_FILTERS => drop(self.questions.insert(question)),
            Recheck::Allow | Recheck::Ask(_) => {}
            Recheck::Unavailable => self.is_unavailable = true,
            _ => self.is_suspended = true,
        }
        false
    }

    pub(super) fn are_final(&self) -> bool {
        self.questions.is_empty() && !self.is_unavailable && !self.is_suspended
    }
}

/// `offline` has the answers about a session without a connection.
pub(super) fn known<'a>(shard: &Shard, entry: &'a Entry, offline: Option<&'a Decisions>) -> Known<'a> {
    offline.map_or_else(|| Known::at(entry.decisions(), shard.turn.now), Known::any)
}

pub(super) fn apply(shard: &mut Shard, slot: u32, offline: Option<&Decisions>) -> Findings {
    let mut findings = Findings::default();
    let Some(entry) = shard.sessions.at(slot).filter(|_| shard.rules.restricts_subscribers()) else { return findings };
    let known = known(shard, entry, offline);
    // Only the store knows which of these messages belong to a group. The other members must get them, so such a
    // subscription ends when its client returns.
    let is_unloaded = entry.conn.is_none() && entry.session.waiting(0).any(|(.., body)| body.is_none());
    let (mut denied, mut causes) = (Vec::new(), Vec::new());
    for granted in entry.session.subscriptions().filter(|granted| !(is_unloaded && granted.is_shared())) {
        let check = entry.check(Action::Subscribe(granted.plain()), granted.options.qos, false);
        if findings.note(shard.rules.recheck(&check, known)) {
            denied.push(granted.clone());
            causes.push(shard.rules.cause(&check, known));
        }
    }
    if let Some(entry) = shard.sessions.at_mut(slot).filter(|_| !denied.is_empty()) {
        for (granted, cause) in denied.iter().zip(causes) {
            entry.session.forget_subscription(&granted.filter);
            entry.history.refused("subscribe", topic::abbreviate_queue(&granted.filter), "revoked", &cause);
        }
        // A revoked member may never acknowledge its jobs.
        let left = shard.reclaim(slot, denied.iter().cloned(), true);
        shard.unsubscribe(slot, &denied);
        shard.pass_on(slot, left);
        findings.subscriptions = denied.len() as u64;
        shard.counters.add(Metric::AuthorizationRevoked, findings.subscriptions);
    }
    drop_messages(shard, slot, offline, &denied, &mut findings);
    findings
}

/// A message stays if a remaining subscription matches it, even if the client could not subscribe to that exact topic. One
/// that came by a denied subscription goes with it. Sources are asked about those of subscriptions that ended earlier.
fn drop_messages(
    shard: &mut Shard,
    slot: u32,
    offline: Option<&Decisions>,
    denied: &[Granted],
    findings: &mut Findings,
) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    let queued = entry.session.waiting(0).filter(|(_, id, _)| id.is_none());
    let topics: HashSet<&str> = queued.filter_map(|(.., body)| Some(body?.message.topic())).collect();
    if topics.is_empty() {
        return;
    }
    let (remaining, denied) = (Filters::of(entry.session.subscriptions()), Filters::of(denied.iter()));
    let is_denied = |topic: &&str| {
        let check = entry.check(Action::Subscribe(topic), Qos::AtMostOnce, false);
        match shard.rules.recheck(&check, known(shard, entry, offline)) {
            Recheck::Allow => false,
            result => denied.bring(topic) || findings.note(result),
        }
    };
    let orphans = topics.into_iter().filter(|topic| !remaining.bring(topic));
    let forbidden: HashSet<Box<str>> = orphans.filter(is_denied).map(Into::into).collect();
    let Some(entry) = shard.sessions.at_mut(slot).filter(|_| !forbidden.is_empty()) else { return };
    findings.messages = entry.session.drop_forbidden(|topic| forbidden.contains(topic), &mut shard.out) as u64;
    entry.history.lost(findings.messages);
    shard.note_changes(slot);
    shard.counters.add(Metric::DeliveryDropped, findings.messages);
    shard.counters.add(Metric::DeliveryDroppedForbidden, findings.messages);
}

/// Handles a refused SUBSCRIBE for an existing subscription. Returns whether it stays as it was, because nobody has denied it.
pub(super) fn outlasts_refusal(shard: &mut Shard, slot: u32, granted: &Granted) -> bool {
    let Some(entry) = shard.sessions.at_mut(slot) else { return false };
    let check = entry.check(Action::Subscribe(granted.plain()), granted.options.qos, false);
    let decisions = shard.permissions.for_operator.as_ref().or_else(|| entry.decisions());
    if matches!(shard.rules.recheck(&check, decisions.map_or_else(Known::default, Known::any)), Recheck::Deny) {
        return false;
    }
    if let Some(access) = entry.conn.as_ref().and_then(|conn| conn.access.as_ref())
        && let Ok(place) = access.unchanged.binary_search_by_key(&granted.serial, |former| former.serial)
    {
        entry.session.restore_options(&access.unchanged[place]);
    }
    true
}

/// Removes the queued messages of the subscriptions that a denied SUBSCRIBE has ended.
pub(super) fn clean_up(shard: &mut Shard, slot: u32, denied: &[Granted]) {
    let left = shard.reclaim(slot, denied.iter().cloned(), true);
    shard.pass_on(slot, left);
    drop_messages(shard, slot, None, denied, &mut Findings::default());
    shard.counters.add(Metric::AuthorizationRevoked, denied.len() as u64);
}

struct Filters(Trie<()>);

impl Filters {
    fn of<'a>(subscriptions: impl Iterator<Item = &'a Granted>) -> Self {
        let mut trie = Trie::default();
        for filter in subscriptions.map(Granted::plain) {
            trie.insert(&topic::parse_share(filter).map_or(filter, |(_, inner)| inner).into(), ());
        }
        Self(trie)
    }

    fn bring(&self, topic: &str) -> bool {
        let mut has_match = false;
        self.0.matches(topic, |()| has_match = true);
        has_match
    }
}
