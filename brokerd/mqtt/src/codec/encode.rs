//! Encodes PUBLISH and acknowledgements for clients, the hot path of the encoder. Never writes half a packet, and
//! writes nothing if a packet cannot be encoded.

use super::Recipient;
use super::wire::{MAX_VARINT, put_binary, put_varint, varint_len};
use crate::packet::AckKind;
use crate::topic::MAX_TEXT;
use crate::{PacketId, Qos, ReasonCode, Version};

/// The longest packet that MQTT can carry, header included (2.1.4).
pub const MAX_PACKET_LEN: usize = 5 + MAX_VARINT;

const MESSAGE_EXPIRY: u8 = 2;
const SUBSCRIPTION_ID: u8 = 11;
pub(super) const REASON_STRING: u8 = 31;
const TOPIC_ALIAS: u8 = 35;

/// A PUBLISH to a client. Encoding for 3.x omits the fields that 3.x lacks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PublishOut<'a> {
    /// The topic name; empty only with an alias that this connection has set.
    pub topic: &'a [u8],
    /// Encoded properties, as returned by `forwardable` (5.0).
    pub properties: &'a [u8],
    /// The payload.
    pub payload: &'a [u8],
    /// The QoS of this packet.
    pub qos: Qos,
    /// Whether this is a retransmission. Ignored with QoS 0 [MQTT-3.3.1-2].
    pub dup: bool,
    /// The RETAIN flag.
    pub retain: bool,
    /// Required with QoS 1 and 2, ignored with QoS 0 [MQTT-2.2.1-2].
    pub packet_id: Option<PacketId>,
    /// The remaining Message Expiry Interval in seconds (5.0).
    pub expiry: Option<u32>,
    /// The identifiers of all matching subscriptions of the client, none of them 0 (5.0).
    pub subscription_ids: &'a [u32],
    /// Topic Alias (5.0).
    pub topic_alias: Option<u16>,
}

struct PublishLengths {
    /// The property section without its own length.
    properties: usize,
    /// Remaining Length.
    remaining: usize,
}

impl PublishLengths {
    /// `None` if the packet cannot be encoded.
    #[inline(always)]
    fn compute(version: Version, publish: &PublishOut<'_>) -> Option<Self> {
        let is_v5 = version == Version::V5;
        let has_id = publish.qos != Qos::AtMostOnce;
        let names_topic = !publish.topic.is_empty() || (is_v5 && publish.topic_alias.is_some());
        if publish.topic_alias == Some(0) {
            return None;
        }
        if publish.topic.len() > MAX_TEXT || !names_topic || (has_id && publish.packet_id.is_none()) {
            return None;
        }
        let mut remaining = 2 + publish.topic.len() + publish.payload.len() + if has_id { 2 } else { 0 };
        let mut properties = 0;
        if is_v5 {
            properties =
                publish.properties.len() + publish.expiry.map_or(0, |_| 5) + publish.topic_alias.map_or(0, |_| 3);
            for &id in publish.subscription_ids {
                if id == 0 || id as usize > MAX_VARINT {
                    return None;
                }
                properties += 1 + varint_len(id as usize);
            }
            remaining += varint_len(properties) + properties;
        }
        (remaining <= MAX_VARINT).then_some(Self { properties, remaining })
    }
}

/// The length of the packet that `publish` writes, header included. Compare it with the client's Maximum Packet Size
/// [MQTT-3.1.2-24]. `usize::MAX` if the packet cannot be encoded.
#[must_use]
pub fn publish_len(version: Version, publish: &PublishOut<'_>) -> usize {
    PublishLengths::compute(version, publish)
        .map_or(usize::MAX, |lengths| 1 + varint_len(lengths.remaining) + lengths.remaining)
}

/// Appends a PUBLISH (3.3). Writes nothing and returns `false` if MQTT cannot carry it:
/// - a topic over 65,535 bytes, or a packet over `MAX_PACKET_LEN`
/// - QoS 1 or 2 without a packet identifier
/// - neither topic nor alias
/// - an alias or subscription identifier of 0
#[inline]
pub fn publish(out: &mut Vec<u8>, version: Version, publish: &PublishOut<'_>) -> bool {
    let Some(lengths) = PublishLengths::compute(version, publish) else {
        return false;
    };
    out.reserve(5 + lengths.remaining);
    put_header(out, version, publish, &lengths);
    out.extend_from_slice(publish.payload);
    true
}

/// Like `publish`, but without the payload, which must follow. So a large payload is not copied for each receiver.
pub fn publish_head(out: &mut Vec<u8>, version: Version, publish: &PublishOut<'_>) -> bool {
    let lengths = PublishLengths::compute(version, publish);
    if let Some(lengths) = &lengths {
        put_header(out, version, publish, lengths);
    }
    lengths.is_some()
}

#[inline(always)] // copies header and payload in one function
fn put_header(out: &mut Vec<u8>, version: Version, publish: &PublishOut<'_>, lengths: &PublishLengths) {
    let has_id = publish.qos != Qos::AtMostOnce;
    let dup = u8::from(publish.dup && has_id);
    out.push(0x30 | dup << 3 | (publish.qos as u8) << 1 | u8::from(publish.retain));
    put_varint(out, lengths.remaining);
    put_binary(out, publish.topic);
    if let Some(id) = publish.packet_id.filter(|_| has_id) {
        out.extend_from_slice(&id.get().to_be_bytes());
    }
    if version == Version::V5 {
        put_varint(out, lengths.properties);
        out.extend_from_slice(publish.properties);
        if let Some(seconds) = publish.expiry {
            out.push(MESSAGE_EXPIRY);
            out.extend_from_slice(&seconds.to_be_bytes());
        }
        for &id in publish.subscription_ids {
            out.push(SUBSCRIPTION_ID);
            put_varint(out, id as usize);
        }
        if let Some(alias) = publish.topic_alias {
            out.push(TOPIC_ALIAS);
            out.extend_from_slice(&alias.to_be_bytes());
        }
    }
}

/// Appends PUBACK, PUBREC, PUBREL or PUBCOMP in its shortest form. Only 5.0 has a reason code, and only if it is not
/// Success (3.4.2.1). An error has a reason string if the client wants one.
pub fn ack(out: &mut Vec<u8>, to: Recipient, kind: AckKind, packet_id: PacketId, reason: ReasonCode) {
    let first = match kind {
        AckKind::PubAck => 0x40,
        AckKind::PubRec => 0x50,
        // [MQTT-3.6.1-1]
        AckKind::PubRel => 0x62,
        AckKind::PubComp => 0x70,
    };
    let [high, low] = packet_id.get().to_be_bytes();
    if to.version != Version::V5 || reason == ReasonCode::Success {
        out.extend_from_slice(&[first, 2, high, low]);
        return;
    }
    let Some(text) = to.reason_string(reason, 3) else {
        out.extend_from_slice(&[first, 3, high, low, reason as u8]);
        return;
    };
    let properties = 3 + text.len();
    out.push(first);
    put_varint(out, 3 + varint_len(properties) + properties);
    out.extend_from_slice(&[high, low, reason as u8]);
    put_varint(out, properties);
    out.push(REASON_STRING);
    put_binary(out, text.as_bytes());
}
