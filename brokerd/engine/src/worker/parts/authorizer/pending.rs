//! Publications without a connection that wait for their permission: wills, delayed messages, and the last messages of
//! a connection. Those of one client keep their order.
//!
//! A will or a delayed message was allowed once. During an outage it is published, unless an operator has cleared the
//! cache since then. Otherwise it waits for an answer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use brokerd_access::auth::{Action, AuthzQuery, CacheView, Check, DecisionCache, Identity, RecheckVerdict};
use brokerd_base::registry::{Epoch, is_sent_once};
use mqtt::{Message, Time};
use platform::hash::HashSet;

use crate::worker::parts::authorizer::Authorizer;

/// How many clients a worker queries about at a time.
const MAX_RUNNING: usize = 256;
/// The byte limit for unread messages of closed connections. Wills and delayed messages have their own limits.
pub(crate) const MAX_BYTES: usize = 16 << 20;
/// The maximum number of clients, and of publications per client, in one turn.
pub(crate) const MAX_PENDING_PER_TURN: usize = 256;
/// How many failed queues are retried after each pause.
const RETRY_BATCH: usize = 64;
/// Milliseconds after which a wait behind other clients counts as an outage, as when a whole fleet loses its network.
const MAX_WAIT: u64 = 5000;

pub(crate) struct PendingPublish {
    pub(crate) kind: PendingKind,
    pub(crate) message: Message,
    pub(crate) identity: Identity,
    /// When it was due.
    pub(crate) since: Time,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PendingKind {
    /// A will is outdated if its client has connected again. An outdated will gets only one attempt.
    Will {
        epoch: Epoch,
        is_stored: bool,
        is_outdated: bool,
    },
    Delayed {
        number: u64,
    },
    /// A message that was unread or unauthorized when its connection ended.
    Unread,
}

/// A client id, and whether this is its queue of delayed messages. A new connection waits only for the other queue.
pub(crate) type QueueKey = (Arc<str>, bool);

/// Each queue is either ready, running or failed.
#[derive(Default)]
pub(crate) struct PendingQueues {
    queues: BTreeMap<QueueKey, Queue>,
    ready: VecDeque<QueueKey>,
    /// May also contain queues that were already retried.
    failed: VecDeque<QueueKey>,
    running: usize,
    bytes: usize,
    has_timer: bool,
}

#[derive(Default)]
struct Queue {
    publications: VecDeque<PendingPublish>,
    has_failed: bool,
}

impl PendingPublish {
    fn bytes(&self) -> usize {
        if self.kind == PendingKind::Unread { self.message.heap_size() + size_of::<Self>() } else { 0 }
    }
}

impl PendingQueues {
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES
    }

    pub(crate) fn has(&self, client_id: &Arc<str>, is_delayed: bool) -> bool {
        !self.is_empty() && self.queues.contains_key(&(client_id.clone(), is_delayed))
    }

    pub(crate) fn iter(&self, key: &QueueKey) -> impl Iterator<Item = &PendingPublish> + use<'_> {
        self.queues.get(key).into_iter().flat_map(|queue| &queue.publications)
    }

    pub(crate) fn push(&mut self, client_id: &Arc<str>, publication: PendingPublish) {
        let key = (client_id.clone(), matches!(publication.kind, PendingKind::Delayed { .. }));
        if !self.queues.contains_key(&key) {
            self.ready.push_back(key.clone());
        }
        self.bytes += publication.bytes();
        self.queues.entry(key).or_default().publications.push_back(publication);
    }

    fn pop(&mut self, key: &QueueKey) -> Option<PendingPublish> {
        self.queues.get_mut(key)?.publications.pop_front().inspect(|publication| self.bytes -= publication.bytes())
    }

    pub(crate) fn start_next(&mut self) -> Option<QueueKey> {
        self.ready.pop_front_if(|_| self.running < MAX_RUNNING).inspect(|_| self.running += 1)
    }

    /// Ends the attempt for a queue. It has failed if publications are left. A success retries two failed queues.
    pub(crate) fn finish(&mut self, key: QueueKey) {
        self.running -= 1;
        if let Some(queue) = self.queues.get_mut(&key).filter(|queue| !queue.publications.is_empty()) {
            queue.has_failed = true;
            self.failed.push_back(key);
        } else {
            self.queues.remove(&key);
            self.retry(2);
        }
    }

    /// Returns whether the caller must start the timer that calls [`Self::on_retry_timer`].
    pub(crate) fn needs_timer(&mut self) -> bool {
        !self.is_empty() && !std::mem::replace(&mut self.has_timer, true)
    }

    pub(crate) fn on_retry_timer(&mut self) {
        self.has_timer = false;
        self.retry(RETRY_BATCH);
    }

    fn retry(&mut self, count: usize) {
        for _ in 0..count {
            let Some(key) = self.failed.pop_front() else { return };
            if self.queues.get_mut(&key).is_some_and(|queue| std::mem::take(&mut queue.has_failed)) {
                self.ready.push_back(key);
            }
        }
    }

    pub(crate) fn mark_wills_outdated(&mut self, client_id: &str) {
        let key = (client_id.into(), false);
        let Some(queue) = self.queues.get_mut(&key) else { return };
        for publication in &mut queue.publications {
            if let PendingKind::Will { is_outdated, .. } = &mut publication.kind {
                *is_outdated = true;
            }
        }
        if std::mem::take(&mut queue.has_failed) {
            self.ready.push_front(key);
        }
    }

    /// Empties all queues. Their attempts end as usual.
    pub(crate) fn take_all(&mut self) -> Vec<(Arc<str>, PendingPublish)> {
        self.bytes = 0;
        let queues = self.queues.iter_mut();
        queues.flat_map(|(key, queue)| queue.publications.drain(..).map(|it| (key.0.clone(), it))).collect()
    }
}

/// The next step for a queue of pending publications.
pub(crate) enum NextStep {
    /// The queue is empty.
    Finish,
    /// No source answers, so the queue waits for a retry.
    Wait,
    Query(Identity, DecisionCache, Vec<AuthzQuery>),
    /// The first publication has left the queue. The flag says whether it is allowed.
    Decided(PendingPublish, bool),
}

impl Authorizer {
    pub(crate) fn recheck_publication(
        &self,
        client_id: &str,
        identity: &Identity,
        message: &Message,
        known: CacheView<'_>,
    ) -> RecheckVerdict {
        // The id of a will or a delayed message has the time at which the node accepted it.
        if is_sent_once(message.id) && self.policy.had_revoked_token(identity, message.id.sequence) {
            return RecheckVerdict::Deny;
        }
        let identity = self.policy.with_current_rules(client_id, identity);
        let check = Check::new(client_id, &identity, Action::Publish(message.topic()));
        self.policy.recheck_publication(&Check { qos: message.qos as u8, retain: message.retain, ..check }, known)
    }

    /// Whether a will or a delayed message that is due has to wait for a permission.
    pub(crate) fn must_await_permission(
        &self,
        client_id: &Arc<str>,
        identity: &Identity,
        message: &Message,
        is_delayed: bool,
    ) -> bool {
        let is_open = || match self.recheck_publication(client_id, identity, message, CacheView::default()) {
            RecheckVerdict::Allow | RecheckVerdict::Deny => false,
            RecheckVerdict::Ask(_) => !self.policy.has_fresh_answers(identity),
            _ => true,
        };
        self.pending.has(client_id, is_delayed) || self.policy.may_defer_recheck(identity) && is_open()
    }

    /// `answers` are valid for one login of the client.
    pub(crate) fn decide_pending(
        &mut self,
        key: &QueueKey,
        answers: &mut Option<(Identity, DecisionCache)>,
        now: Time,
    ) -> NextStep {
        let Some(first) = self.pending.iter(key).next() else { return NextStep::Finish };
        answers.take_if(|(identity, _)| *identity != first.identity);
        let known = answers.as_ref().map_or_else(CacheView::default, |(_, decisions)| CacheView::any(decisions));
        let was_allowed = first.kind != PendingKind::Unread && self.policy.is_will_confirmed(&first.identity);
        // A delayed message may be late for other reasons, so it is never overdue.
        let is_overdue = !key.1 && now.since(first.since) > MAX_WAIT;
        let is_allowed = match self.recheck_publication(&key.0, &first.identity, &first.message, known) {
            RecheckVerdict::Allow => true,
            RecheckVerdict::Deny => false,
            RecheckVerdict::Unavailable if was_allowed => true,
            RecheckVerdict::Ask(_) if was_allowed && is_overdue => true,
            RecheckVerdict::Ask(_) => {
                let (identity, decisions) =
                    answers.take().unwrap_or_else(|| (first.identity.clone(), DecisionCache::default()));
                let question = |it: &PendingPublish| match self.recheck_publication(
                    &key.0,
                    &identity,
                    &it.message,
                    CacheView::any(&decisions),
                ) {
                    RecheckVerdict::Ask(question) => Some(question),
                    _ => None,
                };
                let of_login =
                    self.pending.iter(key).take(MAX_PENDING_PER_TURN).take_while(|it| it.identity == identity);
                let questions: HashSet<AuthzQuery> = of_login.filter_map(question).collect();
                return NextStep::Query(identity, decisions, questions.into_iter().collect());
            }
            _ if matches!(first.kind, PendingKind::Unread | PendingKind::Will { is_outdated: true, .. }) => false,
            _ => return NextStep::Wait,
        };
        self.pending.pop(key).map_or(NextStep::Finish, |publication| NextStep::Decided(publication, is_allowed))
    }
}
