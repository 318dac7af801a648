//! Tracks the memory of incomplete packets on all connections of a worker. If the total exceeds its limit, the
//! connection with the oldest incomplete packet must close.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::worker::sessions::table::SessionHandle;

#[derive(Clone)]
pub(crate) enum PartialOwner {
    Session(SessionHandle),
    /// A connection before CONNECT, which closes when notified.
    PreConnect(Arc<Notify>),
}

/// Identifies an incomplete packet. Older packets have lower numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartialId(NonZeroU64);

#[derive(Default)]
pub(crate) struct PartialPacket {
    pub(crate) bytes: Vec<u8>,
    pub(crate) id: Option<PartialId>,
    /// The packet's size when the keep alive last expired.
    pub(crate) last_len: usize,
}

impl PartialPacket {
    /// Bytes that have arrived since the last call.
    pub(crate) fn take_new_byte_count(&mut self) -> usize {
        self.bytes.len().saturating_sub(std::mem::replace(&mut self.last_len, self.bytes.len()))
    }
}

pub(crate) struct PartialPacketBudget {
    pub(crate) max_bytes: usize,
    pub(crate) bytes: usize,
    pub(crate) by_age: BTreeMap<PartialId, (PartialOwner, usize)>,
    pub(crate) last_id: NonZeroU64,
}

impl PartialPacketBudget {
    /// `max_bytes` limits the total size. A single packet may exceed it.
    pub(crate) const fn new(max_bytes: usize) -> Self {
        Self { max_bytes, bytes: 0, by_age: BTreeMap::new(), last_id: NonZeroU64::MIN }
    }

    /// Updates the memory of a packet. Without an id, the packet is new.
    pub(crate) fn set_size(&mut self, ticket: Option<PartialId>, holder: &PartialOwner, bytes: usize) -> PartialId {
        let ticket = ticket.unwrap_or_else(|| {
            self.last_id = self.last_id.saturating_add(1);
            PartialId(self.last_id)
        });
        let (_, held) = self.by_age.entry(ticket).or_insert_with(|| (holder.clone(), 0));
        self.bytes = self.bytes - *held + bytes;
        *held = bytes;
        ticket
    }

    pub(crate) fn release(&mut self, ticket: PartialId) {
        if let Some((_, bytes)) = self.by_age.remove(&ticket) {
            self.bytes -= bytes;
        }
    }

    /// Removes and returns the oldest packet if the total exceeds the limit. A single packet may exceed it, because
    /// packets have their own limit.
    pub(crate) fn evict_oldest_over_limit(&mut self) -> Option<PartialOwner> {
        if self.bytes <= self.max_bytes || self.by_age.len() < 2 {
            return None;
        }
        let (_, (holder, bytes)) = self.by_age.pop_first()?;
        self.bytes -= bytes;
        Some(holder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::sessions::table::Slot;

    fn session(slot: u32) -> PartialOwner {
        PartialOwner::Session(SessionHandle { slot: Slot(slot), incarnation: 1 })
    }

    fn slot_of(holder: Option<PartialOwner>) -> Option<u32> {
        match holder {
            Some(PartialOwner::Session(session)) => Some(session.slot.0),
            _ => None,
        }
    }

    #[test]
    fn oldest_packet_is_evicted_over_limit() {
        let mut partials = PartialPacketBudget::new(100);
        let first = partials.set_size(None, &session(1), 30);
        partials.set_size(None, &session(2), 30);
        partials.set_size(None, &session(3), 40);
        assert!(partials.evict_oldest_over_limit().is_none(), "100 of 100");
        assert_eq!(partials.set_size(Some(first), &session(1), 65), first, "more of the same packet");
        assert_eq!(slot_of(partials.evict_oldest_over_limit()), Some(1));
        assert!(partials.evict_oldest_over_limit().is_none());
        assert_eq!(partials.bytes, 70);
        partials.release(first); // has no effect, because it was removed before
        assert_eq!(partials.bytes, 70);
    }

    #[test]
    fn single_packet_may_exceed_limit() {
        let mut partials = PartialPacketBudget::new(100);
        let large = partials.set_size(None, &session(1), 500);
        assert!(partials.evict_oldest_over_limit().is_none());
        partials.set_size(None, &session(2), 1);
        assert_eq!(slot_of(partials.evict_oldest_over_limit()), Some(1), "{large:?}");
        assert_eq!((partials.bytes, partials.by_age.len()), (1, 1));
    }
}
