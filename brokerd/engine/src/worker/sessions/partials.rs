//! Tracks the memory of incomplete packets on all connections of a worker. If the total exceeds its limit, the
//! tenant that has too much of it loses the connection with its oldest incomplete packet.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::sync::Arc;

use brokerd_base::Shares;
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

struct Holding {
    holder: PartialOwner,
    bytes: usize,
    /// Empty without a tenant.
    tenant: Arc<str>,
}

pub(crate) struct PartialPacketBudget {
    pub(crate) max_bytes: usize,
    pub(crate) bytes: usize,
    holdings: BTreeMap<PartialId, Holding>,
    by_tenant: BTreeSet<(Arc<str>, PartialId)>,
    shares: Shares,
    no_tenant: Arc<str>,
    /// That of the packet that has grown last.
    last_tenant: Arc<str>,
    last_id: NonZeroU64,
}

impl PartialPacketBudget {
    /// `max_bytes` limits the total size. A single packet may exceed it.
    pub(crate) fn new(max_bytes: usize) -> Self {
        let (holdings, by_tenant, shares, no_tenant, last_tenant) = Default::default();
        Self { max_bytes, bytes: 0, holdings, by_tenant, shares, no_tenant, last_tenant, last_id: NonZeroU64::MIN }
    }

    /// Updates the memory of a packet. Without an id, the packet is new.
    pub(crate) fn set_size(
        &mut self,
        ticket: Option<PartialId>,
        (holder, tenant): (&PartialOwner, &str),
        bytes: usize,
    ) -> PartialId {
        let ticket = ticket.unwrap_or_else(|| {
            self.last_id = self.last_id.saturating_add(1);
            PartialId(self.last_id)
        });
        let name = self.shares.add(tenant, bytes).unwrap_or_else(|| self.no_tenant.clone());
        let holding = self.holdings.entry(ticket).or_insert_with(|| {
            if !name.is_empty() {
                self.by_tenant.insert((name.clone(), ticket));
            }
            Holding { holder: holder.clone(), bytes: 0, tenant: name.clone() }
        });
        self.shares.remove(&holding.tenant, holding.bytes);
        self.bytes = self.bytes - holding.bytes + bytes;
        holding.bytes = bytes;
        self.last_tenant = name;
        ticket
    }

    pub(crate) fn release(&mut self, ticket: PartialId) -> Option<PartialOwner> {
        let Holding { holder, bytes, tenant } = self.holdings.remove(&ticket)?;
        self.bytes -= bytes;
        self.shares.remove(&tenant, bytes);
        self.by_tenant.remove(&(tenant, ticket));
        Some(holder)
    }

    /// Removes and returns a packet if the total exceeds the limit. A single packet may exceed it, because packets have
    /// their own limit.
    pub(crate) fn evict_oldest_over_limit(&mut self) -> Option<PartialOwner> {
        if self.bytes <= self.max_bytes || self.holdings.len() < 2 {
            return None;
        }
        let oldest = match self.shares.bearer(&self.last_tenant, self.bytes, self.max_bytes) {
            "" => self.holdings.iter().find(|(_, it)| it.tenant.is_empty()).map(|(ticket, _)| *ticket),
            tenant => {
                let mut tickets = self.by_tenant.range((tenant.into(), PartialId(NonZeroU64::MIN))..).map(|it| it.1);
                tickets.find(|ticket| self.holdings.get(ticket).is_some_and(|it| it.bytes > 0))
            }
        };
        self.release(oldest?)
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
        let first = partials.set_size(None, (&session(1), ""), 30);
        partials.set_size(None, (&session(2), ""), 30);
        partials.set_size(None, (&session(3), ""), 40);
        assert!(partials.evict_oldest_over_limit().is_none(), "100 of 100");
        assert_eq!(partials.set_size(Some(first), (&session(1), ""), 65), first, "more of the same packet");
        assert_eq!(slot_of(partials.evict_oldest_over_limit()), Some(1));
        assert!(partials.evict_oldest_over_limit().is_none());
        assert_eq!(partials.bytes, 70);
        partials.release(first); // has no effect, because it was removed before
        assert_eq!(partials.bytes, 70);
    }

    #[test]
    fn single_packet_may_exceed_limit() {
        let mut partials = PartialPacketBudget::new(100);
        let large = partials.set_size(None, (&session(1), ""), 500);
        assert!(partials.evict_oldest_over_limit().is_none());
        partials.set_size(None, (&session(2), ""), 1);
        assert_eq!(slot_of(partials.evict_oldest_over_limit()), Some(1), "{large:?}");
        assert_eq!((partials.bytes, partials.holdings.len()), (1, 1));
    }
}
