//! The messages that this node has routed since a network partition began, for sessions that move meanwhile. Performs no
//! I/O. `peering::partition` starts, serves and ends it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use brokerd_base::router::{Index, LogEntry, PeerSet, PeerSlot, SelectionInput, Weight};
use mqtt::MessageId;
use parking_lot::Mutex;
use platform::hash::HashSet;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Memory for an entry, without its message.
const ENTRY_BYTES: usize = 160;
/// Limit for the names of withdrawn groups, plus `ENTRY_BYTES` for each.
const MAX_GROUP_BYTES: usize = 8 << 20;
/// How long the log stays after the last partition or read.
const RETENTION: Duration = Duration::from_secs(60);
/// Adopted sessions read the log at once.
const RETENTION_AFTER_ADOPTION: Duration = Duration::from_secs(5);
/// A session may have crossed a failed link this long before this node notices the failure.
const DETECTION_TIME: Duration = Duration::from_secs(10);
const ANY_PEER: PeerSlot = PeerSlot(0);

#[derive(Default)]
pub(crate) struct PartitionLog {
    is_on: AtomicBool,
    /// Whether sessions may still lack its messages although no link is down. Only set after a restore, and at a stop.
    pub(crate) is_unread: AtomicBool,
    started: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    log: Option<Log>,
    /// When a route may last have been withdrawn, although its session lives on behind a failed link.
    moved_at: Option<Instant>,
}

struct Log {
    since: Instant,
    needed_at: Instant,
    /// Whether it has the messages that were unacknowledged at its start.
    is_complete: bool,
    entries: BTreeMap<MessageId, LogEntry>,
    /// Unrelated traffic must not displace the messages for known subscribers.
    expected: EvictionQueue,
    others: EvictionQueue,
    /// Dropped entries that a session may have needed.
    dropped: u64,
    groups: Index,
    group_names: HashSet<Box<str>>,
    group_bytes: usize,
}

#[derive(Default)]
struct EvictionQueue {
    bytes: usize,
    /// Oldest first, each with whether a session may need it.
    positions: VecDeque<(MessageId, bool)>,
}

impl PartitionLog {
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    /// Starts the log, or keeps it for longer.
    pub(crate) fn start(&self, now: Instant) {
        let mut state = self.state.lock();
        state.log.get_or_insert_with(|| Log::new(now)).needed_at = now;
        if !self.is_on.swap(true, Ordering::AcqRel) {
            self.started.notify_one();
        }
    }

    /// Starts the log with the messages of an earlier process. They displace nothing, and nothing displaces them.
    pub(crate) fn restore(&self, entries: impl Iterator<Item = LogEntry>, now: Instant) {
        self.start(now);
        self.is_unread.store(true, Ordering::Relaxed);
        if let Some(log) = &mut self.state.lock().log {
            log.entries.extend(entries.map(|entry| (entry.position, entry)));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().log.as_ref().is_none_or(|log| log.entries.is_empty())
    }

    pub(crate) fn entries(&self) -> Vec<LogEntry> {
        self.state.lock().log.iter().flat_map(|log| log.entries.values().cloned()).collect()
    }

    pub(crate) async fn started(&self) {
        self.started.notified().await;
    }

    pub(crate) fn set_complete(&self) {
        if let Some(log) = &mut self.state.lock().log {
            log.is_complete = true;
        }
    }

    /// Returns whether the log has ended.
    pub(crate) fn end_if_unused(&self, now: Instant, is_store_shared: bool) -> bool {
        let mut state = self.state.lock();
        let has_peer_returned = state.moved_at >= state.log.as_ref().map(|log| log.since);
        let retention = if is_store_shared && !has_peer_returned { RETENTION_AFTER_ADOPTION } else { RETENTION };
        let ended = state.log.take_if(|log| now >= log.needed_at + retention);
        self.is_on.store(state.log.is_some(), Ordering::Release);
        drop(state); // workers must not wait while the entries are freed
        ended.is_some()
    }

    pub(crate) fn record_move(&self, now: Instant) {
        self.state.lock().moved_at = Some(now);
    }

    /// Drops the oldest entries of the same kind beyond `limit` bytes.
    pub(crate) fn append(&self, entry: LogEntry, is_expected: bool, limit: usize) {
        let mut state = self.state.lock();
        let State { log: Some(log), moved_at } = &mut *state else { return };
        let (position, bytes) = (entry.position, cost(&entry));
        if log.entries.insert(position, entry).is_some() {
            return;
        }
        let may_be_needed = is_expected || moved_at.is_some_and(|at| at + DETECTION_TIME > log.since);
        let budget = if is_expected { &mut log.expected } else { &mut log.others };
        budget.bytes += bytes;
        budget.positions.push_back((position, may_be_needed));
        while budget.bytes > limit
            && let Some((oldest, may_be_needed)) = budget.positions.pop_front()
        {
            budget.bytes = budget.bytes.saturating_sub(log.entries.remove(&oldest).as_ref().map_or(0, cost));
            log.dropped += u64::from(may_be_needed);
        }
    }

    /// Up to `count` entries, and how many were dropped since the last read. `None` while the log is starting.
    pub(crate) fn read(&self, after: MessageId, count: usize, now: Instant) -> Option<(Vec<LogEntry>, u64)> {
        let mut state = self.state.lock();
        let Some(log) = &mut state.log else { return Some((Vec::new(), 0)) };
        log.needed_at = now;
        let entries = log.entries.range((Bound::Excluded(after), Bound::Unbounded)).take(count);
        log.is_complete.then(|| (entries.map(|(_, entry)| entry.clone()).collect(), std::mem::take(&mut log.dropped)))
    }

    /// Beyond the limit, the messages of a withdrawn group count as having no subscriber.
    pub(crate) fn add_withdrawn_group(&self, group: &str) {
        if let Some(log) = &mut self.state.lock().log
            && log.group_bytes < MAX_GROUP_BYTES
            && log.group_names.insert(group.into())
        {
            log.group_bytes += group.len() + ENTRY_BYTES;
            log.groups.groups().set_remote(group, ANY_PEER, Weight { total: 1, ..Weight::default() });
        }
    }

    pub(crate) fn withdrawn_groups(&self, topic: &str) -> Vec<Arc<str>> {
        let mut found = Vec::new();
        if let Some(log) = self.state.lock().log.as_ref().filter(|log| log.group_bytes > 0) {
            let terms = SelectionInput { topic, key: 0, peers: PeerSet::default().with(ANY_PEER), here: false };
            log.groups.groups().choose(&terms, &mut found);
        }
        found.into_iter().map(|chosen| chosen.group).collect()
    }
}

impl Log {
    fn new(now: Instant) -> Self {
        Self {
            since: now,
            needed_at: now,
            is_complete: false,
            entries: BTreeMap::new(),
            expected: EvictionQueue::default(),
            others: EvictionQueue::default(),
            dropped: 0,
            groups: Index::default(),
            group_names: HashSet::default(),
            group_bytes: 0,
        }
    }
}

fn cost(entry: &LogEntry) -> usize {
    entry.message.heap_size() + ENTRY_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(sequence: u64) -> LogEntry {
        LogEntry::new(MessageId { origin: 1, worker: 0, sequence }, Arc::new(mqtt::Message::new("t", &[], b"")), 0)
    }

    #[test]
    fn full_log_counts_only_drops_of_needed_entries() {
        let (log, now, limit) = (PartitionLog::default(), Instant::now(), 2 * cost(&entry(0)));
        let read = || {
            let (entries, dropped) = log.read(MessageId::default(), 10, now)?;
            Some((entries.iter().map(|entry| entry.position.sequence).collect::<Vec<_>>(), dropped))
        };
        log.start(now);
        (2..=6).for_each(|sequence| log.append(entry(sequence), sequence == 2, limit));
        assert_eq!(read(), None, "earlier messages are still missing");
        (1..=2).for_each(|sequence| log.append(entry(sequence), true, limit));
        log.set_complete();
        assert_eq!(read(), Some((vec![1, 2, 5, 6], 0)));
        log.record_move(now);
        (7..=9).for_each(|sequence| log.append(entry(sequence), false, limit));
        assert_eq!(read(), Some((vec![1, 2, 8, 9], 1)));
        log.end_if_unused(now + RETENTION, false);
        assert_eq!((log.is_on(), read()), (false, Some((vec![], 0))));
    }
}
