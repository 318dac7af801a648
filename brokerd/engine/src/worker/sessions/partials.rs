//! Tracks the memory of incomplete packets on all connections of a worker. If the total exceeds its limit, the
//! connection with the oldest incomplete packet must close.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::worker::sessions::table::SessionHandle;

#[derive(Clone)]
pub(crate) enum Holder {
    Session(SessionHandle),
    /// A connection before CONNECT, which closes when notified.
    PreConnect(Arc<Notify>),
}

/// Identifies an incomplete packet. Older packets have lower numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(NonZeroU64);

#[derive(Default)]
pub(crate) struct Partial {
    pub(crate) bytes: Vec<u8>,
    pub(crate) ticket: Option<Ticket>,
    /// The packet's size when the keep alive last expired.
    pub(crate) seen: usize,
}

impl Partial {
    /// Bytes that have arrived since the last call.
    pub(crate) fn news(&mut self) -> usize {
        self.bytes.len().saturating_sub(std::mem::replace(&mut self.seen, self.bytes.len()))
    }
}

pub(crate) struct Partials {
    pub(crate) most: usize,
    pub(crate) held: usize,
    pub(crate) by_begin: BTreeMap<Ticket, (Holder, usize)>,
    pub(crate) last: NonZeroU64,
}

impl Partials {
    /// `most` limits the total size. A single packet may exceed it.
    pub(crate) const fn new(most: usize) -> Self {
        Self { most, held: 0, by_begin: BTreeMap::new(), last: NonZeroU64::MIN }
    }

    /// Updates the memory of a packet. Without an id, the packet is new.
    pub(crate) fn hold(&mut self, ticket: Option<Ticket>, holder: &Holder, bytes: usize) -> Ticket {
        let ticket = ticket.unwrap_or_else(|| {
            self.last = self.last.saturating_add(1);
            Ticket(self.last)
        });
        let (_, held) = self.by_begin.entry(ticket).or_insert_with(|| (holder.clone(), 0));
        self.held = self.held - *held + bytes;
        *held = bytes;
        ticket
    }

    pub(crate) fn release(&mut self, ticket: Ticket) {
        if let Some((_, bytes)) = self.by_begin.remove(&ticket) {
            self.held -= bytes;
        }
    }

    /// Removes and returns the oldest packet if the total exceeds the limit. A single packet may exceed it, because
    /// packets have their own limit.
    pub(crate) fn excess(&mut self) -> Option<Holder> {
        if self.held <= self.most || self.by_begin.len() < 2 {
            return None;
        }
        let (_, (holder, bytes)) = self.by_begin.pop_first()?;
        self.held -= bytes;
        Some(holder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(slot: u32) -> Holder {
        Holder::Session(SessionHandle { slot, incarnation: 1 })
    }

    fn slot_of(holder: Option<Holder>) -> Option<u32> {
        match holder {
            Some(Holder::Session(session)) => Some(session.slot),
            _ => None,
        }
    }

    #[test]
    fn over_the_bound_whoever_began_first_goes_until_the_rest_fits() {
        let mut partials = Partials::new(100);
        let first = partials.hold(None, &session(1), 30);
        partials.hold(None, &session(2), 30);
        partials.hold(None, &session(3), 40);
        assert!(partials.excess().is_none(), "100 of 100");
        assert_eq!(partials.hold(Some(first), &session(1), 65), first, "more of the same packet");
        assert_eq!(slot_of(partials.excess()), Some(1));
        assert!(partials.excess().is_none());
        assert_eq!(partials.held, 70);
        partials.release(first); // has no effect, because it was removed before
        assert_eq!(partials.held, 70);
    }

    #[test]
    fn a_packet_that_is_alone_may_be_larger_than_the_bound() {
        let mut partials = Partials::new(100);
        let large = partials.hold(None, &session(1), 500);
        assert!(partials.excess().is_none());
        partials.hold(None, &session(2), 1);
        assert_eq!(slot_of(partials.excess()), Some(1), "{large:?}");
        assert_eq!((partials.held, partials.by_begin.len()), (1, 1));
    }
}
