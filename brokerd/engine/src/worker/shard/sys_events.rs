//! Publishes the events of `sys.client_events`.

use std::sync::Arc;

use mqtt::Message;

use crate::worker::parts::presence::sys_events;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::Shard;
use crate::worker::shard::pipeline::{self, Origin};
use mqtt::session::EndCause;

/// `None` while these events are off. `end` is `None` for `connected`.
pub(super) fn prepare(shard: &Shard, slot: Slot, end: Option<EndCause>) -> Option<Message> {
    let entry = shard.sessions.at(slot).filter(|_| shard.shared.settings.sys_client_events)?;
    sys_events::message(&shard.shared.node, entry, end)
}

/// As in EMQX, an event has QoS 0, so nothing waits for it.
pub(super) fn publish(shard: &mut Shard, event: Option<Message>) {
    let Some(mut event) = event else { return };
    shard.begin_turn();
    shard.assign_id(&mut event);
    let (event, to_pause) = (Arc::new(event), shard.backpressure.slot_to_pause());
    let _ = pipeline::publish(shard, Origin::PresenceEvent { key: None }, &event, event.topic(), |_, _| None); // never refused
    shard.backpressure.set_slot_to_pause(to_pause);
}
