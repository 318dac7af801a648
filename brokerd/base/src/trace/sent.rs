//! Describes the packets that this node sends, from the bytes in the write buffer. They are our own packets, so an
//! error only ends the parsing.

use mqtt::{ReasonCode, Version};

use super::Fields;
use super::received::summarize;

#[derive(Clone, Copy, Debug)]
pub struct Sent<'a> {
    version: Version,
    first_byte: u8,
    /// Without a payload that is stored separately.
    body: &'a [u8],
    large_payload: &'a [u8],
}

/// Calls `show` for each packet in `bytes`, which must begin with a packet. `apart` is a large payload that is stored
/// separately, with its position in `bytes`.
pub fn for_each_sent(version: Version, bytes: &[u8], apart: Option<(usize, &[u8])>, mut show: impl FnMut(Sent<'_>)) {
    let mut at = 0;
    while let Some((header, length)) = read_header(&bytes[at..]) {
        let here = apart.filter(|(place, _)| (at + header..=at + header + length).contains(place));
        let here = here.map_or(&[][..], |(_, payload)| payload);
        let Some(end) = (at + header + length).checked_sub(here.len()) else { return };
        let Some(body) = bytes.get(at + header..end) else { return };
        show(Sent { version, first_byte: bytes[at], body, large_payload: here });
        at = end;
    }
}

/// The lengths of the fixed header and of the rest.
fn read_header(bytes: &[u8]) -> Option<(usize, usize)> {
    let (width, length) = read_varint(bytes.get(1..)?)?;
    Some((1 + width, length))
}

fn read_varint(bytes: &[u8]) -> Option<(usize, usize)> {
    let mut value = 0;
    for (at, byte) in bytes.iter().take(4).enumerate() {
        value |= usize::from(byte & 0x7F) << (7 * at);
        if byte & 0x80 == 0 {
            return Some((at + 1, value));
        }
    }
    None
}

fn read_u16(bytes: &[u8]) -> Option<u16> {
    Some(u16::from_be_bytes(bytes.first_chunk().copied()?))
}

fn read_string(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let length = usize::from(read_u16(bytes)?);
    Some((std::str::from_utf8(bytes.get(2..2 + length)?).ok()?, &bytes[2 + length..]))
}

/// The identifier and the value of a property in our packets, and the bytes after it.
fn read_property(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (id, rest) = bytes.split_first()?;
    let length = match *id {
        1 | 23 | 25 | 36 | 37 | 40 | 41 | 42 => 1,
        19 | 33 | 34 | 35 => 2,
        2 | 17 | 24 | 39 => 4,
        11 => read_varint(rest)?.0,
        USER_PROPERTY => {
            let name = 2 + usize::from(read_u16(rest)?);
            name + 2 + usize::from(read_u16(rest.get(name..)?)?)
        }
        _ => 2 + usize::from(read_u16(rest)?),
    };
    Some((*id, rest.get(..length)?, &rest[length..]))
}

fn read_properties(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (id, value, behind) = read_property(bytes)?;
        bytes = behind;
        Some((id, value))
    })
}

/// The value of the first User Property with this name. The properties were checked when they arrived.
pub(super) fn user_property<'a>(properties: &'a [u8], wanted: &str) -> Option<&'a str> {
    let pairs = read_properties(properties).filter(|(id, _)| *id == USER_PROPERTY);
    let (_, value) = pairs.filter_map(|(_, pair)| read_string(pair)).find(|(name, _)| *name == wanted)?;
    read_string(value).map(|(value, _)| value)
}

const USER_PROPERTY: u8 = 38;
const ASSIGNED_CLIENT_ID: u8 = 18;
const SERVER_REFERENCE: u8 = 28;
const REASON_STRING: u8 = 31;
const TOPIC_ALIAS: u8 = 35;

impl Sent<'_> {
    /// `named` returns the topic of an alias.
    pub fn describe(&self, fields: &mut Fields, named: impl Fn(u16) -> Option<String>) {
        let _ = match self.first_byte >> 4 {
            2 => self.connack(fields),
            3 => self.publish(fields, named),
            4 => self.ack("PUBACK", fields),
            5 => self.ack("PUBREC", fields),
            6 => self.ack("PUBREL", fields),
            7 => self.ack("PUBCOMP", fields),
            9 => self.subscription_ack("SUBACK", fields),
            11 => self.subscription_ack("UNSUBACK", fields),
            13 => {
                fields.text("packet", "PINGRESP");
                None
            }
            14 => {
                fields.text("packet", "DISCONNECT");
                self.reason(0, fields)
            }
            _ => {
                fields.text("packet", "AUTH");
                self.reason(0, fields)
            }
        };
    }

    /// The topic of a PUBLISH, if the packet contains it.
    #[must_use]
    pub fn topic(&self) -> Option<&str> {
        read_string(self.body).map(|(topic, _)| topic).filter(|topic| self.first_byte >> 4 == 3 && !topic.is_empty())
    }

    fn connack(&self, fields: &mut Fields) -> Option<()> {
        fields.text("packet", "CONNACK");
        fields.flag("session_present", self.body.first()? & 1 == 1);
        if self.version == Version::V5 {
            return self.reason(1, fields);
        }
        let code = *self.body.get(1)?;
        fields.number_if("code", Some(code).filter(|code| *code != 0));
        Some(())
    }

    fn publish(&self, fields: &mut Fields, named: impl Fn(u16) -> Option<String>) -> Option<()> {
        fields.text("packet", "PUBLISH");
        let (topic, mut rest) = read_string(self.body)?;
        let qos = (self.first_byte >> 1) & 0b11;
        let id = if qos > 0 { read_u16(rest) } else { None };
        rest = if qos > 0 { rest.get(2..)? } else { rest };
        let mut alias = None;
        if self.version == Version::V5 {
            let (width, length) = read_varint(rest)?;
            let aliases = read_properties(rest.get(width..width + length)?).filter(|(name, _)| *name == TOPIC_ALIAS);
            alias = aliases.last().and_then(|(_, value)| read_u16(value));
            rest = &rest[width + length..];
        }
        let behind_alias = alias.filter(|_| topic.is_empty()).and_then(named);
        fields.text("topic", behind_alias.unwrap_or_else(|| topic.into()));
        fields.number("qos", qos);
        fields.number_if("id", id);
        fields.flag("retain", self.first_byte & 1 == 1);
        fields.flag("dup", self.first_byte & 0b1000 != 0);
        fields.payload(if self.large_payload.is_empty() { rest } else { self.large_payload });
        Some(())
    }

    fn ack(&self, name: &str, fields: &mut Fields) -> Option<()> {
        fields.text("packet", name);
        fields.number("id", read_u16(self.body)?);
        self.reason(2, fields)
    }

    fn subscription_ack(&self, name: &str, fields: &mut Fields) -> Option<()> {
        fields.text("packet", name);
        fields.number("id", read_u16(self.body)?);
        let mut codes = &self.body[2..];
        if self.version == Version::V5 {
            let (width, length) = read_varint(codes)?;
            codes = codes.get(width + length..)?;
        }
        let is_unsuback = self.first_byte >> 4 == 11;
        let words = codes.iter().filter_map(|code| ReasonCode::from_byte(*code)).map(|code| match code {
            ReasonCode::Success if is_unsuback => "success".to_owned(),
            ReasonCode::Success => "granted QoS 0".to_owned(),
            other => other.text().to_owned(),
        });
        fields.text_if("answers", Some(&*summarize(words)).filter(|words| !words.is_empty()));
        Some(())
    }

    /// Adds the reason code at this position, unless it is success, and the related properties of MQTT 5.0.
    fn reason(&self, at: usize, fields: &mut Fields) -> Option<()> {
        let reason = ReasonCode::from_byte(*self.body.get(at)?)?;
        fields.text_if("reason", (reason != ReasonCode::Success).then(|| reason.text()));
        let (width, _) = read_varint(self.body.get(at + 1..)?)?;
        for (name, value) in read_properties(self.body.get(at + 1 + width..)?) {
            let shown = match name {
                REASON_STRING => "reason_string",
                SERVER_REFERENCE => "server_reference",
                ASSIGNED_CLIENT_ID => "assigned_client",
                _ => continue,
            };
            fields.text_if(shown, read_string(value).map(|(text, _)| text).filter(|text| *text != reason.text()));
        }
        Some(())
    }
}
