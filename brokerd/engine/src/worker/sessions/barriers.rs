//! Tracks output that must wait for the store, because it confirms a change that is not committed yet.

use std::collections::VecDeque;

use mqtt::session::WritePosition;

/// Positions in the write buffer. To keep the order, no byte after the first barrier may be sent.
#[derive(Debug, Default)]
pub(crate) struct OutputBarriers {
    /// Batch numbers, and the positions of the bytes that wait for them. Both increase.
    barriers: VecDeque<(u64, usize)>,
    /// The position of this turn's first barrier. Its batch does not exist yet.
    unbound: Option<usize>,
    /// Differs from the default only while output waits, and so takes no space in the other connections.
    pub(crate) position: WritePosition,
}

impl OutputBarriers {
    /// Adds a barrier after the first `at` bytes. Returns whether it is the first of this turn.
    pub(crate) const fn add(&mut self, at: usize) -> bool {
        let is_first = self.unbound.is_none();
        if is_first {
            self.unbound = Some(at);
        }
        is_first
    }

    pub(crate) const fn take_unbound_position(&mut self) -> Option<usize> {
        self.unbound.take()
    }

    pub(crate) fn bind(&mut self, batch: u64, from: usize) {
        self.barriers.push_back((batch, from));
    }

    pub(crate) fn sendable_len(&self, len: usize) -> usize {
        let from = self.barriers.front().map(|(_, from)| *from);
        [from, self.unbound].into_iter().flatten().fold(len, usize::min)
    }

    pub(crate) fn advance(&mut self, count: usize) {
        let positions = self.barriers.iter_mut().map(|(_, from)| from).chain(&mut self.unbound);
        positions.for_each(|from| *from = from.saturating_sub(count));
    }

    pub(crate) fn release(&mut self, batch: u64) {
        while self.barriers.front().is_some_and(|(waits_for, _)| *waits_for <= batch) {
            self.barriers.pop_front();
        }
    }

    pub(crate) fn is_held_by(&self, batch: u64) -> bool {
        self.barriers.front().is_some_and(|(waits_for, _)| *waits_for <= batch)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.barriers.is_empty() && self.unbound.is_none() && self.position == WritePosition::default()
    }

    /// Removes all barriers.
    pub(crate) fn clear(&mut self) {
        self.barriers.clear();
        self.unbound = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_waits_for_its_batch() {
        let mut held = OutputBarriers::default();
        assert_eq!(held.sendable_len(100), 100);
        held.add(10);
        held.add(20);
        assert_eq!(held.sendable_len(100), 10, "not even before it has a batch");
        assert_eq!(held.take_unbound_position(), Some(10));
        held.bind(7, 10);
        held.add(40);
        let promised = held.take_unbound_position().unwrap_or_default();
        held.bind(8, promised);
        assert_eq!(held.sendable_len(100), 10);
        held.advance(10);
        assert_eq!(held.sendable_len(90), 0);
        held.release(6);
        assert!(!held.is_held_by(6) && held.is_held_by(7));
        assert_eq!(held.sendable_len(90), 0);
        held.release(7);
        assert_eq!(held.sendable_len(90), 30, "the next promise");
        held.advance(30);
        held.release(8);
        assert_eq!(held.sendable_len(60), 60);
        assert!(held.is_empty());
    }
}
