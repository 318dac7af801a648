//! The metadata of a message that a bridge needs, but that no PUBLISH contains. It is encoded as Subscription
//! Identifiers, because queues, stores and other nodes already keep these with each delivery. So the stored format is
//! unchanged, and other sessions pay nothing.

use crate::session::Delivery;
use crate::{MessageId, Qos};

/// Data bits in each identifier. The bit above them is always set, because 0 is not a valid Subscription Identifier.
const BITS_PER_ID: u32 = 27;
const ID_DATA_MASK: u128 = (1 << BITS_PER_ID) - 1;
const SUB_IDS_FOR_UUID: u32 = 5;
const SUB_IDS_FOR_TIME_AND_QOS: u32 = 2;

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
        delivery.subscription_ids = Self::new(delivery.message.id, delivery.message.qos, now).identifiers();
        delivery.qos = Qos::AtLeastOnce;
    }

    /// Decodes a receipt. `None` if these are ordinary Subscription Identifiers.
    #[must_use]
    pub fn of(identifiers: &[u32]) -> Option<Self> {
        let (id, rest) = identifiers.split_at_checked(SUB_IDS_FOR_UUID as usize)?;
        if rest.len() != SUB_IDS_FOR_TIME_AND_QOS as usize {
            return None;
        }
        let joined = |parts: &[u32]| {
            parts.iter().rev().fold(0, |value, part| value << BITS_PER_ID | u128::from(*part) & ID_DATA_MASK)
        };
        let rest = joined(rest);
        Some(Self { id: joined(id), at: u64::try_from(rest >> 2).ok()?, qos: Qos::from_bits((rest & 3) as u8)? })
    }

    fn identifiers(self) -> Box<[u32]> {
        let part = |value: u128, at: u32| 1 << BITS_PER_ID | (value >> (at * BITS_PER_ID) & ID_DATA_MASK) as u32;
        let rest = u128::from(self.at) << 2 | self.qos as u128;
        (0..SUB_IDS_FOR_UUID)
            .map(|at| part(self.id, at))
            .chain((0..SUB_IDS_FOR_TIME_AND_QOS).map(|at| part(rest, at)))
            .collect()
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
    fn receipt_round_trips_through_subscription_ids() {
        for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
            for id in [0, 1, u128::MAX, u128::MAX / 3] {
                let receipt = Receipt { id, at: 4_102_444_800_000, qos };
                let identifiers = receipt.identifiers();
                assert!(identifiers.iter().all(|part| (1..1 << 28).contains(part)), "{identifiers:?}");
                assert_eq!(Receipt::of(&identifiers), Some(receipt));
            }
        }
        assert_eq!(Receipt::of(&[1]), None);
    }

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
