//! What a queue keeps with one receiver's copy of a message.

use crate::session::Delivery;
use crate::{MessageId, Qos};

/// A client gets Subscription Identifiers. A bridge or a history has no use for them, and gets a receipt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tags {
    /// The identifiers of all matching subscriptions.
    Subscriptions(Box<[u32]>),
    /// Boxed, so that the deliveries to clients stay small.
    Receipt(Box<Receipt>),
}

impl Default for Tags {
    #[inline]
    fn default() -> Self {
        Self::Subscriptions(Box::default())
    }
}

/// Leaves out 0, which stands for a subscription without an identifier.
impl FromIterator<u32> for Tags {
    fn from_iter<I: IntoIterator<Item = u32>>(ids: I) -> Self {
        Self::Subscriptions(ids.into_iter().filter(|id| *id != 0).collect())
    }
}

impl Tags {
    /// For one subscription. 0 stands for no identifier.
    #[inline]
    #[must_use]
    pub fn of_subscription(id: u32) -> Self {
        if id == 0 { Self::default() } else { Self::Subscriptions(Box::new([id])) }
    }

    /// Whether there is neither an identifier nor a receipt.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Subscriptions(ids) if ids.is_empty())
    }

    /// Empty with a receipt.
    #[inline]
    #[must_use]
    pub fn subscription_ids(&self) -> &[u32] {
        if let Self::Subscriptions(ids) = self { ids } else { &[] }
    }

    /// `None` for a client.
    #[inline]
    #[must_use]
    pub fn receipt(&self) -> Option<Receipt> {
        if let Self::Receipt(receipt) = self { Some(**receipt) } else { None }
    }
}

/// The id, queue time and original QoS of a message in a bridge's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// A UUID. It stays the same whenever the message is sent again.
    pub id: u128,
    /// When the message entered the queue, in milliseconds since 1970.
    pub at: u64,
    /// The QoS of the publication.
    pub qos: Qos,
}

impl Receipt {
    /// For a message that enters the queue now.
    #[must_use]
    pub const fn new(message: MessageId, qos: Qos, now: u64) -> Self {
        Self { id: uuid(message), at: now, qos }
    }

    /// Adds the receipt to a message. The bridge acknowledges every message, even those of QoS 0.
    #[cold]
    #[inline(never)]
    pub fn sign(delivery: &mut Delivery, now: u64) {
        delivery.tags = Tags::Receipt(Box::new(Self::new(delivery.message.id, delivery.message.qos, now)));
        delivery.qos = Qos::AtLeastOnce;
    }
}

/// Converts a message id to a UUID of version 8 (RFC 9562), which databases store in 16 bytes. Delayed messages and
/// wills have sequence numbers above 48 bits, so the excess bits are mixed into the node's part.
const fn uuid(id: MessageId) -> u128 {
    if id.worker & 0xff00 == MessageId::EVENTS {
        return uuid_of_event(id);
    }
    let origin = id.origin ^ (id.sequence >> 48 << 4);
    let high = origin >> 16 << 16 | 0x8000 | origin >> 4 & 0xfff;
    let low = 0b10 << 62 | (id.worker as u64 & 0x3fff) << 48 | id.sequence & ((1 << 48) - 1);
    (high as u128) << 64 | low as u128
}

/// The ids of one client's presence events sort in the order of the events, because several have the same millisecond.
const fn uuid_of_event(id: MessageId) -> u128 {
    let (epoch, number) = (id.sequence >> 12, (id.worker as u64 & 0xff) << 12 | id.sequence & 0xfff);
    let high = id.origin >> 16 << 16 | 0x8000 | epoch >> 42;
    let low = 0b10 << 62 | (epoch & ((1 << 42) - 1)) << 20 | number;
    (high as u128) << 64 | low as u128
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_messages_have_different_uuids() {
        let id = MessageId { origin: 0x0123_4567_89ab_cdef, worker: 2, sequence: 7 };
        assert_eq!(format!("{:032x}", uuid(id)), "0123456789ab8cde8002000000000007");
        let others = [
            MessageId { origin: id.origin ^ 1 << 40, ..id },
            MessageId { worker: 3, ..id },
            MessageId { worker: u16::MAX, ..id },
            MessageId { sequence: 8, ..id },
            MessageId { sequence: 7 | 1 << 48, ..id },
            MessageId { sequence: 7 | 1 << 60, ..id },
        ];
        let all: std::collections::BTreeSet<_> = others.into_iter().chain([id]).map(uuid).collect();
        assert_eq!(all.len(), 7);
    }
}
