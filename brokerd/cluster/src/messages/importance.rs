//! Tells a peer which messages its full store must keep.
//! docs/contributing/decisions/0071-a-backlog-stays-with-its-sender-until-it-is-stored.md

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use brokerd_base::router::{Outbound, TicketKind};
use proto::peer;
use proto::peer::Importance;

#[inline]
pub(crate) fn of(outbound: &Outbound) -> Importance {
    if outbound.message.is_unrepeatable() {
        Importance::Unrepeatable
    } else if TicketKind::of(outbound.ticket) == TicketKind::Mqtt3 {
        Importance::Mqtt3
    } else {
        Importance::Ordinary
    }
}

/// The bytes with [`Importance::Mqtt3`] that a peer has sent since the disk became full.
#[derive(Debug, Default)]
pub(crate) struct Mqtt3Allowance(AtomicUsize);

impl Mqtt3Allowance {
    pub(crate) fn renew(&self) {
        self.0.store(0, Relaxed);
    }

    pub(crate) fn is_exceeded(&self, limit: usize) -> bool {
        self.0.load(Relaxed) > limit
    }

    /// Whether the store keeps these messages of a frame.
    pub(crate) fn admit(&self, messages: &[peer::Message], is_full: bool, limit: usize) -> bool {
        if !is_full {
            return true;
        }
        let size =
            |one: &peer::Message| one.topic.len() + one.properties.len() + one.payload.len() + mqtt::Message::OVERHEAD;
        let bytes: usize = messages.iter().filter(|one| one.importance() == Importance::Mqtt3).map(size).sum();
        !self.is_exceeded(limit) && self.0.fetch_add(bytes, Relaxed) + bytes <= limit
    }
}
