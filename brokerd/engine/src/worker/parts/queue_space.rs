//! The account of the space that all queues of a node share, and the policy for a queue that has its share.
//! docs/contributing/decisions/0092-queues-share-a-quota.md

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};

use brokerd_base::share_of;
use mqtt::session::{AtShare, FullQueue, FullState, Holders};
use mqtt::{MessageId, Time};
use parking_lot::Mutex;
use platform::hash::{HashMap, HashSet};

use crate::worker::parts::queue_age::{QueueAge, QueueEnds};
use crate::worker::sessions::table::SessionHandle;

/// More than any machine has, and small enough for sums.
pub(crate) const UNLIMITED: u64 = 1 << 56;
const MAX_LARGE_QUEUES: usize = 10;

/// One of the largest queues of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LargeQueue {
    pub client_id: Arc<str>,
    pub messages: u64,
    pub bytes: u64,
    /// Bytes a second.
    pub growth: i64,
    /// For how long its client has taken none of these messages.
    pub waiting_seconds: u64,
    /// The oldest of them has waited at least this long.
    pub oldest_seconds: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueUsage {
    pub used: u64,
    pub quota: u64,
    /// The largest comes first.
    pub large: Vec<LargeQueue>,
}

/// What the first worker finds once a second.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measurement {
    pub(crate) quota: u64,
    /// The size of the whole store, if it is known.
    pub(crate) stored: Option<u64>,
    pub(crate) spare_memory: u64,
    pub(crate) has_former_peer: bool,
}

#[derive(Debug)]
pub(crate) struct NodeQueueSpace {
    /// The sum of the workers' accounts.
    counted: AtomicI64,
    /// By how much `counted` exceeds the whole store, which compresses and shares messages.
    overcount: AtomicU64,
    quota: AtomicU64,
    spare_memory: AtomicU64,
    most_room: AtomicU64,
    has_former_peer: AtomicBool,
    pub(crate) max_memory: AtomicU64,
    large_by_worker: Mutex<BTreeMap<u16, Vec<LargeQueue>>>,
}

impl Default for NodeQueueSpace {
    fn default() -> Self {
        Self {
            counted: 0.into(),
            overcount: 0.into(),
            quota: UNLIMITED.into(),
            spare_memory: UNLIMITED.into(),
            most_room: 0.into(),
            has_former_peer: false.into(),
            max_memory: 0.into(),
            large_by_worker: Mutex::default(),
        }
    }
}

impl NodeQueueSpace {
    pub(crate) fn counted(&self) -> u64 {
        self.counted.load(Relaxed).max(0).unsigned_abs()
    }

    fn used(&self) -> u64 {
        self.counted().saturating_sub(self.overcount.load(Relaxed))
    }

    /// The most that the queues and the `spare` bytes of a database have been together. A history takes spare bytes, but
    /// gives way.
    pub(crate) fn most_room(&self, spare: u64) -> u64 {
        let room = self.counted().saturating_add(spare);
        self.most_room.fetch_max(room, Relaxed).max(room)
    }

    pub(crate) fn set(&self, Measurement { quota, stored, spare_memory, has_former_peer }: Measurement) {
        self.overcount.store(stored.map_or(0, |stored| self.counted().saturating_sub(stored)), Relaxed);
        self.quota.store(quota.min(UNLIMITED), Relaxed);
        self.spare_memory.store(spare_memory, Relaxed);
        self.has_former_peer.store(has_former_peer, Relaxed);
    }

    /// The size at which a queue of `bytes` is full: its share of what the others leave. `growth` is not in the account yet.
    /// Large queues leave an eighth of the quota to small ones, because several of them could fill it one after another.
    pub(crate) fn share(&self, bytes: usize, growth: i64) -> usize {
        let quota = self.quota.load(Relaxed);
        let room = quota.saturating_sub(self.used().saturating_add_signed(growth)) + bytes as u64;
        share_of(room).min(room.saturating_sub(quota / 8).max(quota / 64)) as usize
    }

    pub(crate) fn spare_memory(&self) -> usize {
        self.spare_memory.load(Relaxed) as usize
    }

    pub(crate) fn has_former_peer(&self) -> bool {
        self.has_former_peer.load(Relaxed)
    }

    pub(crate) fn usage(&self) -> QueueUsage {
        let mut large: Vec<LargeQueue> = self.large_by_worker.lock().values().flatten().cloned().collect();
        keep_largest(&mut large, |queue| queue.bytes);
        QueueUsage { used: self.used(), quota: self.quota.load(Relaxed), large }
    }
}

fn keep_largest<T>(queues: &mut Vec<T>, bytes: impl Fn(&T) -> u64) {
    queues.sort_by_key(|queue| Reverse(bytes(queue)));
    queues.truncate(MAX_LARGE_QUEUES);
}

/// A worker's part of the account. Steps keep it roughly current, and each round of the sweep makes it exact.
#[derive(Default)]
pub(crate) struct QueueSpace {
    counted: i64,
    round_bytes: u64,
    round_large: Vec<(LargeQueue, QueueEnds)>,
    /// Of the large queues of the last round.
    ages: HashMap<Arc<str>, QueueAge>,
    last_round: Time,
    /// The shared messages of the sessions that were restored since the last round.
    pub(crate) restored_holders: HashMap<MessageId, Holders>,
    /// Clean sessions whose disconnect is scheduled.
    pub(crate) outgrown: HashSet<SessionHandle>,
}

impl QueueSpace {
    pub(crate) fn add(&mut self, node: &NodeQueueSpace, growth: i64) {
        self.counted += growth;
        node.counted.fetch_add(growth, Relaxed);
    }

    pub(crate) fn count(&mut self, bytes: usize, large: Option<(LargeQueue, QueueEnds)>) {
        self.round_bytes += bytes as u64;
        self.round_large.extend(large);
        if self.round_large.len() > 2 * MAX_LARGE_QUEUES {
            keep_largest(&mut self.round_large, |(queue, _)| queue.bytes);
        }
    }

    pub(crate) fn end_round(&mut self, node: &NodeQueueSpace, worker: u16, now: Time) {
        let total = std::mem::take(&mut self.round_bytes) as i64;
        self.add(node, total - self.counted);
        self.restored_holders = HashMap::default();
        let millis = now.since(std::mem::replace(&mut self.last_round, now)).max(1) as i64;
        let mut large = std::mem::take(&mut self.round_large);
        keep_largest(&mut large, |(queue, _)| queue.bytes);
        let mut ages = std::mem::take(&mut self.ages);
        let mut all = node.large_by_worker.lock();
        let earlier = all.entry(worker).or_default();
        for (queue, ends) in &mut large {
            let mut age = ages.remove(&queue.client_id).unwrap_or_default();
            queue.oldest_seconds = age.update(*ends, now) / 1000;
            self.ages.insert(queue.client_id.clone(), age);
            let before = earlier.iter().find(|it| it.client_id == queue.client_id).map_or(queue.bytes, |it| it.bytes);
            queue.growth = (queue.bytes as i64 - before as i64) * 1000 / millis;
        }
        *earlier = large.into_iter().map(|(queue, _)| queue).collect();
    }
}

/// A queue at one moment, with its limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueFill {
    pub(crate) bytes: usize,
    pub(crate) limit: usize,
    pub(crate) waiting_since: Option<Time>,
    pub(crate) full: Option<FullQueue>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct FullPolicy {
    pub(crate) at_share: AtShare,
    /// In milliseconds.
    pub(crate) abandoned_after: u64,
    /// The bytes that may be accepted before all workers and nodes know of a refusal.
    pub(crate) under_way: usize,
}

impl FullPolicy {
    /// The next state of a queue. It has room again once an eighth is free, because each change reaches all nodes. The time
    /// for which it was full adds up until half is free, or a client that takes a little now and then could block for ever.
    pub(crate) fn judge(
        self,
        QueueFill { bytes, limit, waiting_since, full }: QueueFill,
        now: Time,
    ) -> Option<FullQueue> {
        let is_limited = full.is_some_and(|full| !matches!(full.state, FullState::Relieved(_)));
        if bytes == 0 || bytes < if is_limited { limit - limit / 8 } else { limit } {
            let state = full.map(|full| full.state).filter(|_| !is_limited).unwrap_or(FullState::Relieved(now));
            return full.filter(|_| bytes > 0 && bytes >= limit / 2).map(|full| FullQueue { state, ..full });
        }
        let since = match full {
            None => now,
            Some(FullQueue { since, state: FullState::Relieved(at) }) => since.after_millis(now.since(at)),
            Some(full) => full.since,
        };
        let drops = match self.at_share {
            AtShare::Refuse => false,
            AtShare::Drop => true,
            AtShare::RefuseThenDrop => now.since(since.min(waiting_since.unwrap_or(now))) >= self.abandoned_after,
        };
        let state = match full.map(|full| full.state) {
            _ if drops => FullState::Dropping(limit),
            Some(refusing @ FullState::Refusing(_)) => refusing,
            _ => FullState::Refusing(bytes.saturating_add(self.under_way)),
        };
        Some(FullQueue { since, state })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const HOUR: u64 = 3_600_000;
    const POLICY: FullPolicy = FullPolicy { at_share: AtShare::RefuseThenDrop, abandoned_after: HOUR, under_way: 5 };

    /// The states of a queue with a limit of 800, whose client takes messages. A step has the minute and the size.
    fn states(policy: FullPolicy, steps: &[(u64, usize)]) -> Vec<&'static str> {
        let mut full = None;
        let judge = |&(minute, bytes): &(u64, usize)| {
            let now = Time(minute * 60_000);
            full = policy.judge(QueueFill { bytes, limit: 800, waiting_since: Some(now), full }, now);
            match full.map(|full| full.state) {
                None | Some(FullState::Relieved(_)) => "accepts",
                Some(FullState::Refusing(_)) => "refuses",
                Some(FullState::Dropping(_)) => "drops",
            }
        };
        steps.iter().map(judge).collect()
    }

    #[test]
    fn full_queue_refuses_for_an_hour_and_then_drops() {
        let steps = [(0, 799), (1, 800), (60, 700), (61, 700), (62, 699)];
        assert_eq!(states(POLICY, &steps), ["accepts", "refuses", "refuses", "drops", "accepts"]);
        let bridge = FullPolicy { at_share: AtShare::Refuse, ..POLICY };
        assert_eq!(states(bridge, &[(0, 800), (9999, 800)]), ["refuses", "refuses"]);
    }

    #[test]
    fn only_the_time_without_room_adds_up() {
        let steps = [(0, 800), (40, 600), (500, 800), (519, 800), (520, 800)];
        assert_eq!(states(POLICY, &steps), ["refuses", "accepts", "refuses", "refuses", "drops"]);
        let steps = [(0, 800), (59, 399), (60, 800), (119, 800)];
        assert_eq!(states(POLICY, &steps), ["refuses", "accepts", "refuses", "refuses"]);
    }

    #[test]
    fn queue_that_nobody_has_read_for_an_hour_drops_at_once() {
        let fill = QueueFill { bytes: 800, limit: 800, waiting_since: Some(Time(0)), full: None };
        assert_eq!(POLICY.judge(fill, Time(HOUR - 1)).unwrap().state, FullState::Refusing(805));
        assert_eq!(POLICY.judge(fill, Time(HOUR)).unwrap().state, FullState::Dropping(800));
    }

    #[test]
    fn largest_queue_is_full_first() {
        let (node, mut worker) = (NodeQueueSpace::default(), QueueSpace::default());
        worker.add(&node, 750);
        node.set(Measurement { quota: 1000, stored: None, spare_memory: 0, has_former_peer: false });
        assert_eq!((node.share(750, 0), node.share(0, 0)), (750, 125));
        worker.add(&node, 125);
        assert_eq!((node.share(750, 0), node.share(0, 0)), (657, 15), "the last eighth is for small queues");
        worker.count(50, None);
        worker.end_round(&node, 0, Time(1));
        assert_eq!(node.usage().used, 50, "a round corrects the account");
    }
}
