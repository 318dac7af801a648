//! Refuses the messages of a tenant that has reached `max_stored_bytes`, and still lets its clients empty their queues.

use brokerd_base::metrics::Counter;
use mqtt::packet::{Packet, Publish};
use mqtt::session::Event;
use mqtt::topic::is_delayed;
use mqtt::{Qos, ReasonCode, Version};

use crate::worker::parts::tenants::tenant::Tenant;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::Shard;
use crate::worker::turn::AckToken;

const LIMIT: &str = "its tenant has reached `max_stored_bytes`";

/// The deletion of a retained message frees storage, so it is allowed at any QoS.
pub(super) fn needs_storage(publish: &Publish<'_>) -> bool {
    let is_kept = if publish.retain { !publish.payload.is_empty() } else { publish.qos != Qos::AtMostOnce };
    is_kept || is_delayed(publish.topic)
}

/// Handles a PUBLISH of a client whose tenant is full, or that has a refused message.
#[cold]
pub(super) fn publish(shard: &mut Shard, slot: Slot, publish: Publish<'_>) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    let session = entry.handle(slot);
    let is_refused = shard.intake.rate_limits.is_storage_full(session) && needs_storage(&publish);
    let draining = shard.intake.rate_limits.draining.get(&session).copied();
    let must_drain = is_refused && entry.session.version() != Version::V5 && entry.has_messages();
    if publish.qos == Qos::AtMostOnce || !(draining.is_some() || must_drain) {
        return if is_refused {
            refuse(shard, session, publish)
        } else {
            shard.handle_packet(slot, Packet::Publish(publish))
        };
    }
    // MQTT 3 refuses by closing the connection. The client sends this message and all later ones again after that.
    if draining.is_none_or(|draining| draining.is_tenant_full) {
        count_refusal(shard, session, publish.topic);
    }
    if draining.is_none() {
        shard.drain_and_close(session, ReasonCode::QuotaExceeded, true);
    }
}

/// The session sees the message first, for its alias and its packet identifier.
fn refuse(shard: &mut Shard, session: SessionHandle, publish: Publish<'_>) {
    let packet = Packet::Publish(publish);
    shard.step_session(session.slot, |session, limits, now, out| session.packet(packet, limits, now, out));
    let Some(Event::Publish(message, token)) = shard.out.events.pop_if(|event| matches!(event, Event::Publish(..)))
    else {
        return shard.handle_events(session.slot);
    };
    shard.count_received(&message);
    shard.record_refusal_event(session.slot, &message, ReasonCode::QuotaExceeded);
    count_refusal(shard, session, message.topic());
    if token.is_some() {
        shard.refuse_publish(session, token.map(AckToken), ReasonCode::QuotaExceeded);
    }
}

pub(super) fn count_refusal(shard: &mut Shard, session: SessionHandle, topic: &str) {
    let Some(entry) = shard.sessions.get_mut(session) else { return };
    entry.history.record_refusal("publish", topic, "limit", LIMIT);
    shard.intake.rate_limits.tenant(session).into_iter().for_each(Tenant::count_refused_message);
    shard.counters.inc(Counter::MessagesDropped);
    shard.log().limit_exceeded(session.slot, "refused a message", LIMIT);
}

/// Whether an offline session must miss a QoS 0 message that `persistence.queue_qos0` would queue. Nothing can refuse it.
#[inline(never)]
pub(super) fn drops_qos0(shard: &Shard, entry: &Entry) -> bool {
    let tenants = &shard.shared.tenants;
    let is_dropped = tenants.has_full_storage() && tenants.refuse_if_full(entry.identity.tenant());
    if is_dropped {
        shard.counters.inc(Counter::DeliveryDropped);
        shard.counters.inc(Counter::DeliveryDroppedQos0);
    }
    is_dropped
}
