//! Chooses the offline sessions that end when a node has too many of them, or too little memory.
//! docs/contributing/decisions/0086-the-longest-absent-session-ends.md

use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::SessionHandle;

/// Estimates of the memory for an offline session, one of its subscriptions, and a place in its queue.
pub(crate) const SESSION_BYTES: u64 = 1024;
const SUBSCRIPTION_BYTES: u64 = 256;
const QUEUE_ENTRY_BYTES: u64 = 96;
/// The allocator returns freed memory to the system within this time.
const RELEASE_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// `persistence.max_offline_sessions`
    Sessions,
    /// `node.max_memory`
    Memory,
}

/// The first fields give the order in which sessions end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Candidate {
    has_messages: bool,
    /// In milliseconds since 1970.
    disconnected_at: u64,
    pub(crate) worker: u16,
    pub(crate) session: SessionHandle,
    /// How much of the shortage its end relieves: one session, or bytes.
    pub(crate) weight: u64,
}

impl Candidate {
    pub(crate) fn new(worker: u16, session: SessionHandle, entry: &Entry, shortage: Shortage) -> Self {
        let weight = if shortage == Shortage::Memory { estimated_memory(entry) } else { 1 };
        let (has_messages, disconnected_at) = (entry.has_messages(), entry.history.last_change_at());
        Self { has_messages, disconnected_at, worker, session, weight }
    }

    /// Whether the client has neither returned nor got its first message since the choice.
    pub(crate) fn still_describes(&self, entry: &Entry) -> bool {
        entry.history.last_change_at() == self.disconnected_at && (self.has_messages || !entry.has_messages())
    }
}

fn estimated_memory(entry: &Entry) -> u64 {
    let (entries, (_, bytes)) = (entry.session.waiting().count(), entry.session.held());
    // The first message stands for all: its body may be only in the store, or shared with other queues.
    let first = entry.session.waiting().next().and_then(|(.., body)| body);
    let bodies = first.map_or(0, |body| bytes / Arc::strong_count(&body.message));
    let subscriptions = entry.session.subscriptions().count() as u64;
    SESSION_BYTES + subscriptions * SUBSCRIPTION_BYTES + entries as u64 * QUEUE_ENTRY_BYTES + bodies as u64
}

#[derive(Debug, Default)]
pub(crate) struct Candidates {
    /// The empty name stands for the clients without a tenant.
    by_tenant: BTreeMap<String, Vec<Candidate>>,
    /// The number of other sessions that add to the shortage, and never end for it.
    pub(crate) protected: u64,
}

impl Candidates {
    pub(crate) fn add(&mut self, tenant: &str, candidate: Candidate) {
        match self.by_tenant.get_mut(tenant) {
            Some(known) => known.push(candidate),
            None => drop(self.by_tenant.insert(tenant.to_owned(), vec![candidate])),
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.protected += other.protected;
        other.by_tenant.into_iter().for_each(|(tenant, more)| self.by_tenant.entry(tenant).or_default().extend(more));
    }

    pub(crate) fn weight(&self) -> u64 {
        self.by_tenant.values().flatten().map(|candidate| candidate.weight).sum()
    }

    /// Takes sessions of whichever tenant has the most, until their weight reaches `needed`. Only sessions without messages
    /// are taken for `spare`.
    pub(crate) fn choose(self, needed: u64, spare: u64) -> Vec<Candidate> {
        let mut queues: Vec<Vec<Candidate>> = self.by_tenant.into_values().collect();
        queues.iter_mut().for_each(|queue| queue.sort_unstable_by(|one, other| other.cmp(one)));
        let weights = queues.iter().map(|queue| queue.iter().map(|candidate| candidate.weight).sum::<u64>());
        let mut largest: BinaryHeap<(u64, usize)> = weights.zip(0..).collect();
        let mut chosen = Vec::new();
        let mut relieved = 0;
        while relieved < needed + spare
            && let Some((weight, tenant)) = largest.pop()
            && let Some(candidate) = queues[tenant].pop()
            && (relieved < needed || !candidate.has_messages)
        {
            relieved += candidate.weight;
            largest.push((weight - candidate.weight, tenant));
            chosen.push(candidate);
        }
        chosen
    }
}

/// The memory of ended sessions that the process still seems to use. Without it, each measurement would end more sessions
/// for the same shortage.
#[derive(Debug, Default)]
pub(crate) struct FreedMemory {
    bytes: u64,
    /// The memory of the sessions that stayed.
    remaining: u64,
}

impl FreedMemory {
    /// How many bytes of sessions must end. Sessions have `present` bytes, and `elapsed` is the time since the last call.
    pub(crate) fn still_needed(&mut self, excess: u64, present: u64, elapsed: Duration) -> u64 {
        let reused = present.saturating_sub(self.remaining);
        let kept = 1.0 - elapsed.div_duration_f64(RELEASE_TIME).min(1.0);
        self.bytes = ((self.bytes as f64 * kept) as u64).saturating_sub(reused);
        self.remaining = present;
        excess.saturating_sub(self.bytes)
    }

    pub(crate) const fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.remaining = self.remaining.saturating_sub(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::sessions::table::Slot;

    /// Returns the times of disconnect of the chosen sessions.
    fn choose(sessions: &[(&str, bool, u64)], needed: u64, spare: u64) -> Vec<u64> {
        let mut all = Candidates::default();
        for &(tenant, has_messages, disconnected_at) in sessions {
            let session = SessionHandle { slot: Slot(0), incarnation: 0 };
            all.add(tenant, Candidate { has_messages, disconnected_at, worker: 0, session, weight: 1 });
        }
        all.choose(needed, spare).iter().map(|candidate| candidate.disconnected_at).collect()
    }

    #[test]
    fn empty_sessions_end_first_and_then_the_longest_absent() {
        let sessions = [("", true, 2), ("", false, 4), ("", true, 1), ("", false, 3)];
        assert_eq!(choose(&sessions, 3, 0), [3, 4, 1]);
        assert_eq!(choose(&sessions, 9, 0), [3, 4, 1, 2]);
        assert!(choose(&sessions, 0, 0).is_empty());
        assert_eq!(choose(&sessions, 1, 9), [3, 4], "spare room costs no message");
    }

    #[test]
    fn largest_tenant_bears_the_shortage() {
        let sessions = [("small", false, 1), ("large", true, 2), ("large", true, 3), ("large", true, 4)];
        assert_eq!(choose(&sessions, 2, 0), [2, 3]);
    }

    #[test]
    fn one_shortage_ends_sessions_once() {
        let mut freed = FreedMemory::default();
        assert_eq!(freed.still_needed(100, 1000, RELEASE_TIME), 100);
        freed.add(100);
        assert_eq!(freed.still_needed(100, 900, Duration::ZERO), 0, "the allocator has not returned the memory yet");
        assert_eq!(freed.still_needed(100, 940, Duration::ZERO), 40, "new sessions have taken a part");
        assert_eq!(freed.still_needed(100, 940, RELEASE_TIME), 100, "something else has taken the rest");
    }
}
