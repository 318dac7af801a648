//! The state of a group's member, and what peers learn about it.

use super::{Presence, Weight};

/// How well a member can take messages. The best state comes first. The order is part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberState {
    Ready,
    /// Its queue is long, but it keeps its share of a hash strategy.
    Busy,
    /// It is slow, and its queue is short.
    Behind,
    /// Its queue is long.
    Backlogged,
    Offline,
    /// Its queue has no capacity for another message.
    Full,
    OfflineFull,
}

impl MemberState {
    pub(super) const ALL: [Self; 7] =
        [Self::Ready, Self::Busy, Self::Behind, Self::Backlogged, Self::Offline, Self::Full, Self::OfflineFull];

    /// The same state with a short queue. A message leaves its chosen member only for a better tier.
    #[must_use]
    pub const fn tier(self) -> Self {
        match self {
            Self::Busy => Self::Ready,
            Self::Backlogged => Self::Behind,
            other => other,
        }
    }

    #[must_use]
    pub fn has_capacity(self) -> bool {
        self < Self::Full
    }

    #[must_use]
    pub const fn is_offline(self) -> bool {
        matches!(self, Self::Offline | Self::OfflineFull)
    }

    pub(super) const fn from_presence(presence: Presence) -> Self {
        match presence {
            Presence::Ready => Self::Ready,
            Presence::Behind => Self::Behind,
            Presence::Away => Self::Offline,
        }
    }
}

/// The members of a group on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) best: Option<MemberState>,
    /// The number of members in the best state.
    pub(super) count: u32,
    /// The best state without the members of [`MemberId::is_mounted`].
    pub(super) best_unmounted: Option<MemberState>,
}

impl Summary {
    /// For a peer that announces only its weight. Its queues count as never full.
    pub(super) fn from_weight(weight: Weight) -> Self {
        let presence = Presence::ALL.into_iter().find(|presence| weight.count_at_least(*presence) > 0);
        let best = presence.map(MemberState::from_presence);
        Self { best, count: presence.map_or(0, |presence| weight.count_at_least(presence)), best_unmounted: best }
    }

    pub(super) const fn best_for(self, is_hidden: bool) -> Option<MemberState> {
        if is_hidden { self.best_unmounted } else { self.best }
    }
}

/// Identifies a member on all nodes. It stays the same when the client reconnects or changes nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(u32);

impl MemberId {
    const HASH_MASK: u32 = (1 << 27) - 1;
    const MOUNTED: u32 = 1 << 27;

    /// `is_mounted` means that the filter's first wildcard follows the client's mountpoint.
    #[must_use]
    pub fn new(client_id: &str, is_mounted: bool) -> Self {
        let hash = mix(super::publisher_key(client_id)) as u32 & Self::HASH_MASK;
        Self(if is_mounted { hash | Self::MOUNTED } else { hash })
    }

    /// Whether the member cannot get topics that have `$` at the first wildcard [MQTT-4.7.2-1].
    pub(super) const fn is_mounted(self) -> bool {
        self.0 & Self::MOUNTED != 0
    }

    /// The id to try if another member has this one.
    pub(super) const fn next(self) -> Self {
        Self(self.0 & Self::MOUNTED | (self.0 + 1) & Self::HASH_MASK)
    }

    /// The member with the highest score gets the key (rendezvous hashing). This is part of the peer protocol.
    pub(super) const fn score(self, key: u64) -> u64 {
        // See `derived_key` for the lowest bit.
        mix((key >> 1) ^ (self.0 as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }
}

/// The finalizer of SplitMix64.
pub(super) const fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// The `flags` of a group's route: the summary of all members, or the state of one. peer-protocol.md has the layout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupFlags(u32);

impl GroupFlags {
    const MEMBER: u32 = 1 << 31;
    const SUMMARY: u32 = 1 << 30;
    const MAX_COUNT: u32 = (1 << 24) - 1;
    const NO_STATE: u32 = 7;

    #[must_use]
    pub const fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    #[must_use]
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// A member without a state has left.
    #[must_use]
    pub fn for_member(id: MemberId, state: Option<MemberState>) -> Self {
        Self(Self::MEMBER | Self::state_bits(state) << 28 | id.0)
    }

    #[must_use]
    pub fn member(self) -> Option<(MemberId, Option<MemberState>)> {
        let id = MemberId(self.0 & (MemberId::MOUNTED | MemberId::HASH_MASK));
        (self.0 & Self::MEMBER != 0).then(|| (id, self.state_at(28)))
    }

    pub(super) fn for_summary(Summary { best, count, best_unmounted }: Summary) -> Self {
        let states = Self::state_bits(best) << 27 | Self::state_bits(best_unmounted) << 24;
        Self(Self::SUMMARY | states | count.min(Self::MAX_COUNT))
    }

    pub(super) fn summary(self) -> Option<Summary> {
        (self.0 & (Self::MEMBER | Self::SUMMARY) == Self::SUMMARY).then(|| Summary {
            best: self.state_at(27),
            count: (self.0 & Self::MAX_COUNT).max(1),
            best_unmounted: self.state_at(24),
        })
    }

    fn state_bits(state: Option<MemberState>) -> u32 {
        state.map_or(Self::NO_STATE, |state| state as u32)
    }

    fn state_at(self, shift: u32) -> Option<MemberState> {
        MemberState::ALL.get((self.0 >> shift & Self::NO_STATE) as usize).copied()
    }
}
