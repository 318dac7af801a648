//! QoS 2 messages of shared subscriptions that are in flight, although no socket has taken them whole. The client
//! cannot have them, so another member may get them.

use super::window::InFlight;
use super::{LargePayload, Session};
use crate::codec::wire::parse_varint;
use crate::{PacketId, Qos};

/// The first byte of a QoS 2 PUBLISH without DUP and RETAIN.
const FIRST_QOS2_PUBLISH: u8 = 0x34;
const RETAIN: u8 = 1;
const DUP: u8 = 8;
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;

/// The contents of a write buffer, as in [`super::Outputs`].
#[derive(Clone, Copy, Debug)]
pub struct WriteBuffer<'a> {
    wire: &'a [u8],
    large_at: Option<usize>,
}

impl<'a> WriteBuffer<'a> {
    /// `large` is a payload that belongs into `wire`.
    #[must_use]
    pub fn new(wire: &'a [u8], large: Option<&LargePayload>) -> Self {
        Self { wire, large_at: large.map(|large| large.at) }
    }

    /// Moves a position forward to `written`.
    #[must_use]
    pub fn advance(self, from: WritePosition, written: usize) -> WritePosition {
        let mut next = from.next_packet as usize;
        let mut last = None;
        while next < written {
            last = Some(next);
            next = self.body_of(next).map_or(written, |(_, end)| end);
        }
        let is_between = next == written && self.large_at != Some(written);
        let unfinished = last.map_or(from.unfinished, |start| self.first_attempt(start));
        WritePosition { next_packet: next as u32, unfinished: unfinished.filter(|_| !is_between) }
    }

    /// Whether a packet from `start` on relies on a stored message: PUBACK, PUBREC, or PUBLISH at QoS 2.
    #[must_use]
    pub fn relies_on_stored_message(self, mut start: usize) -> bool {
        while let Some(&first_byte) = self.wire.get(start) {
            if matches!(first_byte, PUBACK | PUBREC) || first_byte & !(RETAIN | DUP) == FIRST_QOS2_PUBLISH {
                return true;
            }
            let Some((_, end)) = self.body_of(start) else { return true };
            start = end;
        }
        false
    }

    /// Where the bytes after the fixed header begin and end.
    fn body_of(self, start: usize) -> Option<(usize, usize)> {
        let length = parse_varint(self.wire.get(start + 1..)?).ok()??;
        let body = start + 1 + length.width;
        let end = body + length.value as usize;
        let large_at = self.large_at.filter(|at| (body..=end).contains(at));
        Some((body, large_at.unwrap_or(end)))
    }

    fn first_attempts(self, from: WritePosition) -> Vec<PacketId> {
        let mut ids = Vec::from_iter(from.unfinished);
        let mut start = from.next_packet as usize;
        while let Some((_, end)) = self.body_of(start) {
            ids.extend(self.first_attempt(start));
            start = end;
        }
        ids
    }

    /// The packet identifier, if this packet is a QoS 2 message that was not sent before.
    fn first_attempt(self, start: usize) -> Option<PacketId> {
        if self.wire.get(start)? & !RETAIN != FIRST_QOS2_PUBLISH {
            return None;
        }
        let (body, _) = self.body_of(start)?;
        let number_at = |at: usize| Some(u16::from_be_bytes(*self.wire.get(at..)?.first_chunk()?));
        let topic_len = usize::from(number_at(body)?);
        PacketId::new(number_at(body + 2 + topic_len)?)
    }
}

/// How far a socket has taken the packets of a [`WriteBuffer`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WritePosition {
    /// The start of the first packet of which the socket has no byte.
    next_packet: u32,
    /// The QoS 2 message of which the socket has only the beginning, if it was not sent before.
    unfinished: Option<PacketId>,
}

impl WritePosition {
    /// A position between two packets.
    #[must_use]
    pub const fn between(at: usize) -> Self {
        Self { next_packet: at as u32, unfinished: None }
    }

    /// The same position, after the buffer has lost its first `count` bytes.
    #[must_use]
    pub const fn without(self, count: usize) -> Self {
        Self { next_packet: self.next_packet - count as u32, ..self }
    }
}

impl Session {
    /// Records that the packets from this position on will never be complete.
    pub fn discard_output(&mut self, buffer: WriteBuffer<'_>, from: WritePosition) {
        for id in buffer.first_attempts(from) {
            if let Some(one) = self.in_flight_qos2(id) {
                one.is_unsent = one.entry.body.as_ref().is_some_and(|body| body.shared.is_some());
            }
        }
    }

    /// The packet identifiers of the messages that [`Self::discard_output`] has found, until they are sent.
    #[must_use]
    pub fn unsent_ids(&self) -> Vec<PacketId> {
        self.outbound.in_flight.iter().filter(|one| one.is_unsent).map(|one| one.id).collect()
    }

    /// Restores [`Self::unsent_ids`].
    pub fn restore_unsent(&mut self, ids: &[PacketId]) {
        for id in ids {
            if let Some(one) = self.in_flight_qos2(*id) {
                one.is_unsent = true;
            }
        }
    }

    fn in_flight_qos2(&mut self, id: PacketId) -> Option<&mut InFlight> {
        let window = self.outbound.in_flight.existing()?;
        let at = window.find(id)?;
        window.get_mut(at).filter(|one| one.entry.qos == Qos::ExactlyOnce && !one.is_released)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn publish(first_byte: u8, id: u8, missing_payload: u8) -> Vec<u8> {
        vec![first_byte, 5 + missing_payload, 0, 1, b't', 0, id]
    }

    /// The unsent messages after the socket has taken `written` bytes.
    fn unsent(buffer: WriteBuffer<'_>, written: usize) -> Vec<u16> {
        let position = buffer.advance(WritePosition::default(), written);
        buffer.first_attempts(position).into_iter().map(PacketId::get).collect()
    }

    #[test]
    fn only_first_attempts_at_qos_2_count() {
        let pingresp = vec![0xD0, 0];
        let repeated = publish(0x3C, 3, 0);
        let wire = [publish(0x34, 1, 0), pingresp, repeated, publish(0x32, 4, 0), publish(0x35, 2, 0)].concat();
        let buffer = WriteBuffer::new(&wire, None);
        for written in 0..=wire.len() {
            let expected = [(1, 7), (2, wire.len())].into_iter().filter(|(_, end)| written < *end);
            assert_eq!(unsent(buffer, written), Vec::from_iter(expected.map(|(id, _)| id)), "after {written} bytes");
        }
    }

    #[test]
    fn only_acknowledgements_and_qos_2_messages_rely_on_stored_messages() {
        let (connack, suback) = (vec![0x20, 2, 1, 0], vec![0x90, 3, 0, 1, 1]);
        let others = [connack, publish(0x32, PUBACK, 0), suback].concat();
        assert!(!WriteBuffer::new(&others, None).relies_on_stored_message(0));
        for packet in [vec![PUBACK, 2, 0, 1], vec![PUBREC, 2, 0, 1], publish(0x34, 1, 0), publish(0x3D, 1, 0)] {
            assert!(WriteBuffer::new(&[&others[..], &packet].concat(), None).relies_on_stored_message(0));
            assert!(!WriteBuffer::new(&[&packet[..], &others].concat(), None).relies_on_stored_message(packet.len()));
        }
    }

    #[test]
    fn message_is_unsent_until_its_large_payload_is_written() {
        let wire = [publish(0x34, 1, 0), publish(0x34, 2, 100), publish(0x34, 3, 0)].concat();
        let buffer = WriteBuffer { wire: &wire, large_at: Some(14) };
        assert_eq!(unsent(buffer, 0), [1, 2, 3]);
        assert_eq!(unsent(buffer, 14), [2, 3]);
    }

    #[test]
    fn position_outlasts_the_written_bytes() {
        let wire = [publish(0x34, 1, 0), publish(0x34, 2, 0)].concat();
        let position = WriteBuffer::new(&wire, None).advance(WritePosition::default(), 3).without(3);
        let rest = WriteBuffer::new(&wire[3..], None);
        assert_eq!(rest.first_attempts(rest.advance(position, 3)).len(), 2);
        assert_eq!(rest.first_attempts(rest.advance(position, 4)).len(), 1);
    }
}
