//! Encodes keys and small values for the scripts. `format` encodes the records.

use mqtt::PacketId;

use crate::record::{Sid, Stamp, UnixMillis};

/// 16 digits whose text order equals the numeric order.
pub(super) fn sid(sid: Sid) -> String {
    format!("{:016x}", sid.0)
}

pub(super) fn read_sid(text: &[u8]) -> Option<Sid> {
    u64::from_str_radix(std::str::from_utf8(text).ok()?, 16).ok().map(Sid)
}

/// 20 digits whose text order equals the numeric order. Lua numbers are exact only up to 2^53.
pub(super) fn epoch(epoch: u64) -> String {
    format!("{epoch:020}")
}

pub(super) fn score(at: Option<UnixMillis>) -> String {
    at.map(|at| at.to_string()).unwrap_or_default()
}

pub(super) fn stamp(stamp: Stamp) -> [u8; 16] {
    (u128::from(stamp.hlc) << 64 | u128::from(stamp.node)).to_be_bytes()
}

pub(super) const fn sent(packet_id: PacketId, is_released: bool) -> [u8; 3] {
    let [high, low] = packet_id.get().to_be_bytes();
    [high, low, is_released as u8]
}

/// The lower end of a range of members, directly after those that begin with `key`.
pub(super) fn lower_bound(key: &[u8]) -> Vec<u8> {
    [b"(", key, &[0xFF]].concat()
}

pub(super) enum InFlight {
    Sent { seq: u64, packet_id: PacketId, is_released: bool },
    Received(PacketId),
}

pub(super) fn decode_in_flight(field: &[u8], value: &[u8]) -> Option<InFlight> {
    match (field, value) {
        ([b's', seq @ ..], [high, low, released]) => Some(InFlight::Sent {
            seq: u64::from_be_bytes(seq.try_into().ok()?),
            packet_id: PacketId::new(u16::from_be_bytes([*high, *low]))?,
            is_released: *released != 0,
        }),
        ([b'r', high, low], []) => PacketId::new(u16::from_be_bytes([*high, *low])).map(InFlight::Received),
        _ => None,
    }
}
