//! Reads and checks the 5.0 properties that a client may send (2.2.2), and selects those for subscribers. Properties
//! borrow from the packet.

use std::borrow::Cow;

use super::wire::Reader;
use super::{Limits, Violation};
use crate::packet::Properties;
use crate::{text, topic};

/// A property that a client may send, in the order of table 2-4.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Property<'a> {
    /// Payload Format Indicator: whether the payload is UTF-8.
    PayloadFormat(bool),
    /// Message Expiry Interval, seconds.
    MessageExpiry(u32),
    /// Content Type.
    ContentType(&'a str),
    /// Response Topic, a valid topic name.
    ResponseTopic(&'a str),
    /// Correlation Data.
    CorrelationData(&'a [u8]),
    /// Subscription Identifier, never 0.
    SubscriptionId(u32),
    /// Session Expiry Interval, seconds.
    SessionExpiry(u32),
    /// Authentication Method.
    AuthenticationMethod(&'a str),
    /// Authentication Data.
    AuthenticationData(&'a [u8]),
    /// Request Problem Information.
    RequestProblemInformation(bool),
    /// Will Delay Interval, seconds.
    WillDelay(u32),
    /// Request Response Information.
    RequestResponseInformation(bool),
    /// Reason String.
    ReasonString(&'a str),
    /// Receive Maximum, never 0.
    ReceiveMaximum(u16),
    /// Topic Alias Maximum.
    TopicAliasMaximum(u16),
    /// Topic Alias, never 0.
    TopicAlias(u16),
    /// User Property: name and value.
    User(&'a str, &'a str),
    /// Maximum Packet Size, never 0.
    MaximumPacketSize(u32),
}

/// The properties that a packet may have, one bit for each identifier. The second set may come only from a server.
#[derive(Clone, Copy)]
pub(crate) struct AllowedProperties(u64, u64);

impl AllowedProperties {
    const fn from_ids(ids: &[u8]) -> Self {
        let mut bits = 0;
        let mut at = 0;
        while at < ids.len() {
            bits |= 1 << ids[at];
            at += 1;
        }
        Self(bits, 0)
    }

    const fn with_server_only(self, ids: &[u8]) -> Self {
        Self(self.0, Self::from_ids(ids).0)
    }

    pub(crate) const CONNECT: Self = Self::from_ids(&[17, 21, 22, 23, 25, 33, 34, 38, 39]);
    pub(crate) const WILL: Self = Self::from_ids(&[1, 2, 3, 8, 9, 24, 38]);
    pub(crate) const PUBLISH: Self = Self::from_ids(&[1, 2, 3, 8, 9, 35, 38]).with_server_only(&[11]);
    pub(crate) const ACK: Self = Self::from_ids(&[31, 38]);
    pub(crate) const SUBSCRIBE: Self = Self::from_ids(&[11, 38]);
    pub(crate) const UNSUBSCRIBE: Self = Self::from_ids(&[38]);
    pub(crate) const DISCONNECT: Self = Self::from_ids(&[17, 31, 38]).with_server_only(&[28]);
    pub(crate) const AUTH: Self = Self::from_ids(&[21, 22, 31, 38]);
    /// Properties that subscribers receive unchanged [MQTT-3.3.2-4, -15, -16, -17, -18, -20].
    const FORWARDED: Self = Self::from_ids(&[1, 3, 8, 9, 38]);
    const ANY_FROM_CLIENT: Self = Self::from_ids(&[1, 2, 3, 8, 9, 11, 17, 21, 22, 23, 24, 25, 31, 33, 34, 35, 38, 39]);
    /// All properties of table 2-4, including those that only a server sends.
    const KNOWN: Self = Self::from_ids(&[
        1, 2, 3, 8, 9, 11, 17, 18, 19, 21, 22, 23, 24, 25, 26, 28, 31, 33, 34, 35, 36, 37, 38, 39, 40, 41, 42,
    ]);

    const fn has(self, id: u8) -> bool {
        id < 64 && self.0 & (1 << id) != 0
    }
}

const USER_PROPERTY: u8 = 38;

pub(crate) struct PropertyReader<'a> {
    reader: Reader<'a>,
    allowed: AllowedProperties,
    seen: u64,
    /// How many more User Properties are allowed.
    user_properties_left: usize,
}

impl<'a> PropertyReader<'a> {
    pub(crate) fn open(
        packet: &mut Reader<'a>,
        allowed: AllowedProperties,
        limits: &Limits,
    ) -> Result<Self, Violation> {
        let len = packet.varint()?;
        Ok(Self {
            user_properties_left: limits.max_user_properties,
            ..Self::from_checked(packet.take(len as usize)?, allowed)
        })
    }

    /// Reads a section that the decoder or a peer has already checked.
    const fn from_checked(bytes: &'a [u8], allowed: AllowedProperties) -> Self {
        Self { reader: Reader::new(bytes), allowed, seen: 0, user_properties_left: usize::MAX }
    }

    /// The whole section. Call this before reading any property.
    pub(crate) const fn properties(&self) -> Properties<'a> {
        Properties(self.reader.rest())
    }

    pub(crate) fn next(&mut self) -> Result<Option<Property<'a>>, Violation> {
        if self.reader.is_empty() {
            return Ok(None);
        }
        // The identifier is a Variable Byte Integer, but all existing ones have one byte (2.2.2.2).
        let id = self.reader.byte()?;
        if !AllowedProperties::KNOWN.has(id) {
            return Err(Violation::PropertyUnknown);
        }
        if !self.allowed.has(id) {
            let is_of_servers = AllowedProperties(self.allowed.1, 0).has(id);
            return Err(if is_of_servers { Violation::PropertyServerOnly } else { Violation::PropertyNotAllowed });
        }
        if id != USER_PROPERTY && self.seen & (1 << id) != 0 {
            return Err(Violation::PropertyDuplicate);
        }
        self.seen |= 1 << id;
        if id == USER_PROPERTY {
            self.user_properties_left =
                self.user_properties_left.checked_sub(1).ok_or(Violation::UserPropertiesTooMany)?;
        }
        read_value(id, &mut self.reader).map(Some)
    }

    pub(crate) fn check(mut self) -> Result<(), Violation> {
        while self.next()?.is_some() {}
        Ok(())
    }
}

fn read_value<'a>(id: u8, reader: &mut Reader<'a>) -> Result<Property<'a>, Violation> {
    Ok(match id {
        1 => Property::PayloadFormat(flag(reader)?),
        2 => Property::MessageExpiry(reader.read_u32()?),
        3 => Property::ContentType(reader.text()?),
        8 => Property::ResponseTopic(response_topic(reader)?),
        9 => Property::CorrelationData(reader.binary()?),
        11 => Property::SubscriptionId(not_zero(reader.varint()?)?),
        17 => Property::SessionExpiry(reader.read_u32()?),
        21 => Property::AuthenticationMethod(reader.text()?),
        22 => Property::AuthenticationData(reader.binary()?),
        23 => Property::RequestProblemInformation(flag(reader)?),
        24 => Property::WillDelay(reader.read_u32()?),
        25 => Property::RequestResponseInformation(flag(reader)?),
        31 => Property::ReasonString(reader.text()?),
        33 => Property::ReceiveMaximum(not_zero(reader.read_u16()?)?),
        34 => Property::TopicAliasMaximum(reader.read_u16()?),
        35 => match reader.read_u16()? {
            0 => return Err(Violation::TopicAliasZero),
            alias => Property::TopicAlias(alias),
        },
        USER_PROPERTY => Property::User(reader.text()?, reader.text()?),
        39 => Property::MaximumPacketSize(not_zero(reader.read_u32()?)?),
        _ => return Err(Violation::PropertyNotAllowed),
    })
}

fn flag(reader: &mut Reader<'_>) -> Result<bool, Violation> {
    match reader.byte()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Violation::PropertyValueInvalid),
    }
}

fn not_zero<T: Default + PartialEq>(value: T) -> Result<T, Violation> {
    if value == T::default() { Err(Violation::PropertyValueInvalid) } else { Ok(value) }
}

fn response_topic<'a>(reader: &mut Reader<'a>) -> Result<&'a str, Violation> {
    let name = reader.text()?;
    if topic::valid_name(name) { Ok(name) } else { Err(Violation::ResponseTopicInvalid) }
}

impl<'a> Properties<'a> {
    /// The properties in the order of the packet.
    pub fn iter(self) -> impl Iterator<Item = Property<'a>> + use<'a> {
        let mut section = PropertyReader::from_checked(self.as_bytes(), AllowedProperties::ANY_FROM_CLIENT);
        // The decoder has checked the properties. An error is impossible, and would end the iteration.
        std::iter::from_fn(move || section.next().ok().flatten())
    }
}

/// Returns the properties of a PUBLISH or will that subscribers receive, in order and unchanged. Omits Topic Alias,
/// Message Expiry Interval, Subscription Identifier and Will Delay Interval. Copies only if one of these stands between
/// others.
#[must_use]
pub fn forwardable(properties: Properties<'_>) -> Cow<'_, [u8]> {
    filter_properties(properties.as_bytes(), is_forwarded)
}

/// Reads the properties of a [`crate::Message`].
pub fn properties(encoded: &[u8]) -> impl Iterator<Item = Property<'_>> {
    Properties(encoded).iter()
}

/// Returns the encoded properties that `is_wanted` accepts.
pub fn filter_properties(encoded: &[u8], is_wanted: impl Fn(&Property<'_>) -> bool) -> Cow<'_, [u8]> {
    let mut section = PropertyReader::from_checked(encoded, AllowedProperties::ANY_FROM_CLIENT);
    let mut kept = Cow::Borrowed(&encoded[..0]);
    let mut kept_to = 0;
    loop {
        let from = encoded.len() - section.reader.rest().len();
        let Ok(Some(property)) = section.next() else {
            return kept;
        };
        if !is_wanted(&property) {
            continue;
        }
        let to = encoded.len() - section.reader.rest().len();
        match &mut kept {
            Cow::Borrowed([]) => kept = Cow::Borrowed(&encoded[from..to]),
            Cow::Borrowed(run) if kept_to == from => *run = &encoded[from - run.len()..to],
            _ => kept.to_mut().extend_from_slice(&encoded[from..to]),
        }
        kept_to = to;
    }
}

/// Appends a user property. Writes nothing if a text exceeds 65,535 bytes.
pub fn put_user_property(out: &mut Vec<u8>, name: &str, value: &str) {
    if name.len().max(value.len()) <= crate::topic::MAX_TEXT {
        out.push(38);
        super::wire::put_binary(out, name.as_bytes());
        super::wire::put_binary(out, value.as_bytes());
    }
}

/// Whether the text of a property has a character that some clients refuse.
#[inline(never)]
pub(crate) fn has_control_character(properties: &[u8]) -> bool {
    Properties(properties).iter().any(|property| !is_printable(&property))
}

/// Omits the properties that contain a control character.
pub(crate) fn without_control_characters(properties: &[u8]) -> Cow<'_, [u8]> {
    filter_properties(properties, is_printable)
}

fn is_printable(property: &Property<'_>) -> bool {
    match property {
        Property::ContentType(value) | Property::ResponseTopic(value) => !text::has_control_character(value),
        Property::User(name, value) => !text::has_control_character(name) && !text::has_control_character(value),
        _ => true,
    }
}

const fn is_forwarded(property: &Property<'_>) -> bool {
    !matches!(
        property,
        Property::TopicAlias(_) | Property::MessageExpiry(_) | Property::SubscriptionId(_) | Property::WillDelay(_)
    )
}

/// Whether `bytes`, from another node, are a valid result of `forwardable`: complete, and without other properties.
#[must_use]
pub fn check_forwardable(bytes: &[u8]) -> bool {
    PropertyReader::from_checked(bytes, AllowedProperties::FORWARDED).check().is_ok()
}
