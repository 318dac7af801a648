//! Application messages. All receivers share a message, so it never changes after its creation.

use std::sync::Arc;

use crate::{Metadata, Publisher, Qos, Time, codec, text};

/// The length of the properties needs only 28 bits. The other bits are flags, so that a delivery tests one word and a
/// message does not grow.
const LENGTH_MASK: u32 = (1 << 28) - 1;
const CONTROL_IN_TOPIC: u32 = 1 << 31;
const CONTROL_IN_PROPERTIES: u32 = 1 << 30;
const HAS_METADATA: u32 = 1 << 29;
/// Metadata begins with its length.
const METADATA_PREFIX: usize = size_of::<u32>();
pub(crate) const UNREPEATABLE: u32 = 1 << 28;

/// Identifies a message across the cluster. Frames, queues and stores keep the identity, to detect duplicates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MessageId {
    /// The node that received the message from its publisher: a hash of its node id and its generation.
    pub origin: u64,
    /// The worker of that node.
    pub worker: u16,
    /// Increases by one with each message of the worker. 0 means "no identity".
    pub sequence: u64,
}

impl MessageId {
    /// In the id of a presence event, this number and the next 255 replace the worker number.
    pub const EVENTS: u16 = 0xfe00;
}

/// An application message. Topic, metadata, properties and payload share one allocation, in this order.
#[derive(Debug, Clone, Default, Eq)]
pub struct Message {
    /// The identity, which all copies share.
    pub id: MessageId,
    /// The QoS of the publication.
    pub qos: Qos,
    /// Whether the publisher set RETAIN.
    pub retain: bool,
    /// The expiry time on the clock of this process. The 5.0 Message Expiry Interval counts from the arrival.
    pub expires_at: Option<Time>,
    topic_len: u16,
    /// The length of metadata and properties, and flags: see [`LENGTH_MASK`].
    pub(crate) properties_len: u32,
    bytes: Vec<u8>,
}

/// A message equals its stored copy, which lacks the mark of an unrepeatable message.
impl PartialEq for Message {
    fn eq(&self, other: &Self) -> bool {
        let header = |&Self { id, qos, retain, expires_at, topic_len, properties_len, bytes: _ }: &Self| {
            (id, qos, retain, expires_at, topic_len, properties_len & !UNREPEATABLE)
        };
        header(self) == header(other) && self.bytes == other.bytes
    }
}

impl Message {
    /// Creates a message. `properties` is the encoded 5.0 property section that subscribers receive. It has no length,
    /// Topic Alias, Message Expiry Interval or Subscription Identifier.
    ///
    /// The decoder refuses a `topic` over 65,535 bytes. If a caller passes one anyway, the message has an empty topic.
    #[must_use]
    pub fn new(topic: &str, properties: &[u8], payload: &[u8]) -> Self {
        let mut message = Self::default();
        message.set_contents(topic, properties, payload);
        message
    }

    pub(crate) fn set_contents(&mut self, topic: &str, properties: &[u8], payload: &[u8]) {
        self.fill(topic, properties, properties, payload);
    }

    /// `middle` lies between topic and payload, and ends with `properties`.
    #[inline(always)]
    fn fill(&mut self, topic: &str, middle: &[u8], properties: &[u8], payload: &[u8]) {
        let topic_len = u16::try_from(topic.len()).unwrap_or(0);
        let mut bytes = std::mem::take(&mut self.bytes);
        bytes.clear();
        bytes.reserve_exact(usize::from(topic_len) + middle.len() + payload.len());
        bytes.extend_from_slice(&topic.as_bytes()[..usize::from(topic_len)]);
        bytes.extend_from_slice(middle);
        bytes.extend_from_slice(payload);
        let mut properties_len = u32::try_from(middle.len()).unwrap_or(0) & LENGTH_MASK;
        if text::has_control_character(topic) {
            properties_len |= CONTROL_IN_TOPIC;
        }
        if !properties.is_empty() && codec::has_control_character(properties) {
            properties_len |= CONTROL_IN_PROPERTIES;
        }
        *self = Self { topic_len, properties_len, bytes, ..Self::default() };
    }

    /// Like [`Self::new`], with metadata.
    #[must_use]
    pub fn from_parts(topic: &str, metadata: Metadata<'_>, properties: &[u8], payload: &[u8]) -> Self {
        if metadata == Metadata::default() {
            return Self::new(topic, properties, payload);
        }
        let mut middle = Vec::with_capacity(64 + properties.len());
        middle.extend_from_slice(&[0; METADATA_PREFIX]);
        metadata.encode(&mut middle);
        let length = (middle.len() - METADATA_PREFIX) as u32;
        middle[..METADATA_PREFIX].copy_from_slice(&length.to_ne_bytes());
        middle.extend_from_slice(properties);
        let mut message = Self::default();
        message.fill(topic, &middle, properties, payload);
        message.properties_len |= HAS_METADATA;
        message
    }

    /// Whether any field of [`Self::metadata`] is set.
    #[must_use]
    pub const fn has_metadata(&self) -> bool {
        self.properties_len & HAS_METADATA != 0
    }

    /// What the broker knows about the message beside its content.
    #[inline]
    #[must_use]
    pub fn metadata(&self) -> Metadata<'_> {
        if self.has_metadata() {
            Metadata::decode(self.encoded_metadata()).unwrap_or_default()
        } else {
            Metadata::default()
        }
    }

    /// The input of [`Metadata::decode`]. Empty without metadata.
    #[inline]
    #[must_use]
    pub fn encoded_metadata(&self) -> &[u8] {
        if self.has_metadata() { self.split_middle().0 } else { &[] }
    }

    /// See [`Metadata::publisher`].
    #[inline]
    #[must_use]
    pub fn publisher(&self) -> Option<Publisher<'_>> {
        self.metadata().publisher
    }

    /// See [`Metadata::tenant`].
    #[inline]
    #[must_use]
    pub fn tenant(&self) -> &str {
        self.metadata().tenant
    }

    #[inline]
    fn middle(&self) -> &[u8] {
        let start = usize::from(self.topic_len);
        &self.bytes[start..start + (self.properties_len & LENGTH_MASK) as usize]
    }

    /// The metadata and the properties, if there is metadata.
    #[inline(never)]
    fn split_middle(&self) -> (&[u8], &[u8]) {
        let split = self.middle().split_first_chunk();
        split.and_then(|(length, rest)| rest.split_at_checked(u32::from_ne_bytes(*length) as usize)).unwrap_or_default()
    }

    /// The properties of a message that every client may get as it is, and that has no metadata.
    #[inline(always)]
    pub(crate) fn plain_properties(&self) -> Option<&[u8]> {
        (self.properties_len < HAS_METADATA).then(|| self.middle())
    }

    /// Whether the topic or a property has a character that some clients refuse: a control character or a non-character.
    #[must_use]
    pub const fn has_control_character(&self) -> bool {
        self.properties_len & (CONTROL_IN_TOPIC | CONTROL_IN_PROPERTIES) != 0
    }

    /// Whether the topic has such a character.
    #[must_use]
    pub const fn has_control_character_in_topic(&self) -> bool {
        self.properties_len & CONTROL_IN_TOPIC != 0
    }

    pub(crate) const fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// The topic name.
    #[must_use]
    pub fn topic(&self) -> &str {
        std::str::from_utf8(&self.bytes[..usize::from(self.topic_len)]).unwrap_or("")
    }

    /// The encoded 5.0 properties for subscribers, without a length.
    #[inline]
    #[must_use]
    pub fn properties(&self) -> &[u8] {
        if self.has_metadata() { self.split_middle().1 } else { self.middle() }
    }

    /// The payload.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        &self.bytes[usize::from(self.topic_len) + (self.properties_len & LENGTH_MASK) as usize..]
    }

    /// The topic as bytes, without a UTF-8 check, for the encoder.
    #[must_use]
    pub fn topic_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.topic_len)]
    }

    /// The part of [`Self::heap_size`] beyond topic, properties and payload.
    pub const OVERHEAD: usize = size_of::<Self>() + 2 * size_of::<usize>();

    /// The heap memory of this message, for the limits of queues.
    #[must_use]
    pub fn heap_size(&self) -> usize {
        self.bytes.len() + Self::OVERHEAD
    }

    /// Seconds until the message expires, rounded up. `None` if it never expires, `Some(0)` if it has expired.
    #[must_use]
    pub fn seconds_left(&self, now: Time) -> Option<u32> {
        self.expires_at.map(|at| u32::try_from(at.since(now).div_ceil(1000)).unwrap_or(u32::MAX))
    }
}

/// A message that its receivers share.
pub type SharedMessage = Arc<Message>;

impl Message {
    /// Whether a full store must keep a message, because nobody would send it again. The id shows that for wills, delayed
    /// messages and presence events.
    #[inline]
    #[must_use]
    pub const fn is_unrepeatable(&self) -> bool {
        self.has_unrepeatable_mark() || self.id.worker >= MessageId::EVENTS
    }

    /// Whether [`Self::mark_unrepeatable`] was called.
    #[inline]
    #[must_use]
    pub const fn has_unrepeatable_mark(&self) -> bool {
        self.properties_len & UNREPEATABLE != 0
    }

    /// The mark is not stored.
    #[inline]
    pub const fn mark_unrepeatable(&mut self) {
        self.properties_len |= UNREPEATABLE;
    }

    /// A copy that differs only in its metadata.
    #[must_use]
    pub fn with_metadata(&self, metadata: Metadata<'_>) -> Self {
        self.with(metadata, self.properties())
    }

    /// A copy that differs only in its metadata and its encoded properties.
    #[must_use]
    pub fn with(&self, metadata: Metadata<'_>, properties: &[u8]) -> Self {
        let mut copy = Self::from_parts(self.topic(), metadata, properties, self.payload());
        copy.id = self.id;
        copy.qos = self.qos;
        copy.retain = self.retain;
        copy.expires_at = self.expires_at;
        copy.properties_len |= self.properties_len & UNREPEATABLE;
        copy
    }
}
