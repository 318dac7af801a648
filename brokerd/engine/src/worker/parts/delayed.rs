//! Delayed publications to `$delayed/<seconds>/<topic>`. The receiving worker holds a message until it is due. The
//! limits apply to the whole node. Messages from a failed node raise them, so that a failover refuses no publisher.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use brokerd_access::auth::Identity;
use brokerd_base::Shares;
use brokerd_base::registry::delayed_message_origin;
use brokerd_base::time::wall_millis;
use mqtt::{Message, MessageId, Time, topic};
use parking_lot::Mutex;
use platform::hash::{HashMap, HashSet};

use crate::worker::parts::client_log::limit_texts::limit_text;
use crate::worker::settings::DelayLimits;

/// The longest delay, 497 days as in EMQX. A larger number is a time in seconds since 1970.
const MAX_DELAY_SECS: u64 = 42_949_670;
/// How many milliseconds due messages wait for a full store. After that they use its reserve, because they may be what
/// fills the store.
const MIN_STORE_WAIT: u64 = 10_000;
/// The milliseconds that the store gets to write due messages, before its free space is trusted again.
const STORE_WINDOW: u64 = 250;
/// Stands for the client id in delayed messages of operators, to whom no rules apply. No client has an empty id.
pub(crate) const OPERATOR_CLIENT_ID: &str = "";

/// The delayed messages of all workers together.
#[derive(Debug, Default)]
pub(crate) struct DelayedBudget {
    messages: AtomicUsize,
    bytes: AtomicUsize,
    /// The part of both totals that other nodes have accepted.
    adopted_messages: AtomicUsize,
    adopted_bytes: AtomicUsize,
    /// The messages and the bytes of each tenant that are not due yet, without the adopted ones.
    of_tenants: Mutex<(Shares, Shares)>,
}

impl DelayedBudget {
    pub(crate) fn messages(&self) -> usize {
        self.messages.load(Relaxed)
    }

    /// The part of these totals that counts against the limits.
    fn without_adopted(&self, (messages, bytes): (usize, usize)) -> (usize, usize) {
        let messages = messages.saturating_sub(self.adopted_messages.load(Relaxed));
        (messages, bytes.saturating_sub(self.adopted_bytes.load(Relaxed)))
    }

    fn remove_from_shares(&self, held: &DelayedMessage, own_origin: u64) {
        if !held.tenant().is_empty() && held.message.id.origin == own_origin {
            let mut shares = self.of_tenants.lock();
            shares.0.remove(held.tenant(), 1);
            shares.1.remove(held.tenant(), held.message.heap_size());
        }
    }

    fn remove_adopted(&self, size: usize) {
        self.adopted_messages.fetch_sub(1, Relaxed);
        self.adopted_bytes.fetch_sub(size, Relaxed);
    }
}

/// A delayed message with its publisher, whose permissions are checked again when the message is due.
pub(crate) struct DelayedMessage {
    pub(crate) due: Time,
    /// Keeps the order of messages that are due at the same time.
    pub(crate) number: u64,
    pub(crate) message: Message,
    pub(crate) client_id: Arc<str>,
    pub(crate) identity: Identity,
    /// Whether external sources have allowed the message after it became due.
    pub(crate) is_allowed: bool,
}

impl DelayedMessage {
    /// The output of a rule has no identity, and names its tenant itself.
    pub(crate) fn tenant(&self) -> &str {
        match self.identity.tenant() {
            "" => self.message.tenant(),
            tenant => tenant,
        }
    }
}

impl PartialEq for DelayedMessage {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for DelayedMessage {}

impl PartialOrd for DelayedMessage {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for DelayedMessage {
    /// Reversed, so that the heap returns the earliest message first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.due, other.number).cmp(&(self.due, self.number))
    }
}

#[derive(Default)]
pub(crate) struct DelayedMessages {
    budget: Arc<DelayedBudget>,
    heap: BinaryHeap<DelayedMessage>,
    last_number: u64,
    /// Messages taken from the store, so that none is taken twice.
    restored: HashSet<MessageId>,
    /// The origin in the ids of the messages that this node accepts.
    origin: u64,
    /// The sizes of the restored messages with another origin.
    adopted: HashMap<MessageId, usize>,
    /// Since when due messages wait for a full store, and when to check again.
    full_since: Option<Time>,
    not_before: Time,
    /// When a due message last fitted into the store, and the bytes of those in that [`STORE_WINDOW`].
    fitted_at: Time,
    window_bytes: u64,
}

pub(crate) struct StoreSpace {
    pub(crate) is_full: bool,
    /// What the due messages of all workers may add.
    pub(crate) bytes: u64,
    /// The workers that publish due messages, times the copies of each message.
    pub(crate) writers: u64,
}

/// The topic to which `name` publishes later. `None` if `name` is no valid `$delayed/...`, or the time is too far away.
#[must_use]
pub fn delayed_topic(name: &str) -> Option<&str> {
    parse_delay(name, wall_millis() / 1000).map(|(_, inner)| inner)
}

/// Returns the delay in seconds and the inner topic. `now` is in seconds since 1970.
pub(crate) fn parse_delay(name: &str, now: u64) -> Option<(u64, &str)> {
    let (number, inner) = topic::parse_delayed(name)?;
    let delay = if number <= MAX_DELAY_SECS { number } else { number.saturating_sub(now) };
    (delay <= MAX_DELAY_SECS).then_some((delay, inner))
}

impl DelayedMessages {
    pub(crate) fn new(budget: Arc<DelayedBudget>, node: &str) -> Self {
        Self { budget, origin: delayed_message_origin(node), ..Self::default() }
    }

    pub(crate) fn has_capacity(&self, size: usize, limits: DelayLimits) -> bool {
        let (messages, bytes) = self.budget.without_adopted((self.budget.messages(), self.budget.bytes.load(Relaxed)));
        messages < limits.messages && bytes.saturating_add(size) <= limits.bytes
    }

    pub(crate) fn is_within_share(&self, tenant: &str, size: usize, limits: DelayLimits) -> bool {
        let (messages, bytes) = self.budget.without_adopted((self.budget.messages(), self.budget.bytes.load(Relaxed)));
        let shares = self.budget.of_tenants.lock();
        shares.0.admits(tenant, 1, messages, limits.messages) && shares.1.admits(tenant, size, bytes, limits.bytes)
    }

    /// Reserves capacity for a new message. An error describes the limit that the node has reached.
    pub(crate) fn reserve(&self, size: usize, limits: DelayLimits) -> Result<(), String> {
        let (messages, bytes) = self.budget.without_adopted(self.add_to_budget(size));
        if messages < limits.messages && bytes.saturating_add(size) <= limits.bytes {
            return Ok(());
        }
        self.release(size);
        Err(match messages >= limits.messages {
            true => limit_text(&format!("{messages} messages are delayed"), "mqtt.max_delayed", limits.messages as u64),
            false => {
                let what = format!("{bytes} bytes are delayed, one more message has {size}");
                limit_text(&what, "mqtt.max_delayed_bytes", limits.bytes as u64)
            }
        })
    }

    /// Counts a message that was accepted earlier, even beyond the limits. Returns the previous totals.
    pub(crate) fn add_to_budget(&self, size: usize) -> (usize, usize) {
        (self.budget.messages.fetch_add(1, Relaxed), self.budget.bytes.fetch_add(size, Relaxed))
    }

    pub(crate) fn release(&self, size: usize) {
        self.budget.messages.fetch_sub(1, Relaxed);
        self.budget.bytes.fetch_sub(size, Relaxed);
    }

    pub(crate) fn push(&mut self, due: Time, message: Message, client_id: Arc<str>, identity: Identity) {
        if message.id.origin != self.origin && self.adopted.insert(message.id, message.heap_size()).is_none() {
            self.budget.adopted_messages.fetch_add(1, Relaxed);
            self.budget.adopted_bytes.fetch_add(message.heap_size(), Relaxed);
        }
        self.last_number += 1;
        self.put_back(DelayedMessage {
            due,
            number: self.last_number,
            message,
            client_id,
            identity,
            is_allowed: false,
        });
    }

    pub(crate) fn put_back(&mut self, message: DelayedMessage) {
        if !message.tenant().is_empty() && message.message.id.origin == self.origin {
            let mut shares = self.budget.of_tenants.lock();
            shares.0.add(message.tenant(), 1);
            shares.1.add(message.tenant(), message.message.heap_size());
        }
        self.heap.push(message);
    }

    fn pop(&mut self) -> Option<DelayedMessage> {
        self.heap.pop().inspect(|held| self.budget.remove_from_shares(held, self.origin))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &DelayedMessage> {
        self.heap.iter()
    }

    pub(crate) fn next_due(&self) -> Option<Time> {
        self.heap.peek().map(|held| held.due.max(self.not_before))
    }

    pub(crate) fn pop_due(&mut self, now: Time) -> Option<DelayedMessage> {
        if self.next_due()? > now {
            return None;
        }
        let held = self.pop();
        if self.heap.is_empty() {
            self.heap = BinaryHeap::new(); // free the memory
        }
        held
    }

    /// Takes the earliest messages. They count towards the limits until they are released or put back.
    pub(crate) fn take_page(&mut self, max_bytes: usize, may_move: fn(&DelayedMessage) -> bool) -> Vec<DelayedMessage> {
        let mut page = Vec::new();
        let mut staying = Vec::new();
        let mut bytes = 0;
        while bytes < max_bytes
            && let Some(held) = self.pop()
        {
            if may_move(&held) {
                bytes += held.message.heap_size();
                page.push(held);
            } else {
                staying.push(held);
            }
        }
        staying.into_iter().for_each(|held| self.put_back(held));
        page
    }

    /// Like [`Self::take_page`], for up to `most` messages in any order.
    pub(crate) fn take_where(
        &mut self,
        most: usize,
        is_wanted: impl Fn(&DelayedMessage) -> bool,
    ) -> Vec<DelayedMessage> {
        let mut all = std::mem::take(&mut self.heap).into_vec();
        let taken: Vec<DelayedMessage> = all.extract_if(.., |held| is_wanted(held)).take(most).collect();
        self.heap = all.into();
        taken.iter().for_each(|held| self.budget.remove_from_shares(held, self.origin));
        taken
    }

    pub(crate) fn pause_until(&mut self, until: Time) {
        self.not_before = self.not_before.max(until);
    }

    /// Pauses due messages unless the store has space for the next one, because offline sessions would miss it. All of
    /// them wait, so that their order is kept.
    pub(crate) fn pause_for_store(&mut self, now: Time, space: impl FnOnce() -> StoreSpace) {
        if self.next_due().is_none_or(|first| first > now) {
            return;
        }
        let size = self.heap.peek().map_or(0, |first| first.message.heap_size() as u64);
        let space = space();
        self.full_since = space.is_full.then(|| self.full_since.unwrap_or(now));
        if self.full_since.is_some_and(|since| now.since(since) < MIN_STORE_WAIT) {
            self.not_before = now.after_secs(1);
            return;
        }
        if now.0 / STORE_WINDOW != self.fitted_at.0 / STORE_WINDOW {
            self.window_bytes = 0;
        }
        // The other workers publish too, and queue entries take space beside the message.
        let fits = 2 * space.writers * self.window_bytes + size <= space.bytes;
        if fits || (!space.is_full && self.window_bytes == 0) {
            self.fitted_at = now;
            self.window_bytes += size;
        } else {
            self.not_before = now.after_millis(STORE_WINDOW);
        }
    }

    /// Records that the store has a message. Returns false if that was known.
    pub(crate) fn add_restored(&mut self, id: MessageId) -> bool {
        self.restored.insert(id)
    }

    pub(crate) fn is_restored(&self, id: MessageId) -> bool {
        self.restored.contains(&id)
    }

    pub(crate) fn forget_restored(&mut self, id: MessageId) {
        self.restored.remove(&id);
        if let Some(size) = self.adopted.remove(&id) {
            self.budget.remove_adopted(size);
        }
    }

    /// Makes the restored messages older, and calls `save` for each of them.
    pub(crate) fn backdate_restored(&mut self, millis: u64, mut save: impl FnMut(&DelayedMessage)) {
        for mut held in std::mem::take(&mut self.heap) {
            if self.is_restored(held.message.id) {
                held.due = held.due.before_millis(millis);
                held.message.expires_at = held.message.expires_at.map(|at| at.before_millis(millis));
                save(&held);
            }
            self.heap.push(held);
        }
    }

    /// Drops the messages that `is_dropped` selects, and returns their ids.
    pub(crate) fn drop_where(&mut self, mut is_dropped: impl FnMut(&DelayedMessage) -> bool) -> Vec<MessageId> {
        let mut dropped = Vec::new();
        self.heap.retain(|held| {
            !is_dropped(held) || {
                self.budget.remove_from_shares(held, self.origin);
                dropped.push((held.message.id, held.message.heap_size()));
                false
            }
        });
        dropped.into_iter().inspect(|(_, size)| self.release(*size)).map(|(id, _)| id).collect()
    }

    pub(crate) fn clear(&mut self) {
        self.restored.clear();
        self.adopted.drain().for_each(|(_, size)| self.budget.remove_adopted(size));
        self.drop_where(|_| true);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::worker::parts::testing;

    fn push(delayed: &mut DelayedMessages, at: u64, topic: &str) {
        delayed.push(Time(at), Message::new(topic, &[], b""), "pump".into(), testing::anonymous());
    }

    #[test]
    fn budget_is_shared_by_workers() {
        let (first, limits) = (DelayedMessages::default(), DelayLimits { messages: 2, bytes: 100 });
        let second = DelayedMessages::new(first.budget.clone(), "n1");
        assert!(first.reserve(60, limits).is_ok());
        assert!(second.reserve(41, limits).unwrap_err().contains("`mqtt.max_delayed_bytes` allows 100"));
        assert!(second.reserve(40, limits).is_ok());
        assert!(first.reserve(0, limits).unwrap_err().starts_with("2 messages"));
        first.release(60);
        assert!(!first.has_capacity(61, limits) && first.has_capacity(60, limits));
    }

    #[test]
    fn adopted_message_raises_the_limits_until_it_is_published() {
        let mut delayed = DelayedMessages::new(Arc::default(), "n1");
        let mut message = Message::new("t", &[], b"");
        let id = brokerd_base::registry::delayed_id("n2", 1);
        message.id = id;
        let size = message.heap_size();
        let limits = DelayLimits { messages: 1, bytes: size };
        delayed.add_to_budget(size);
        delayed.push(Time(1), message, "pump".into(), testing::anonymous());
        assert!(delayed.reserve(size, limits).is_ok());
        delayed.release(size);
        delayed.forget_restored(id);
        assert!(!delayed.has_capacity(0, limits));
    }

    #[test]
    fn due_messages_wait_until_the_store_has_space() {
        let mut delayed = DelayedMessages::default();
        [(5, "second"), (5, "third"), (1, "first")].into_iter().for_each(|(at, topic)| push(&mut delayed, at, topic));
        for (now, bytes, expected) in
            [(10, 0, &[][..]), (900_000, 0, &[]), (901_000, 1000, &["first", "second", "third"])]
        {
            delayed.pause_for_store(Time(now), || StoreSpace { is_full: true, bytes, writers: 1 });
            let due: Vec<_> = std::iter::from_fn(|| delayed.pop_due(Time(now))).collect();
            assert_eq!(due.iter().map(|it| it.message.topic()).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn due_messages_pass_a_full_store_as_fast_as_its_reserve_allows() {
        let mut delayed = DelayedMessages::default();
        (0..3).for_each(|_| push(&mut delayed, 1, "t"));
        let bytes = delayed.iter().next().unwrap().message.heap_size() as u64;
        for (now, expected) in [(10, 0), (10 + MIN_STORE_WAIT, 1), (2 * MIN_STORE_WAIT, 1)] {
            let due = std::iter::from_fn(|| {
                delayed.pause_for_store(Time(now), || StoreSpace { is_full: true, bytes, writers: 1 });
                delayed.pop_due(Time(now))
            });
            assert_eq!(due.count(), expected, "at {now}");
        }
    }

    #[test]
    fn delay_is_relative_or_absolute() {
        let now = 1_700_000_000;
        for (name, expected) in [
            ("$delayed/0/a", Some((0, "a"))),
            ("$delayed/15/a/b", Some((15, "a/b"))),
            ("$delayed/42949670/a", Some((42_949_670, "a"))),
            ("$delayed/1700000060/a", Some((60, "a"))),
            ("$delayed/1600000000/a", Some((0, "a"))),
            ("$delayed/1800000000/a", None),
            ("$delayed/99999999999999999999/a", None),
        ] {
            assert_eq!(parse_delay(name, now), expected, "{name}");
        }
    }
}
