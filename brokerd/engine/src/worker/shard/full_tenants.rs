//! Refuses the messages of a tenant that has reached `max_stored_bytes`, and still lets its clients empty their queues.

use std::time::Duration;

use counters::internal::Counter;
use mqtt::packet::{Packet, Publish};
use mqtt::session::{Closing, Event};
use mqtt::topic::is_delayed;
use mqtt::{Qos, ReasonCode, Version};

use crate::worker::mailbox::command::Command;
use crate::worker::parts::tenants::tenant::Tenant;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::Shard;
use crate::worker::turn::AckToken;

const LIMIT: &str = "its tenant has reached `max_stored_bytes`";
/// The milliseconds for which a refused MQTT 3 client may go on receiving its queue.
const DRAIN_TIME: u64 = 10_000;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The deletion of a retained message frees storage, so it is allowed at any QoS.
pub(super) fn needs_storage(publish: &Publish<'_>) -> bool {
    let is_kept = if publish.retain { !publish.payload.is_empty() } else { publish.qos != Qos::AtMostOnce };
    is_kept || is_delayed(publish.topic)
}

pub(super) fn is_full(shard: &Shard, session: SessionHandle) -> bool {
    shard.intake.rate_limits.tenant(session).is_some_and(Tenant::is_storage_full)
}

/// Handles a PUBLISH of a client whose tenant is full, or that has a refused message.
#[cold]
pub(super) fn publish(shard: &mut Shard, slot: Slot, publish: Publish<'_>) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    let session = entry.handle(slot);
    let is_refused = is_full(shard, session) && needs_storage(&publish);
    let is_draining = shard.intake.rate_limits.draining.contains_key(&session);
    let must_drain = is_refused && entry.session.version() != Version::V5 && has_messages(entry);
    if publish.qos == Qos::AtMostOnce || !(is_draining || must_drain) {
        return if is_refused {
            refuse(shard, session, publish)
        } else {
            shard.handle_packet(slot, Packet::Publish(publish))
        };
    }
    // MQTT 3 refuses by closing the connection. The client sends this message and all later ones again after that.
    count_refusal(shard, session, publish.topic);
    if !is_draining {
        shard.intake.rate_limits.draining.insert(session, shard.turn.now.after_millis(DRAIN_TIME));
        shard.schedule(CHECK_INTERVAL, Command::CheckDraining(session));
    }
}

fn has_messages(entry: &Entry) -> bool {
    let (in_flight, _, queued, _) = entry.session.depths();
    in_flight + queued > 0
}

/// Handles the timer of a client whose refusal waits for its queue.
pub(super) fn check_draining(shard: &mut Shard, session: SessionHandle) {
    shard.begin_turn();
    let Some(until) = shard.intake.rate_limits.draining.get(&session) else { return };
    if shard.turn.now < *until && is_full(shard, session) && shard.sessions.get(session).is_some_and(has_messages) {
        return shard.schedule(CHECK_INTERVAL, Command::CheckDraining(session));
    }
    shard.close(session.slot, Closing::Server(ReasonCode::QuotaExceeded));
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
    shard.counters.count(Counter::MessagesDropped);
    shard.log().limit_exceeded(session.slot, "refused a message", LIMIT);
}

/// Whether an offline session must miss a QoS 0 message that `persistence.queue_qos0` would queue. Nothing can refuse it.
#[inline(never)]
pub(super) fn drops_qos0(shard: &Shard, entry: &Entry) -> bool {
    let tenants = &shard.shared.tenants;
    let is_dropped = tenants.has_full_storage() && tenants.refuse_if_full(entry.identity.tenant());
    if is_dropped {
        shard.counters.count(Counter::DeliveryDropped);
        shard.counters.count(Counter::DeliveryDroppedQos0);
    }
    is_dropped
}
