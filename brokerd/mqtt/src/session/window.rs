//! The window of unacknowledged messages, in the order of first sending. Clients acknowledge approximately in this
//! order. A removal from the middle leaves a hole, so that it does not move all others. Holes are closed when they
//! outnumber the messages.

use std::collections::VecDeque;

use super::entry::Entry;
use super::lazy::EmptyValue;
use crate::{PacketId, Qos};

/// How many more holes than messages are allowed.
const MAX_EXCESS_TOMBSTONES: usize = 64;

#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) id: PacketId,
    /// Whether the client sent PUBREC. The body is then gone, and PUBREL is repeated instead.
    pub(super) is_released: bool,
    /// See [`super::unsent`].
    pub(super) is_unsent: bool,
    /// Whether the message was acknowledged and left a hole.
    is_hole: bool,
    pub(super) entry: Entry,
}

impl InFlight {
    pub(super) const fn new(id: PacketId, is_released: bool, entry: Entry) -> Self {
        Self { id, is_released, is_unsent: false, is_hole: false, entry }
    }

    /// QoS 2 messages stay once they were sent, because another member could receive a duplicate (5.0 section 4.8.2).
    pub(super) fn may_move(&self) -> bool {
        !self.is_released && (self.entry.qos == Qos::AtLeastOnce || self.is_unsent)
    }

    pub(super) const fn is_body_missing(&self) -> bool {
        !self.is_released && self.entry.body.is_none()
    }
}

/// Neither the first nor the last element is a hole.
#[derive(Debug, Default)]
pub(super) struct Window {
    list: VecDeque<InFlight>,
    holes: usize,
}

impl EmptyValue for Window {
    const EMPTY: &'static Self = &Self { list: VecDeque::new(), holes: 0 };

    fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
}

impl Window {
    pub(super) fn len(&self) -> usize {
        self.list.len() - self.holes
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &InFlight> {
        self.list.iter().filter(|one| !one.is_hole)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut InFlight> {
        self.list.iter_mut().filter(|one| !one.is_hole)
    }

    #[inline]
    pub(super) fn push(&mut self, one: InFlight) {
        self.list.push_back(one);
    }

    /// Finds a message by identifier. Identifiers increase, so a binary search works. It fails if a message stayed in
    /// flight for a whole cycle of identifiers, and a linear search follows.
    pub(super) fn find(&self, id: PacketId) -> Option<usize> {
        let first = self.list.front()?.id.get();
        if first == id.get() {
            return Some(0);
        }
        let distance = id.get().wrapping_sub(first);
        let is_it = |one: &InFlight| one.id == id && !one.is_hole;
        if self.list.get(distance.into()).is_some_and(is_it) {
            return Some(distance.into()); // identifiers are mostly consecutive
        }
        let at = self.list.partition_point(|one| one.id.get().wrapping_sub(first) < distance);
        if self.list.get(at).is_some_and(is_it) { Some(at) } else { self.list.iter().position(is_it) }
    }

    pub(super) fn get_mut(&mut self, at: usize) -> Option<&mut InFlight> {
        self.list.get_mut(at)
    }

    /// Removes a message. The positions of others change only if it is the first one and there are no holes.
    #[inline]
    pub(super) fn take(&mut self, at: usize) -> Option<Entry> {
        if at > 0 || self.holes > 0 {
            return self.leave_tombstone(at);
        }
        self.list.pop_front().map(|first| first.entry)
    }

    fn leave_tombstone(&mut self, at: usize) -> Option<Entry> {
        let one = self.list.get_mut(at)?;
        one.is_hole = true;
        let bare = Entry::without_body(0, one.entry.qos, 0, None);
        let place = std::mem::replace(&mut one.entry, bare);
        self.holes += 1;
        while self.list.pop_front_if(|one| one.is_hole).is_some() {
            self.holes -= 1;
        }
        while self.list.pop_back_if(|one| one.is_hole).is_some() {
            self.holes -= 1;
        }
        if self.holes > self.len() + MAX_EXCESS_TOMBSTONES {
            self.remove_tombstones();
        }
        Some(place)
    }

    /// Removes a message and closes all holes.
    pub(super) fn remove(&mut self, at: usize) -> Option<Entry> {
        self.remove_tombstones();
        self.list.remove(at).map(|one| one.entry)
    }

    /// The message at a position. Only valid without holes.
    pub(super) fn get(&self, at: usize) -> Option<&InFlight> {
        self.list.get(at)
    }

    pub(super) fn retain(&mut self, stays: impl FnMut(&InFlight) -> bool) {
        self.remove_tombstones();
        self.list.retain(stays);
    }

    /// Closes all holes, so that positions count only messages.
    pub(super) fn remove_tombstones(&mut self) {
        if self.holes > 0 {
            self.list.retain(|one| !one.is_hole);
            self.holes = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use proptest::prelude::*;

    use super::*;

    fn message(id: u16) -> InFlight {
        InFlight::new(PacketId::new(id).unwrap(), false, Entry::without_body(0, Qos::AtLeastOnce, 0, None))
    }

    #[test]
    fn window_acks_in_any_order() {
        let mut window = Window::default();
        (1..=60_000).for_each(|id| window.push(message(id)));
        for id in (2..60_000).step_by(2) {
            let at = window.find(PacketId::new(id).unwrap()).unwrap();
            assert_eq!(at, usize::from(id) - 1, "none has moved");
            window.take(at);
        }
        assert_eq!((window.len(), window.holes), (30_001, 29_999));
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn window_matches_list_model(
            first in 65_000..=u16::MAX,
            steps in prop::collection::vec((0..3_u8, any::<usize>()), 1..1500),
        ) {
            let (mut window, mut model, mut last) = (Window::default(), Vec::new(), first);
            for (step, which) in steps {
                if step > 0 || model.is_empty() {
                    last = last.checked_add(1).unwrap_or(1);
                    window.push(message(last));
                    model.push(last);
                } else {
                    // Usually one of the last messages, so that the first ones stay and holes accumulate.
                    let at = model.len() - 1 - which % model.len().min(9);
                    let id = PacketId::new(model.remove(at)).unwrap();
                    window.take(window.find(id).unwrap());
                    prop_assert!(window.find(id).is_none() && window.holes <= window.len() + MAX_EXCESS_TOMBSTONES);
                }
                prop_assert_eq!(window.len(), model.len());
            }
            prop_assert_eq!(window.iter().map(|one| one.id.get()).collect::<Vec<_>>(), model);
        }
    }
}
