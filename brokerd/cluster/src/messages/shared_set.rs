//! A set of peers that several threads change.

use std::sync::atomic::{AtomicU64, Ordering};

use brokerd_base::router::{PeerSet, PeerSlot};

/// The low and the high half of a [`PeerSet`].
#[derive(Debug, Default)]
pub(super) struct AtomicPeerSet([AtomicU64; 2]);

impl AtomicPeerSet {
    pub(super) fn get(&self) -> PeerSet {
        let [low, high] = self.0.each_ref().map(|half| u128::from(half.load(Ordering::SeqCst)));
        PeerSet(high << 64 | low)
    }

    /// Adds or removes a peer. Returns whether the set had it.
    pub(super) fn set(&self, slot: PeerSlot, is_in: bool) -> bool {
        let (half, bit) = (&self.0[usize::from(slot.0) / 64 % 2], 1_u64 << (slot.0 % 64));
        let before = if is_in { half.fetch_or(bit, Ordering::SeqCst) } else { half.fetch_and(!bit, Ordering::SeqCst) };
        before & bit != 0
    }
}
