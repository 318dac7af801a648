//! The records of unfinished exchanges, in the embedded stores and in Redis. Each backend has its own keys for them.

use mqtt::PacketId;

pub(crate) enum InFlight {
    Sent { seq: u64, packet_id: PacketId, is_released: bool },
    Received(PacketId),
}

pub(crate) const fn encode_in_flight(packet_id: PacketId, is_released: bool) -> [u8; 3] {
    let [high, low] = packet_id.get().to_be_bytes();
    [high, low, is_released as u8]
}

/// The first byte of `key` is the backend's tag for a sent or for a received message.
pub(crate) fn decode_in_flight(key: &[u8], value: &[u8], sent_tag: u8, received_tag: u8) -> Option<InFlight> {
    match (key, value) {
        ([tag, seq @ ..], [high, low, released]) if *tag == sent_tag => Some(InFlight::Sent {
            seq: u64::from_be_bytes(seq.try_into().ok()?),
            packet_id: PacketId::new(u16::from_be_bytes([*high, *low]))?,
            is_released: *released != 0,
        }),
        ([tag, high, low], []) if *tag == received_tag => {
            PacketId::new(u16::from_be_bytes([*high, *low])).map(InFlight::Received)
        }
        _ => None,
    }
}
