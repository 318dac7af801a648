//! Rescues the messages of a connection that ends while it waits for a permission. Without that wait, the worker would have
//! read them already.

use std::sync::Arc;

use brokerd_base::metrics::Metric;
use mqtt::codec::{self, Framed};
use mqtt::packet::{Packet, Publish};
use mqtt::session::{Closing, Event, Outputs};
use mqtt::{Qos, ReasonCode};

use crate::worker::deliver::undecided;
use crate::worker::sessions::connection::Conn;
use crate::worker::shard::Shard;
use crate::worker::shard::rewrite::Who;
use crate::worker::shard::undecided::{Kind, Publication};

/// The most reads of the socket, because a connected client can go on sending.
const MAX_READS: usize = 32;
const READ_BYTES: usize = 64 << 10;

pub(super) fn rescue(shard: &mut Shard, slot: u32, closing: Closing) {
    // Such a client is shut out, or may have sent newer messages to another node.
    let is_unwanted = matches!(
        closing,
        Closing::Violation(_)
            | Closing::Server(ReasonCode::NotAuthorized | ReasonCode::QuotaExceeded | ReasonCode::ServerBusy)
    );
    let Some(entry) = shard.sessions.at_mut(slot) else { return };
    let Some(conn) = entry.conn.as_mut().filter(|conn| conn.is_asking && !is_unwanted) else { return };
    let mut limits = shard.shared.settings.decode;
    limits.max_packet_size = conn.connected.through().max_packet_size().unwrap_or(limits.max_packet_size);
    let (bytes, version, mut out) = (unread(conn), entry.session.version(), Outputs::default());
    let mut rest = &bytes[..];
    while let Ok(Framed::Packet { len }) = codec::frame(rest, Some(version), &limits)
        && let Ok(packet) = codec::decode(version, &rest[..len], &limits)
        && handle(shard, slot, packet, &mut out)
    {
        rest = &rest[len..];
    }
}

fn unread(conn: &mut Conn) -> Vec<u8> {
    let mut bytes = conn.partial.as_mut().map(|partial| std::mem::take(&mut partial.bytes)).unwrap_or_default();
    let mut buffer = vec![0; READ_BYTES];
    for _ in 0..MAX_READS {
        let Ok(taken) = conn.transport.try_read(&mut buffer) else { break };
        bytes.extend_from_slice(&buffer[..taken.bytes]);
    }
    bytes
}

/// Returns whether later packets count.
fn handle(shard: &mut Shard, slot: u32, packet: Packet<'_>, out: &mut Outputs) -> bool {
    let Some(entry) = shard.sessions.at_mut(slot) else { return false };
    let (client_id, now) = (entry.session.client_id().clone(), shard.turn.now);
    let publish = match packet {
        Packet::Publish(publish) => publish,
        Packet::Disconnect(_) => {
            entry.session.packet(packet, &shard.limits, now, out);
            if matches!(out.events.pop(), Some(Event::Close(Closing::Normal))) {
                shard.delete_will(slot);
            }
            return false;
        }
        _ => return true,
    };
    if shard.limits.capabilities.max_qos < publish.qos {
        return false;
    }
    // Nobody gets an acknowledgement, so the session sees QoS 0.
    let rewritten = shard.shared.rewrite.name(publish.topic, Who { client_id: &client_id, username: entry.username() });
    let topic = rewritten.as_deref().unwrap_or(publish.topic);
    let plain = Publish { topic, qos: Qos::AtMostOnce, packet_id: None, ..publish };
    entry.session.packet(Packet::Publish(plain), &shard.limits, now, out);
    let Some(Event::Publish(message, _)) = out.events.pop() else { return false };
    // The client of a persistent session sends it again, and it must arrive only once.
    if publish.qos == Qos::ExactlyOnce && (entry.session.expiry() > 0 || publish.dup) {
        return true;
    }
    let (mut message, identity) = (Arc::unwrap_or_clone(message), entry.identity.clone());
    message.qos = publish.qos;
    shard.counters.inc(Metric::MessagesReceived);
    undecided::postpone(shard, &client_id, Publication { kind: Kind::Last, message, identity, since: now });
    true
}
