//! Authorizes the clients of a worker, with the current policy and the cached answers of external sources. If an answer
//! is missing, it returns the queries to send. It never waits.

pub(crate) mod pending;
pub(crate) mod review;
pub(crate) mod review_queue;

use std::sync::Arc;

use brokerd_access::auth::{
    Action, AuthzQuery, CacheView, Credentials, DecisionCache, Policy, QueryResults, RecheckVerdict, Verdict,
};
use brokerd_base::registry::Epoch;
use mqtt::packet::Publish;
use mqtt::session::Granted;
use mqtt::{Qos, Time};
use platform::hash::{HashMap, HashSet};

use crate::worker::parts::authorizer::pending::{PendingQueues, QueueKey};
use crate::worker::parts::authorizer::review_queue::ReviewQueue;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Sessions, Slot};

pub(crate) struct Authorizer {
    /// The worker's own reference, so that a message needs no lock. A review replaces it after a reload.
    policy: Arc<Policy>,
    /// The verdict about the PUBLISH that the worker is handling.
    publish_verdict: Verdict,
    /// The answers about the subscription that an operator is making. Its client may be offline.
    operator_answers: Option<DecisionCache>,
    last_connection_id: u64,
    reviews: ReviewQueue,
    pending: PendingQueues,
    /// Connections that wait for the pending publications of their client's former connection.
    waiting_conns: HashMap<Arc<str>, (SessionHandle, Epoch)>,
}

/// The maximum number of filters of one SUBSCRIBE that sources are queried about. Further filters are refused.
pub(crate) const MAX_FILTERS: usize = 4096;

/// Identifies the connection that sent a query, and distinguishes it from later connections of its session.
#[derive(Clone, Copy)]
pub(crate) struct Requester {
    pub(crate) session: SessionHandle,
    connection: u64,
}

impl Authorizer {
    pub(crate) fn new(policy: Arc<Policy>) -> Self {
        let (publish_verdict, reviews, pending, waiting_conns) = <_>::default();
        Self { policy, publish_verdict, operator_answers: None, last_connection_id: 0, reviews, pending, waiting_conns }
    }

    #[inline]
    pub(crate) const fn policy(&self) -> &Arc<Policy> {
        &self.policy
    }

    pub(crate) const fn replace_policy(&mut self, policy: Arc<Policy>) -> Arc<Policy> {
        std::mem::replace(&mut self.policy, policy)
    }

    pub(crate) const fn reviews(&mut self) -> &mut ReviewQueue {
        &mut self.reviews
    }

    pub(crate) const fn pending(&mut self) -> &mut PendingQueues {
        &mut self.pending
    }

    pub(crate) fn set_operator_decisions(&mut self, answers: Option<DecisionCache>) {
        self.operator_answers = answers;
    }

    /// The cached answers for the current request, including expired ones.
    fn cached_decisions<'a>(&'a self, entry: &'a Entry) -> CacheView<'a> {
        self.operator_answers.as_ref().or_else(|| entry.authz_cache()).map_or_else(CacheView::default, CacheView::any)
    }

    /// Checks a PUBLISH before its session sees it, if there are external sources. `topic` is `None` for an unknown alias.
    pub(crate) fn prepare_publish(
        &mut self,
        entry: &Entry,
        topic: Option<&str>,
        publish: &Publish<'_>,
        now: Time,
    ) -> Option<AuthzQuery> {
        self.publish_verdict = Verdict::Deny;
        let (check, known) = (
            entry.access_check(Action::Publish(topic?), publish.qos, publish.retain),
            CacheView::at(entry.authz_cache(), now),
        );
        let verdict = self.policy.check(&check, known);
        let question = if verdict == Verdict::Unknown { self.policy.question(&check, known) } else { None };
        if question.is_none() {
            self.publish_verdict = verdict;
        }
        question
    }

    #[inline]
    pub(crate) fn may_publish(&self, entry: &Entry, topic: &str, qos: Qos, retain: bool) -> bool {
        if self.policy.has_authorizers() {
            return self.publish_verdict == Verdict::Allow;
        }
        let check = entry.access_check(Action::Publish(topic), qos, retain);
        self.policy.check(&check, CacheView::default()) == Verdict::Allow
    }

    /// Why [`Self::may_publish`] has returned false.
    pub(crate) fn publish_verdict(&self) -> Verdict {
        if self.policy.has_authorizers() { self.publish_verdict } else { Verdict::Deny }
    }

    /// Checks the filters of a SUBSCRIBE before its session sees it.
    pub(crate) fn prepare_subscribe(
        &self,
        entry: &mut Entry,
        filters: &mut dyn Iterator<Item = (String, Qos)>,
        max_qos: Qos,
        now: Time,
    ) -> Vec<AuthzQuery> {
        let (known, mut questions, mut unchanged) =
            (CacheView::at(entry.authz_cache(), now), HashSet::default(), Vec::new());
        for (number, (filter, qos)) in filters.enumerate() {
            let check = entry.access_check(Action::Subscribe(strip_exclusive_prefix(&filter)), qos.min(max_qos), false);
            match if number < MAX_FILTERS { self.policy.check(&check, known) } else { Verdict::Failed } {
                Verdict::Allow | Verdict::Deny => {}
                Verdict::Unknown => questions.extend(self.policy.question(&check, known)),
                Verdict::Failed => unchanged.extend(entry.session.subscription_to(&filter).cloned()),
            }
        }
        if let Some(access) = entry.access_mut().filter(|_| questions.is_empty()) {
            unchanged.sort_unstable_by_key(|granted| granted.serial);
            access.unchanged = unchanged.into();
            entry.unpin_authz_cache();
        }
        questions.into_iter().collect()
    }

    /// Whether a client may subscribe. External sources were asked before the session saw the request.
    pub(crate) fn check_subscription(&self, entry: Option<&Entry>, filter: &str, qos: Qos) -> Verdict {
        let check = |entry: &Entry| {
            self.policy.check(&entry.access_check(Action::Subscribe(filter), qos, false), self.cached_decisions(entry))
        };
        entry.map_or(Verdict::Deny, check)
    }

    /// Handles a refused SUBSCRIBE for an existing subscription. Returns whether the subscription stays unchanged,
    /// because no source has denied it.
    pub(crate) fn keeps_subscription(&self, entry: &mut Entry, granted: &Granted) -> bool {
        let check = entry.access_check(Action::Subscribe(granted.plain()), granted.options.qos, false);
        if matches!(self.policy.recheck(&check, self.cached_decisions(entry)), RecheckVerdict::Deny) {
            return false;
        }
        if let Some(access) = entry.conn.as_ref().and_then(|conn| conn.access.as_ref())
            && let Ok(index) = access.unchanged.binary_search_by_key(&granted.serial, |former| former.serial)
        {
            entry.session.restore_options(&access.unchanged[index]);
        }
        true
    }

    pub(crate) fn cause_of_denial(&self, entry: &Entry, action: Action<'_>, qos: Qos, retain: bool) -> String {
        self.policy.cause(&entry.access_check(action, qos, retain), self.cached_decisions(entry))
    }

    /// Begins a request of a connected client to the external sources.
    pub(crate) fn begin_request(&mut self, entry: &mut Entry, slot: Slot) -> Option<(Requester, Credentials)> {
        let (session, client) = (entry.handle(slot), entry.credentials(&self.policy));
        self.last_connection_id += 1;
        let connection = *entry.conn.as_mut()?.access.get_or_insert_default().id.get_or_insert(self.last_connection_id);
        Some((Requester { session, connection }, client))
    }

    /// Caches answers. Returns false if the requesting connection is gone.
    pub(crate) fn cache_answers(
        &self,
        sessions: &mut Sessions,
        asker: Requester,
        answers: QueryResults,
        now: Time,
    ) -> bool {
        let access =
            sessions.get_mut(asker.session).and_then(Entry::access_mut).filter(|it| it.id == Some(asker.connection));
        access.map(|access| self.policy.learn(&mut access.decisions, answers, now)).is_some()
    }

    /// Returns whether a connection must wait for the last messages and the will of its client's previous connection.
    pub(crate) fn blocks_connection(&mut self, entry: &Entry, slot: Slot) -> bool {
        let must_wait = self.pending.has(entry.session.client_id(), false);
        if must_wait {
            self.waiting_conns.insert(entry.session.client_id().clone(), (entry.handle(slot), entry.will_epoch));
        }
        must_wait
    }

    /// Ends the attempt for an empty queue of pending publications. Returns the connection that was waiting for it.
    pub(crate) fn finish_pending(&mut self, key: QueueKey) -> Option<(SessionHandle, Epoch)> {
        let successor = if key.1 { None } else { self.waiting_conns.remove(&key.0) };
        self.pending.finish(key);
        successor
    }
}

/// Permissions concern the filter of an exclusive subscription, not its prefix.
pub(crate) fn strip_exclusive_prefix(filter: &str) -> &str {
    mqtt::topic::parse_exclusive(filter).unwrap_or(filter)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use mqtt::packet::{Subscription, SubscriptionOptions};

    use super::review::ReviewOutcome;
    use super::*;
    use crate::worker::parts::testing;

    fn with_acl(text: &str) -> Authorizer {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let config = testing::config(&format!("auth.acl_file = {:?}", file.path()));
        Authorizer::new(brokerd_access::auth::Access::load(&config.auth).unwrap().rules())
    }

    #[test]
    fn policy_authorizes_publish_and_subscribe() {
        let (authorizer, sessions) =
            (with_acl("allow all publish up/#\nallow all subscribe down/#\n"), testing::sessions(&["pump"]));
        assert_eq!(
            ["up/1", "down/1"].map(|topic| authorizer.may_publish(
                sessions.at(Slot(0)).unwrap(),
                topic,
                Qos::AtMostOnce,
                false
            )),
            [true, false]
        );
        let check = |(slot, filter)| authorizer.check_subscription(sessions.at(Slot(slot)), filter, Qos::AtMostOnce);
        assert_eq!(
            [(0, "down/1"), (0, "up/1"), (1, "down/1")].map(check),
            [Verdict::Allow, Verdict::Deny, Verdict::Deny]
        );
    }

    #[test]
    fn review_suspends_only_denied_subscriptions() {
        let (authorizer, mut sessions) = (with_acl("allow all subscribe a\n"), testing::sessions(&["pump"]));
        let (entry, mut findings) = (sessions.at_mut(Slot(0)).unwrap(), ReviewOutcome::default());
        let asked = ["a", "b"].map(|filter| Subscription { filter, options: SubscriptionOptions::default() });
        entry.session.request(asked.into_iter(), &testing::settings().session);
        let denied = authorizer.suspend_subscriptions(entry, None, Time(0), &mut findings);
        assert_eq!(denied.iter().map(|it| &*it.filter).collect::<Vec<_>>(), ["b"]);
        assert_eq!(entry.session.subscriptions().map(|it| &*it.filter).collect::<Vec<_>>(), ["a"]);
        assert!(findings.is_conclusive() && entry.history.refusals()[0].result == "revoked");
    }
}
