//! A fair queue: networks are served round-robin, so that a network with many requests does not delay the others.

use std::collections::VecDeque;

use brokerd_config::Network;
use hashbrown::HashMap;

pub(super) struct FairQueue<T> {
    queues: HashMap<Network, VecDeque<T>>,
    /// The networks with waiting items, the next one first.
    next: VecDeque<Network>,
    waiting: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { queues: HashMap::new(), next: VecDeque::new(), waiting: 0 }
    }
}

impl<T> FairQueue<T> {
    pub(super) const fn len(&self) -> usize {
        self.waiting
    }

    pub(super) fn push(&mut self, from: Network, one: T) {
        let lane = self.queues.entry(from).or_default();
        if lane.is_empty() {
            self.next.push_back(from);
        }
        lane.push_back(one);
        self.waiting += 1;
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let from = self.next.pop_front()?;
        let lane = self.queues.get_mut(&from)?;
        let one = lane.pop_front();
        if lane.is_empty() {
            self.queues.remove(&from);
        } else {
            self.next.push_back(from);
        }
        self.waiting -= usize::from(one.is_some());
        one
    }

    /// Removes the newest item of the longest queue, unless the queue of `from` would then be as long.
    pub(super) fn evict_for(&mut self, from: Network) -> Option<T> {
        let own = self.queues.get(&from).map_or(0, VecDeque::len);
        let (_, longest) = self.queues.iter_mut().max_by_key(|(_, lane)| lane.len())?;
        let last = if longest.len() > own + 1 { longest.pop_back() } else { None };
        self.waiting -= usize::from(last.is_some());
        last
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn network(number: u8) -> Network {
        Network::around([10, 0, number, 1].into(), 24)
    }

    #[test]
    fn networks_are_served_round_robin_in_order() {
        let mut turns = FairQueue::default();
        for (from, one) in [(1, "a"), (1, "b"), (1, "c"), (2, "x"), (3, "y"), (3, "z")] {
            turns.push(network(from), one);
        }
        let order: Vec<_> = std::iter::from_fn(|| turns.pop()).collect();
        assert_eq!(order, ["a", "x", "y", "b", "z", "c"]);
        assert!(turns.queues.is_empty() && turns.next.is_empty() && turns.len() == 0);
    }

    #[test]
    fn eviction_takes_from_the_longest_queue() {
        let mut turns = FairQueue::default();
        for one in 0..5 {
            turns.push(network(1), one);
        }
        assert_eq!(turns.evict_for(network(1)), None, "it has most itself");
        assert_eq!((turns.evict_for(network(2)), turns.len()), (Some(4), 4));
        turns.push(network(2), 9);
        assert_eq!([turns.pop(), turns.pop(), turns.pop()], [Some(0), Some(9), Some(1)]);
    }
}
