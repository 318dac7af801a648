//! Tells a peer which messages its full store must keep. `Forward` cannot grow, so the marks are values of a message's
//! `epoch`, which no version reads otherwise.
//! docs/contributing/decisions/0071-a-backlog-stays-with-its-sender-until-it-is-stored.md

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use brokerd_base::router::{Outbound, TicketKind};
use proto::peer;

/// Nobody would send the message again.
pub(crate) const UNREPEATABLE: u64 = 1;
/// A refusal would disconnect the publisher.
pub(crate) const MQTT3: u64 = 2;
/// On the first message of a frame whose publishers have their acknowledgements already.
pub(crate) const BACKLOG: u64 = u64::MAX;

/// A reason for a refusal, beside those of `Why`. The store is full, but has kept the messages with [`MQTT3`].
pub(crate) const FULL_BUT_KEPT: i32 = 4;

#[inline]
pub(crate) fn of(outbound: &Outbound) -> u64 {
    if outbound.message.is_unrepeatable() {
        UNREPEATABLE
    } else if TicketKind::of(outbound.ticket) == TicketKind::Mqtt3 {
        MQTT3
    } else {
        0
    }
}

/// The bytes with [`MQTT3`] that a peer has sent since the disk became full.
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
        let bytes: usize = messages.iter().filter(|one| one.epoch == MQTT3).map(size).sum();
        !self.is_exceeded(limit) && self.0.fetch_add(bytes, Relaxed) + bytes <= limit
    }
}
