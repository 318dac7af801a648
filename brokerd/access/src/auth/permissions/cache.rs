//! The per-connection cache of replies from external sources. It needs no lock and no clock.

use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use brokerd_config::Authz;
use hashbrown::{DefaultHashBuilder, HashTable};
use mqtt::Time;

use super::ExternalSource;
use super::response::AuthzReply;
use crate::auth::Identity;
use crate::auth::backend::{Failure, TopicAccess};
use crate::auth::scope::Scope;

/// How long a failure is cached. Otherwise each waiting packet of a client would wait for its own timeout.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Key<'a> {
    /// The source, plus the action, QoS and RETAIN if the source's request contains them.
    tag: u8,
    topic: &'a str,
}

impl ExternalSource {
    fn key<'a>(&self, topic: TopicAccess<'a>) -> Key<'a> {
        let bits = u8::from(self.has_action && topic.is_publish)
            | u8::from(self.has_retain && topic.retain) << 1
            | if self.has_qos { topic.qos << 2 } else { 0 };
        Key { tag: bits << 2 | self.backend.settings.kind as u8, topic: if self.has_topic { topic.name } else { "" } }
    }
}

/// Two queries are equal if one reply serves both.
pub struct AuthzQuery {
    pub(super) source: ExternalSource,
    name: Box<str>,
    /// Its `name` is empty.
    topic: TopicAccess<'static>,
    pub(super) generation: u64,
    /// An operator simulates this client, so the reply must not serve a real client during an outage.
    pub(super) is_simulated: bool,
    pub(super) scope: Option<Arc<Scope>>,
}

impl AuthzQuery {
    pub(in crate::auth) fn new(source: &ExternalSource, topic: TopicAccess<'_>, client: &Identity) -> Self {
        let generation = source.backend.generation();
        let TopicAccess { name, is_publish, qos, retain } = topic;
        let topic = TopicAccess { name: "", is_publish, qos, retain };
        Self {
            source: source.clone(),
            name: name.into(),
            topic,
            generation,
            is_simulated: false,
            scope: client.scope().cloned(),
        }
    }

    pub(super) fn topic(&self) -> TopicAccess<'_> {
        TopicAccess { name: &self.name, ..self.topic }
    }

    pub(super) fn key(&self) -> Key<'_> {
        self.source.key(self.topic())
    }
}

impl PartialEq for AuthzQuery {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for AuthzQuery {}

impl Hash for AuthzQuery {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

pub(super) struct QueryResult {
    pub(super) question: AuthzQuery,
    pub(super) answer: Result<AuthzReply, Failure>,
    /// After a failure: the node's last cached reply, with its age.
    pub(super) fallback: Option<(AuthzReply, Duration)>,
}

pub struct QueryResults(pub(super) Vec<QueryResult>);

impl QueryResults {
    /// Whether the cache was cleared while a query was pending.
    #[must_use]
    pub fn are_outdated(&self) -> bool {
        self.0.iter().any(|QueryResult { question, .. }| question.generation != question.source.backend.generation())
    }

    #[must_use]
    pub fn errors(&self) -> usize {
        self.0.iter().filter(|reply| matches!(reply.answer, Err(_) | Ok(AuthzReply::Unclear(_)))).count()
    }
}

struct Entry {
    tag: u8,
    topic: Box<str>,
    answer: AuthzReply,
    generation: u64,
    serial: u64,
    valid_until: Time,
    /// Until when the entry may be used during an outage.
    stale_until: Time,
}

impl Entry {
    fn key(&self) -> Key<'_> {
        Key { tag: self.tag, topic: &self.topic }
    }

    fn is_fallback(&self, generation: u64, now: Time) -> bool {
        self.generation == generation && now < self.stale_until
    }
}

/// New replies are pinned until [`Self::unpin`]: they neither expire nor get evicted. So the packet that waited for
/// them gets its decision, however small the cache is.
#[derive(Default)]
pub struct DecisionCache {
    entries: HashTable<Entry>,
    hasher: DefaultHashBuilder,
    next_serial: u64,
    first_pinned: u64,
}

impl DecisionCache {
    pub const fn unpin(&mut self) {
        self.first_pinned = self.next_serial;
    }

    /// While a source is unresponsive, keeps using the expired reply to this query until the new one arrives. Returns
    /// false if the client must wait.
    pub fn prolong(&mut self, question: &AuthzQuery, now: Time) -> bool {
        let key = question.key();
        let entry = self.entries.find_mut(self.hasher.hash_one(key), |entry| entry.key() == key);
        let entry =
            entry.filter(|it| it.is_fallback(question.generation, now) && question.source.backend.is_unresponsive());
        entry.map(|entry| entry.valid_until = entry.stale_until).is_some()
    }

    #[inline]
    fn find(&self, key: Key<'_>) -> Option<&Entry> {
        self.entries.find(self.hasher.hash_one(key), |entry| entry.key() == key)
    }

    pub(super) fn insert_all(&mut self, answers: QueryResults, config: &Authz, now: Time) {
        let after = |time: Duration| Time(now.0.saturating_add(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)));
        for QueryResult { question, answer, fallback } in answers.0 {
            let (key, generation) = (question.key(), question.generation);
            let hash = self.hasher.hash_one(key);
            let former = self.entries.find_entry(hash, |entry| entry.key() == key).ok().map(|it| it.remove().0);
            let current = question.source.backend.generation();
            let former = former.filter(|it| it.is_fallback(current, now)).map(|it| (it.answer, it.stale_until));
            let last = fallback.and_then(|(answer, age)| Some((answer, after(config.stale_for.checked_sub(age)?))));
            let (answer, valid_until, stale_until) = match (answer, last.or(former)) {
                (Ok(answer @ AuthzReply::Unclear(_)), _) => (answer, after(RETRY_DELAY), now),
                (Ok(answer), _) => (answer, after(config.cache_for), after(config.stale_for)),
                (Err(_), Some((answer, until))) => (answer, after(RETRY_DELAY).min(until), until),
                (Err(failure), None) => (AuthzReply::Failed(failure.to_string().into()), after(RETRY_DELAY), now),
            };
            let (tag, topic, serial) = (key.tag, key.topic.into(), self.next_serial);
            let entry = Entry { tag, topic, answer, generation, serial, valid_until, stale_until };
            self.entries.insert_unique(hash, entry, |entry| self.hasher.hash_one(entry.key()));
            self.next_serial += 1;
        }
    }

    /// Evicts the older half at once, so that the search for old entries is rare.
    pub(super) fn trim(&mut self, size: usize) {
        if self.entries.len() <= size {
            return;
        }
        let mut serials: Vec<u64> = self.entries.iter().map(|entry| entry.serial).collect();
        let at = serials.len() - size.div_ceil(2).max(1);
        let oldest = self.first_pinned.min(*serials.select_nth_unstable(at).1);
        self.entries.retain(|entry| entry.serial >= oldest);
        self.entries.shrink_to(size, |entry| self.hasher.hash_one(entry.key()));
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }
}

/// The cached replies that a check may use.
#[derive(Clone, Copy, Default)]
pub struct CacheView<'a> {
    decisions: Option<&'a DecisionCache>,
    /// `None` if expired replies count too.
    now: Option<Time>,
}

impl<'a> CacheView<'a> {
    #[must_use]
    pub const fn at(decisions: Option<&'a DecisionCache>, now: Time) -> Self {
        Self { decisions, now: Some(now) }
    }

    /// For a check that repeats one that has just passed.
    #[must_use]
    pub const fn any(decisions: &'a DecisionCache) -> Self {
        Self { decisions: Some(decisions), now: None }
    }

    /// Whether the rules of a database depend on the client's certificate.
    pub(in crate::auth) fn uses_certificate(self) -> bool {
        let mut entries = self.decisions.into_iter().flat_map(|decisions| &decisions.entries);
        entries.any(|entry| matches!(&entry.answer, AuthzReply::Rules(rules) if rules.uses_certificate))
    }

    pub(in crate::auth) fn uses_tenant(self) -> bool {
        let mut entries = self.decisions.into_iter().flat_map(|decisions| &decisions.entries);
        entries.any(|entry| matches!(&entry.answer, AuthzReply::Rules(rules) if rules.uses_tenant))
    }

    #[inline]
    pub(in crate::auth) fn get(self, source: &ExternalSource, topic: TopicAccess<'_>) -> Option<&'a AuthzReply> {
        let decisions = self.decisions?;
        let entry = decisions.find(source.key(topic))?;
        let is_valid = |now| now < entry.valid_until && entry.generation == source.backend.generation();
        (self.now.is_none_or(is_valid) || entry.serial >= decisions.first_pinned).then_some(&entry.answer)
    }
}
