//! The client's side of the protocol, for bridges: encodes CONNECT, SUBSCRIBE and UNSUBSCRIBE, and decodes the packets
//! of a server. Like the server's side, it never writes half a packet and trusts no byte.

use super::connect::BRIDGE_BIT;
use super::frame;
pub use super::frame::frame_of_server;
use super::property::{AllowedProperties, PropertyReader};
use super::wire::{Reader, put_binary, put_varint, varint_len};
use super::{Limits, Violation, publish};
use crate::packet::{Ack, Properties, Publish};
use crate::topic::{MAX_TEXT, is_shared};
use crate::{PacketId, Qos, ReasonCode, RetainHandling, Version};

/// PINGREQ.
pub const PINGREQ: [u8; 2] = [0xC0, 0];
/// DISCONNECT without a reason, which means a normal end.
pub const DISCONNECT: [u8; 2] = [0xE0, 0];

/// The connect flags of a retained will with QoS 1.
const RETAINED_WILL: u8 = 0x2C;

/// The CONNECT of a bridge.
#[derive(Debug, Clone, Copy)]
pub struct ConnectOut<'a> {
    /// 3.1.1 or 5.0.
    pub version: Version,
    /// Whether a 3.1.1 client asks for the treatment of a bridge: RETAIN unchanged, and none of its own messages.
    pub is_bridge: bool,
    /// Client Identifier.
    pub client_id: &'a str,
    /// In seconds; 0 turns it off.
    pub keep_alive: u16,
    /// User Name.
    pub username: Option<&'a str>,
    /// Password.
    pub password: Option<&'a [u8]>,
    /// Receive Maximum (5.0), not 0.
    pub receive_maximum: u16,
    /// Maximum Packet Size (5.0), not 0.
    pub maximum_packet_size: u32,
    /// Whether the session begins and ends with the connection. Otherwise it never expires.
    pub is_clean: bool,
    /// The topic and payload of a retained will with QoS 1.
    pub will: Option<(&'a str, &'a [u8])>,
}

impl Default for ConnectOut<'_> {
    /// A persistent session in 5.0, without a login, a will or a keep alive. The limits are those of the protocol.
    fn default() -> Self {
        Self {
            version: Version::V5,
            is_bridge: false,
            client_id: "",
            keep_alive: 0,
            username: None,
            password: None,
            receive_maximum: u16::MAX,
            maximum_packet_size: super::MAX_PACKET_LEN as u32,
            is_clean: false,
            will: None,
        }
    }
}

/// Appends CONNECT. Writes nothing and returns `false` if a text exceeds 65,535 bytes.
pub fn connect(out: &mut Vec<u8>, connect: &ConnectOut<'_>) -> bool {
    let is_too_long = |text: &[u8]| text.len() > MAX_TEXT;
    if is_too_long(connect.client_id.as_bytes())
        || connect.username.is_some_and(|name| is_too_long(name.as_bytes()))
        || connect.password.is_some_and(is_too_long)
        || connect.will.is_some_and(|(topic, payload)| is_too_long(topic.as_bytes()) || is_too_long(payload))
    {
        return false;
    }
    let is_v5 = connect.version == Version::V5;
    let mut body = Vec::new();
    put_binary(&mut body, b"MQTT");
    body.push(if is_v5 { 5 } else { 4 | if connect.is_bridge { BRIDGE_BIT } else { 0 } });
    let login = u8::from(connect.username.is_some()) << 7 | u8::from(connect.password.is_some()) << 6;
    body.push(login | if connect.will.is_some() { RETAINED_WILL } else { 0 } | u8::from(connect.is_clean) << 1);
    body.extend(connect.keep_alive.to_be_bytes());
    if is_v5 {
        body.extend([13, 17]);
        body.extend(if connect.is_clean { [0; 4] } else { [0xFF; 4] });
        body.push(33);
        body.extend(connect.receive_maximum.max(1).to_be_bytes());
        body.push(39);
        body.extend(connect.maximum_packet_size.max(1).to_be_bytes());
    }
    put_binary(&mut body, connect.client_id.as_bytes());
    if let Some((topic, payload)) = connect.will {
        body.extend(is_v5.then_some(0));
        put_binary(&mut body, topic.as_bytes());
        put_binary(&mut body, payload);
    }
    for text in [connect.username.map(str::as_bytes), connect.password].into_iter().flatten() {
        put_binary(&mut body, text);
    }
    put_packet(out, 0x10, &body);
    true
}

/// Appends SUBSCRIBE. In 5.0, the client gets RETAIN as published, none of its own messages unless the subscription is
/// shared, and retained messages only for a new subscription. Writes nothing and returns `false` if a filter exceeds
/// 65,535 bytes.
pub fn subscribe(out: &mut Vec<u8>, version: Version, id: PacketId, filters: &[(&str, Qos)]) -> bool {
    put_subscribe(out, version, id, filters, (RetainHandling::IfNew, 0))
}

/// Like [`subscribe`] for one filter, with all options.
pub fn subscribe_one(out: &mut Vec<u8>, version: Version, id: PacketId, one: &SubscribeOut<'_>) -> bool {
    put_subscribe(out, version, id, &[(one.filter, one.qos)], (one.retained, one.identifier))
}

fn put_subscribe(
    out: &mut Vec<u8>,
    version: Version,
    id: PacketId,
    filters: &[(&str, Qos)],
    (retained, identifier): (RetainHandling, u32),
) -> bool {
    const NO_LOCAL: u8 = 0x04;
    const RETAIN_AS_PUBLISHED: u8 = 0x08;
    if filters.iter().any(|(filter, _)| filter.len() > MAX_TEXT) {
        return false;
    }
    let mut body = id_and_properties(version, id);
    if version == Version::V5 && identifier != 0 {
        body[2] = 1 + varint_len(identifier as usize) as u8;
        body.push(11);
        put_varint(&mut body, identifier as usize);
    }
    for (filter, qos) in filters {
        let options = RETAIN_AS_PUBLISHED | (retained as u8) << 4 | if is_shared(filter) { 0 } else { NO_LOCAL };
        put_binary(&mut body, filter.as_bytes());
        body.push(*qos as u8 | if version == Version::V5 { options } else { 0 });
    }
    put_packet(out, 0x82, &body);
    true
}

/// One subscription of a bridge.
#[derive(Debug, Clone, Copy)]
pub struct SubscribeOut<'a> {
    /// Topic Filter.
    pub filter: &'a str,
    /// Maximum QoS.
    pub qos: Qos,
    /// Retain Handling (5.0).
    pub retained: RetainHandling,
    /// Subscription Identifier (5.0), below 2^28. 0 is none.
    pub identifier: u32,
}

/// Appends UNSUBSCRIBE. The filters come from a session, so they fit.
pub fn unsubscribe(out: &mut Vec<u8>, version: Version, id: PacketId, filters: &[&str]) {
    let mut body = id_and_properties(version, id);
    filters.iter().for_each(|filter| put_binary(&mut body, filter.as_bytes()));
    put_packet(out, 0xA2, &body);
}

fn id_and_properties(version: Version, id: PacketId) -> Vec<u8> {
    let mut body = id.get().to_be_bytes().to_vec();
    if version == Version::V5 {
        body.push(0);
    }
    body
}

fn put_packet(out: &mut Vec<u8>, first: u8, body: &[u8]) {
    out.reserve(1 + varint_len(body.len()) + body.len());
    out.push(first);
    put_varint(out, body.len());
    out.extend_from_slice(body);
}

/// A packet from a server.
#[derive(Debug, Clone, PartialEq)]
pub enum ServerPacket<'a> {
    /// CONNACK.
    ConnAck(Connected<'a>),
    /// PUBLISH.
    Publish(Publish<'a>),
    /// PUBACK, PUBREC, PUBREL or PUBCOMP.
    Ack(Ack<'a>),
    /// SUBACK, with a code for each filter. Codes from 0x80 on are refusals.
    SubAck(PacketId, &'a [u8]),
    /// UNSUBACK.
    UnsubAck(PacketId),
    /// PINGRESP.
    PingResp,
    /// DISCONNECT (5.0), with its reason code and text.
    Disconnect(u8, Option<&'a str>),
}

/// A CONNACK from a server, with the defaults of section 3.2.2.3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connected<'a> {
    /// Whether the server kept the session.
    pub session_present: bool,
    /// 0 is success. In 3.1.1, this is a return code.
    pub code: u8,
    /// Receive Maximum.
    pub receive_maximum: u16,
    /// Maximum QoS.
    pub maximum_qos: Qos,
    /// Retain Available.
    pub retain_available: bool,
    /// Subscription Identifiers Available.
    pub has_subscription_ids: bool,
    /// Maximum Packet Size; `None` is no limit.
    pub maximum_packet_size: Option<u32>,
    /// Server Keep Alive, seconds.
    pub server_keep_alive: Option<u16>,
    /// Reason String.
    pub reason_string: Option<&'a str>,
}

/// Decodes `packet`, a whole frame as found by [`frame_of_server`].
///
/// # Errors
/// The server violated the protocol. The connection ends.
pub fn decode_of_server<'a>(
    version: Version,
    packet: &'a [u8],
    limits: &Limits,
) -> Result<ServerPacket<'a>, Violation> {
    let &first = packet.first().ok_or(Violation::Truncated)?;
    let (body, _) = frame::body(packet, limits)?;
    let mut reader = Reader::new(body);
    match first >> 4 {
        frame::CONNACK => connack(version, reader).map(ServerPacket::ConnAck),
        frame::PUBLISH => {
            frame::check_first_byte(first, Some(version))?;
            match publish::publish(version, first, body, limits) {
                Err(Violation::PropertyServerOnly) => publish_with_ids(first, reader),
                decoded => decoded,
            }
            .map(ServerPacket::Publish)
        }
        kind @ (frame::PUBACK | frame::PUBREC | frame::PUBREL | frame::PUBCOMP) => {
            // Any error refuses the message. mosquitto answers 0x95, which the standard allows only in DISCONNECT.
            let reason = |kind, byte| match byte {
                0x80.. => Ok(ReasonCode::from_byte(byte).unwrap_or(ReasonCode::UnspecifiedError)),
                _ => publish::ack_reason(kind, byte),
            };
            publish::ack(version, kind, body, limits, reason).map(ServerPacket::Ack)
        }
        kind @ (frame::SUBACK | frame::UNSUBACK) => {
            let id = reader.packet_id()?;
            if version == Version::V5 {
                PropertyReader::open(&mut reader, AllowedProperties::ACK, limits)?.check()?;
            }
            Ok(if kind == frame::SUBACK { ServerPacket::SubAck(id, reader.rest()) } else { ServerPacket::UnsubAck(id) })
        }
        frame::PINGRESP => reader.finish().map(|()| ServerPacket::PingResp),
        frame::DISCONNECT => {
            let code = if reader.is_empty() { 0 } else { reader.byte()? };
            let mut text = None;
            if !reader.is_empty() {
                for_each_property(&mut reader, |id, value| {
                    text = if let (31, PropertyValue::Text(reason)) = (id, value) { Some(reason) } else { text };
                })?;
            }
            Ok(ServerPacket::Disconnect(code, text))
        }
        _ => Err(Violation::ReservedPacketType),
    }
}

/// Section 3.3, with the identifiers of the matching subscriptions, which only a server sends.
fn publish_with_ids(first: u8, mut reader: Reader<'_>) -> Result<Publish<'_>, Violation> {
    let topic = reader.text()?;
    let qos = Qos::from_bits((first >> 1) & 0b11).ok_or(Violation::QosInvalid)?;
    let packet_id = if qos == Qos::AtMostOnce { None } else { Some(reader.packet_id()?) };
    let length = reader.varint()?;
    let properties = Properties(reader.take(length as usize)?);
    let (mut expiry, mut topic_alias) = (None, None);
    for_each_int_property(properties, |id, value| match id {
        2 => expiry = Some(value),
        35 => topic_alias = u16::try_from(value).ok(),
        _ => {}
    })?;
    if topic.is_empty() && topic_alias.is_none() {
        return Err(Violation::TopicEmpty);
    }
    let (dup, retain, payload) = (first & 0b1000 != 0, first & 1 != 0, reader.rest());
    Ok(Publish { dup, qos, retain, topic, packet_id, topic_alias, expiry, properties, payload })
}

/// The Subscription Identifiers of a PUBLISH from a server.
#[must_use]
pub fn subscription_ids(properties: Properties<'_>) -> Vec<u32> {
    let mut ids = Vec::new();
    let _ = for_each_int_property(properties, |id, value| ids.extend((id == 11).then_some(value))); // the decoder has checked them
    ids
}

/// Reads the properties of a PUBLISH (table 2-4), and passes the numeric ones to the callback.
fn for_each_int_property(properties: Properties<'_>, mut told: impl FnMut(u8, u32)) -> Result<(), Violation> {
    let mut section = Reader::new(properties.as_bytes());
    while !section.is_empty() {
        let id = section.byte()?;
        match id {
            1 => told(id, section.byte()?.into()),
            2 => told(id, section.read_u32()?),
            3 | 8 => drop(section.text()?),
            9 => drop(section.binary()?),
            11 => told(id, section.varint()?),
            35 => told(id, section.read_u16()?.into()),
            38 => drop((section.text()?, section.text()?)),
            _ => return Err(Violation::PropertyNotAllowed),
        }
    }
    Ok(())
}

fn connack<'a>(version: Version, mut reader: Reader<'a>) -> Result<Connected<'a>, Violation> {
    let flags = reader.byte()?;
    let mut connected = Connected {
        session_present: flags & 1 != 0,
        code: reader.byte()?,
        receive_maximum: u16::MAX,
        maximum_qos: Qos::ExactlyOnce,
        retain_available: true,
        has_subscription_ids: version == Version::V5,
        maximum_packet_size: None,
        server_keep_alive: None,
        reason_string: None,
    };
    // A server that does not speak 5.0 refuses in the form of 3.1.1.
    if version == Version::V5 && !reader.is_empty() {
        for_each_property(&mut reader, |id, value| match (id, value) {
            (19, PropertyValue::Number(seconds)) => connected.server_keep_alive = u16::try_from(seconds).ok(),
            (31, PropertyValue::Text(reason)) => connected.reason_string = Some(reason),
            (33, PropertyValue::Number(most)) => {
                connected.receive_maximum = u16::try_from(most).unwrap_or(u16::MAX).max(1)
            }
            (36, PropertyValue::Number(qos)) => {
                connected.maximum_qos = if qos == 0 { Qos::AtMostOnce } else { Qos::AtLeastOnce };
            }
            (37, PropertyValue::Number(yes)) => connected.retain_available = yes != 0,
            (41, PropertyValue::Number(yes)) => connected.has_subscription_ids = yes != 0,
            (39, PropertyValue::Number(most)) => connected.maximum_packet_size = Some(most),
            _ => {}
        })?;
    }
    reader.finish()?;
    Ok(connected)
}

enum PropertyValue<'a> {
    Number(u32),
    Text(&'a str),
    Other,
}

/// Reads the properties of CONNACK or DISCONNECT (table 2-4).
fn for_each_property<'a>(
    reader: &mut Reader<'a>,
    mut told: impl FnMut(u8, PropertyValue<'a>),
) -> Result<(), Violation> {
    let length = reader.varint()?;
    let mut section = Reader::new(reader.take(length as usize)?);
    while !section.is_empty() {
        let id = section.byte()?;
        let value = match id {
            36 | 37 | 40 | 41 | 42 => PropertyValue::Number(section.byte()?.into()),
            19 | 33 | 34 => PropertyValue::Number(section.read_u16()?.into()),
            17 | 39 => PropertyValue::Number(section.read_u32()?),
            18 | 21 | 26 | 28 | 31 => PropertyValue::Text(section.text()?),
            22 => section.binary().map(|_| PropertyValue::Other)?,
            38 => section.text().and_then(|_| section.text()).map(|_| PropertyValue::Other)?,
            _ => return Err(Violation::PropertyNotAllowed),
        };
        told(id, value);
    }
    Ok(())
}

/// The meaning of a refusal in a CONNACK.
#[must_use]
pub fn connack_reason(version: Version, code: u8) -> ReasonCode {
    let reason = match (version, code) {
        // A 3.1.1 server answers a 5.0 CONNECT with its own code.
        (_, 1) => Some(ReasonCode::UnsupportedProtocolVersion),
        (Version::V5, code) => ReasonCode::from_byte(code),
        (_, 0) => Some(ReasonCode::Success),
        (_, 2) => Some(ReasonCode::ClientIdentifierNotValid),
        (_, 3) => Some(ReasonCode::ServerUnavailable),
        (_, 4) => Some(ReasonCode::BadUserNameOrPassword),
        (_, 5) => Some(ReasonCode::NotAuthorized),
        _ => None,
    };
    reason.unwrap_or(ReasonCode::UnspecifiedError)
}

#[cfg(test)]
mod tests;
