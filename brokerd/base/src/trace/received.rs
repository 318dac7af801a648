//! Describes the packets of a client. Passwords and authentication data are never shown.

use mqtt::packet::{Ack, AckKind, Connect, Packet, Publish};
use mqtt::{ReasonCode, Version};

use super::Fields;

pub fn describe_connect(connect: &Connect<'_>, fields: &mut Fields) {
    fields.text("packet", "CONNECT");
    fields.text("version", version_text(connect.version));
    fields.text_if("user", connect.username);
    fields.flag("password", connect.password.is_some()); // only whether there is one
    fields.flag("clean_start", connect.clean_start);
    fields.number("keep_alive", connect.keep_alive);
    fields.number_if("session_expiry", connect.session_expiry);
    fields.number_if("receive_maximum", Some(connect.receive_maximum).filter(|most| *most != u16::MAX));
    fields.number_if("maximum_packet_size", connect.maximum_packet_size);
    fields.number_if("topic_alias_maximum", Some(connect.topic_alias_maximum).filter(|most| *most != 0));
    fields.text_if("authentication_method", connect.authentication_method);
    fields.flag("bridge", connect.is_bridge);
    if let Some(will) = &connect.will {
        fields.text("will_topic", will.topic);
        fields.number("will_qos", will.qos as u8);
        fields.flag("will_retain", will.retain);
        fields.number_if("will_delay", Some(will.delay).filter(|delay| *delay != 0));
    }
}

pub(super) const fn version_text(version: Version) -> &'static str {
    match version {
        Version::V31 => "3.1",
        Version::V311 => "3.1.1",
        Version::V5 => "5.0",
    }
}

pub fn describe_packet(packet: &Packet<'_>, fields: &mut Fields) {
    match packet {
        Packet::Connect(again) => describe_connect(again, fields),
        Packet::Publish(one) => describe_publish(one, fields),
        Packet::Ack(one) => describe_ack(one, fields),
        Packet::Subscribe(subscribe) => {
            fields.text("packet", "SUBSCRIBE");
            fields.number("id", subscribe.packet_id.get());
            let filters = subscribe.filters().map(|one| format!("{} (qos {})", one.filter, one.options.qos as u8));
            fields.text("filters", summarize(filters));
            fields.number_if("subscription_id", subscribe.subscription_id);
        }
        Packet::Unsubscribe(unsubscribe) => {
            fields.text("packet", "UNSUBSCRIBE");
            fields.number("id", unsubscribe.packet_id.get());
            fields.text("filters", summarize(unsubscribe.filters().map(str::to_owned)));
        }
        Packet::PingReq => fields.text("packet", "PINGREQ"),
        Packet::Disconnect(disconnect) => {
            fields.text("packet", "DISCONNECT");
            fields.text("reason", disconnect_reason(disconnect.reason));
            fields.number_if("session_expiry", disconnect.session_expiry);
        }
        Packet::Auth(auth) => {
            fields.text("packet", "AUTH");
            fields.text("reason", auth.reason.text());
            fields.text_if("authentication_method", auth.method);
        }
    }
}

/// The text for the reason of a DISCONNECT, where 0 has another meaning than elsewhere.
#[must_use]
pub const fn disconnect_reason(reason: ReasonCode) -> &'static str {
    match reason {
        ReasonCode::Success => "normal disconnection",
        other => other.text(),
    }
}

/// The first items of a list, which may have many thousands, and the number of the others.
pub(super) fn summarize(mut all: impl Iterator<Item = String>) -> String {
    const MAX_ITEMS: usize = 16;
    let text = all.by_ref().take(MAX_ITEMS).collect::<Vec<_>>().join(", ");
    let more = all.count();
    if more == 0 { text } else { format!("{text} and {more} more") }
}

fn describe_publish(publish: &Publish<'_>, fields: &mut Fields) {
    fields.text("packet", "PUBLISH");
    fields.text_if("topic", Some(publish.topic).filter(|topic| !topic.is_empty()));
    fields.number_if("topic_alias", publish.topic_alias);
    fields.number("qos", publish.qos as u8);
    fields.number_if("id", publish.packet_id.map(std::num::NonZero::get));
    fields.flag("retain", publish.retain);
    fields.flag("dup", publish.dup);
    fields.number_if("expiry", publish.expiry);
    fields.payload(publish.payload);
}

fn describe_ack(ack: &Ack<'_>, fields: &mut Fields) {
    let name = match ack.kind {
        AckKind::PubAck => "PUBACK",
        AckKind::PubRec => "PUBREC",
        AckKind::PubRel => "PUBREL",
        AckKind::PubComp => "PUBCOMP",
    };
    fields.text("packet", name);
    fields.number("id", ack.packet_id.get());
    fields.text_if("reason", (ack.reason != ReasonCode::Success).then(|| ack.reason.text()));
}
