//! Which peers are up, and which are down but expected back.
//!
//! A worker routes a message to both kinds. It would send it twice to a peer that it sees in both sets, and lose it for
//! one that it sees in neither. So both bits of a peer are in one word, and change in one step.

use std::sync::atomic::{AtomicU64, Ordering};

use brokerd_base::router::{PeerSet, PeerSlot};

/// The low half of a word says which of its peers are up, and the high half which are away.
const PEERS_PER_WORD: usize = 32;
const UP: u64 = 1;
const AWAY: u64 = 1 << PEERS_PER_WORD;

#[derive(Debug, Default)]
pub(super) struct PeerReach([AtomicU64; PeerSet::CAPACITY / PEERS_PER_WORD]);

impl PeerReach {
    /// The peers that are up, and those that are away. No peer is in both sets.
    #[inline]
    pub(super) fn get(&self) -> (PeerSet, PeerSet) {
        let (mut up, mut away) = (0, 0);
        for (at, word) in self.0.iter().enumerate() {
            let word = word.load(Ordering::SeqCst);
            up |= u128::from(word as u32) << (at * PEERS_PER_WORD);
            away |= u128::from(word >> PEERS_PER_WORD) << (at * PEERS_PER_WORD);
        }
        (PeerSet(up), PeerSet(away))
    }

    /// A peer that comes up is no longer away.
    pub(super) fn set_up(&self, slot: PeerSlot, is_up: bool) {
        if is_up { self.change(slot, AWAY, UP) } else { self.change(slot, UP, 0) }
    }

    /// A peer that goes away is no longer up.
    pub(super) fn set_away(&self, slot: PeerSlot, is_away: bool) {
        if is_away { self.change(slot, UP, AWAY) } else { self.change(slot, AWAY, 0) }
    }

    fn change(&self, slot: PeerSlot, removed: u64, added: u64) {
        let slot = usize::from(slot.0) % PeerSet::CAPACITY;
        let (word, shift) = (&self.0[slot / PEERS_PER_WORD], slot % PEERS_PER_WORD);
        let changed = |bits: u64| Some(bits & !(removed << shift) | added << shift);
        let _ = word.try_update(Ordering::SeqCst, Ordering::SeqCst, changed); // it fails only for `None`
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_has_its_own_state() {
        for slot in (0..=127).map(PeerSlot) {
            let (reach, only, none) = (PeerReach::default(), PeerSet::default().with(slot), PeerSet::default());
            reach.set_up(slot, true);
            reach.set_away(slot, false);
            assert_eq!(reach.get(), (only, none));
            reach.set_away(slot, true);
            reach.set_up(slot, false);
            assert_eq!(reach.get(), (none, only));
            reach.set_away(slot, false);
            assert_eq!(reach.get(), (none, none));
        }
    }

    #[test]
    fn changing_peer_is_in_exactly_one_set() {
        let (reach, slot) = (PeerReach::default(), PeerSlot(40));
        reach.set_up(slot, true);
        std::thread::scope(|scope| {
            let changing = scope.spawn(|| {
                for _ in 0..200_000 {
                    reach.set_away(slot, true);
                    reach.set_up(slot, true);
                }
            });
            while !changing.is_finished() {
                let (up, away) = reach.get();
                assert_ne!(up.contains(slot), away.contains(slot));
            }
        });
    }
}
