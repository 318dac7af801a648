//! Writes PUBLISH and acknowledgements for one client.

use super::aliases::{Aliases, TopicForm};
use super::connection::Connection;
use super::{Delivery, DropReason, LargePayload, Outputs};
use crate::codec::{self, PublishOut, Recipient};
use crate::packet::AckKind;
use crate::{PacketId, Qos, ReasonCode, Time, Version, bridge_header};

/// From this size on, payloads are not copied for each client. A payload of 1 MB for a thousand clients would take 1
/// GB.
const LARGE_PAYLOAD_SIZE: usize = 64 * 1024;

pub(super) fn send_ack(kind: AckKind, id: PacketId, reason: ReasonCode, to: Recipient, out: &mut Outputs) {
    codec::ack(&mut out.wire, to, kind, id, reason);
    out.tally.acks_sent[kind as usize] += 1;
    out.promises = true;
}

/// Returns false if the message exceeds the client's limit [MQTT-3.1.2-25], or if its topic could make the client
/// disconnect. It is then dropped and counts as acknowledged.
pub(super) fn send(
    delivery: &Delivery,
    packet_id: Option<PacketId>,
    dup: bool,
    connection: &mut Connection,
    now: Time,
    out: &mut Outputs,
) -> bool {
    match delivery.message.plain_properties() {
        Some(properties) if !connection.gets_bridge_header => {
            send_with_properties(properties, delivery, packet_id, dup, connection, now, out)
        }
        _ => send_filtered(delivery, packet_id, dup, connection, now, out),
    }
}

// Inlined, so that the usual delivery has no additional call.
#[inline(always)]
fn send_with_properties(
    properties: &[u8],
    delivery: &Delivery,
    packet_id: Option<PacketId>,
    dup: bool,
    connection: &mut Connection,
    now: Time,
    out: &mut Outputs,
) -> bool {
    let message = &delivery.message;
    let publish = PublishOut {
        topic: message.topic_bytes(),
        properties,
        payload: message.payload(),
        qos: delivery.qos,
        dup,
        retain: delivery.retain,
        packet_id,
        expiry: message.seconds_left(now),
        subscription_ids: delivery.tags.subscription_ids(),
        topic_alias: None,
    };
    let is_large = publish.payload.len() >= LARGE_PAYLOAD_SIZE;
    if !write(publish, is_large, connection, &mut out.wire) {
        // A topic outside the mountpoint does not exist for the client, so nothing is lost.
        let is_its_topic = connection.outbound_topics.as_ref().is_none_or(|it| it.unmount(publish.topic).is_some());
        if is_its_topic {
            out.drop_delivery(DropReason::TooLarge, delivery);
        }
        return false;
    }
    if is_large {
        out.large = Some(Box::new(LargePayload { message: message.clone(), at: out.wire.len(), written: 0 }));
    }
    out.tally.published[delivery.qos as usize] += 1;
    out.tally.payload_sent += message.payload().len() as u64;
    out.promises |= delivery.qos == Qos::ExactlyOnce;
    true
}

/// Adds the header for a bridge. Leaves out the properties with control characters, unless the client accepts them, and
/// drops the message if its topic has one.
#[cold]
#[inline(never)]
fn send_filtered(
    delivery: &Delivery,
    packet_id: Option<PacketId>,
    dup: bool,
    connection: &mut Connection,
    now: Time,
    out: &mut Outputs,
) -> bool {
    let with_header = connection.gets_bridge_header.then(|| bridge_header::prepend(delivery));
    let properties = with_header.as_deref().unwrap_or_else(|| delivery.message.properties());
    if connection.accepts_control_characters || !delivery.message.has_control_character() {
        return send_with_properties(properties, delivery, packet_id, dup, connection, now, out);
    }
    if delivery.message.has_control_character_in_topic() {
        out.drop_delivery(DropReason::ControlCharacter, delivery);
        return false;
    }
    let properties = codec::without_control_characters(properties);
    let is_sent = send_with_properties(&properties, delivery, packet_id, dup, connection, now, out);
    out.tally.properties_omitted += u64::from(is_sent && connection.version == Version::V5);
    is_sent
}

/// Writes a PUBLISH with the client's form of its topic, if it fits the client's limit.
#[inline(always)]
fn write(mut publish: PublishOut<'_>, is_large: bool, connection: &mut Connection, wire: &mut Vec<u8>) -> bool {
    let form = PacketForm { version: connection.version, limit: connection.maximum_packet_size, is_large };
    if let Some(topics) = &mut connection.outbound_topics {
        let Some(topic) = topics.unmount(publish.topic) else { return false };
        publish.topic = topic;
        if let Some(aliases) = &mut topics.aliases {
            return write_with_alias(&publish, form, aliases, wire);
        }
    }
    form.put(&publish, wire)
}

/// Uses the shortest form of the topic. Assigns no alias that would make the packet too large.
#[inline(never)]
fn write_with_alias(publish: &PublishOut<'_>, form: PacketForm, aliases: &mut Aliases, wire: &mut Vec<u8>) -> bool {
    match aliases.form_for(publish.topic) {
        TopicForm::Known(alias) => form.put(&PublishOut { topic: &[], topic_alias: Some(alias), ..*publish }, wire),
        TopicForm::NewAlias(alias) if form.put(&PublishOut { topic_alias: Some(alias), ..*publish }, wire) => {
            aliases.insert(publish.topic, alias);
            true
        }
        TopicForm::NewAlias(_) | TopicForm::Plain => form.put(publish, wire),
    }
}

#[derive(Clone, Copy)]
struct PacketForm {
    version: Version,
    /// The client's Maximum Packet Size.
    limit: u32,
    /// Whether to leave out the payload.
    is_large: bool,
}

impl PacketForm {
    #[inline(always)]
    fn put(self, publish: &PublishOut<'_>, wire: &mut Vec<u8>) -> bool {
        let Self { version, limit, is_large } = self;
        let fits = limit == u32::MAX || codec::publish_len(version, publish) <= limit as usize;
        fits && if is_large {
            codec::publish_head(wire, version, publish)
        } else {
            codec::publish(wire, version, publish)
        }
    }
}
