//! The incoming messages that this broker has not confirmed. Packet identifiers stay the same on both sides. So the
//! session here detects a repeated QoS 2 message, even after a restart.

use mqtt::codec::{self, PublishOut};
use mqtt::packet::AckKind;
use mqtt::{Message, PacketId, Qos, Time, Version};
use std::collections::VecDeque;
use xxhash_rust::xxh3::xxh3_64;

use crate::{Action, Delivered, Envelope, LocalTerms};

/// Limits the bytes that wait for this broker. One message may exceed the limit.
const MAX_BYTES: usize = 8 << 20;

/// A PUBLISH from the target.
#[derive(Debug)]
pub struct Incoming {
    pub packet_id: Option<PacketId>,
    pub is_repeated: bool,
    pub subscription_ids: Vec<u32>,
    pub message: Message,
}

#[derive(Debug)]
pub(crate) enum Stage {
    Published,
    /// Waits for the dead-letter queue, with the reason.
    Rejected(String),
    Storing(String),
}

#[derive(Debug)]
pub(crate) struct Unconfirmed {
    pub(crate) packet_id: Option<PacketId>,
    pub(crate) envelope: Envelope,
    pub(crate) stage: Stage,
    /// Outgoing retained messages of the same topic that were in flight at the same time.
    pub(crate) crossed: Vec<Delivered>,
    /// Whether the connection that delivered the message has ended.
    pub(crate) is_orphan: bool,
}

impl Unconfirmed {
    pub(crate) fn acknowledgement(&self) -> Option<Action> {
        let kind = if self.envelope.message.qos == Qos::ExactlyOnce { AckKind::PubRec } else { AckKind::PubAck };
        self.packet_id.filter(|_| !self.is_orphan).map(|id| Action::Answer(kind, id))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    pub(crate) unconfirmed: VecDeque<Unconfirmed>,
    bytes: usize,
    /// The target's PUBREL packets that this broker has not answered.
    pub(crate) releases: VecDeque<PacketId>,
    /// Outgoing retained messages that have crossed one which this broker could not accept yet. They stay in the queue
    /// until the target has sent that message again, because it will replace the local value.
    pub(crate) postponed_checks: Vec<Delivered>,
    /// The digest of the last message, and the subscriptions that it came for.
    last_message: (u64, Vec<u32>),
    /// Whether the target has ever deleted a retained message.
    pub(crate) has_deleted_retained: bool,
}

impl Inbox {
    pub(crate) fn clear(&mut self) {
        *self = Self { has_deleted_retained: self.has_deleted_retained, ..Self::default() };
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unconfirmed.is_empty() && self.releases.is_empty()
    }

    pub(crate) fn has_capacity(&self, window: usize) -> bool {
        self.unconfirmed.len() < window && self.bytes < MAX_BYTES
    }

    pub(crate) fn push(&mut self, open: Unconfirmed) {
        self.bytes += open.envelope.message.heap_size();
        self.unconfirmed.push_back(open);
    }

    pub(crate) fn take(&mut self, is_it: impl Fn(&Unconfirmed) -> bool) -> Option<Unconfirmed> {
        let open = self.unconfirmed.remove(self.unconfirmed.iter().position(is_it)?)?;
        self.bytes -= open.envelope.message.heap_size();
        Some(open)
    }

    /// Whether this repeats the last message for another subscription. Some brokers send one copy per subscription.
    pub(crate) fn is_duplicate(&mut self, incoming: &Incoming) -> bool {
        let Incoming { subscription_ids: ids, message, .. } = incoming;
        if ids.is_empty() {
            return false;
        }
        let digest = xxh3_64(message.topic_bytes()).rotate_left(1) ^ xxh3_64(message.payload());
        let is_copy = self.last_message.0 == digest && ids.iter().all(|id| !self.last_message.1.contains(id));
        if !is_copy {
            self.last_message = (digest, Vec::new());
        }
        self.last_message.1.extend(ids);
        is_copy
    }
}

/// Encodes a message for this broker, and returns its QoS there.
///
/// # Errors
/// The message exceeds a limit of this broker.
pub(crate) fn encode(
    message: &Message,
    (topic, properties): (&str, &[u8]),
    packet_id: Option<PacketId>,
    terms: &LocalTerms,
    now: Time,
) -> Result<(Vec<u8>, Qos), String> {
    let qos = message.qos.min(terms.maximum_qos);
    let publish = PublishOut {
        topic: topic.as_bytes(),
        properties,
        payload: message.payload(),
        qos,
        retain: message.retain && terms.takes_retained,
        packet_id,
        expiry: message.seconds_left(now),
        ..PublishOut::default()
    };
    // The loop marker and the prefix must not make a message too large.
    let original = PublishOut { topic: message.topic_bytes(), properties: message.properties(), ..publish };
    let packet_len = codec::publish_len(Version::V5, &publish);
    let (length, most) = (codec::publish_len(Version::V5, &original).min(packet_len), terms.limits.max_packet_size);
    if length > most as usize {
        return Err(format!("it has {length} bytes, and `mqtt.max_packet_size` allows {most}"));
    }
    let mut packet = Vec::with_capacity(packet_len);
    if !codec::publish(&mut packet, Version::V5, &publish) {
        return Err("its topic is too long with the prefix".to_owned());
    }
    let max_user_properties = terms.limits.max_user_properties.saturating_add(1);
    let limits = codec::Limits { max_packet_size: u32::MAX, max_user_properties, ..terms.limits };
    codec::decode(Version::V5, &packet, &limits).map_err(|violation| violation.to_string())?;
    Ok((packet, qos))
}
