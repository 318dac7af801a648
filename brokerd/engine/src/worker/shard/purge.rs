//! Empties the queue of a client for an operator. The session and its subscriptions stay.

use brokerd_base::metrics::Counter;

use crate::worker::sessions::table::Slot;
use crate::worker::shard::Shard;
use store::DropCause;

/// Removes up to `most` queued messages, and those in flight to an offline client. A connected client has got those, and its
/// acknowledgements must still find them. Returns the numbers of both kinds.
pub(crate) fn purge(shard: &mut Shard, slot: Slot, most: usize) -> (usize, usize) {
    shard.begin_turn();
    let is_offline = shard.sessions.at(slot).is_some_and(|entry| entry.conn.is_none());
    let (mut queued, mut in_flight) = (0, 0);
    shard.step_session(slot, |session, _, _, out| {
        queued = session.purge_queued(most, out);
        if is_offline {
            in_flight = session.purge_in_flight(out);
        }
        out.fills = true; // publishers may wait for this queue
    });
    let count = (queued + in_flight) as u64;
    if let Some(entry) = shard.sessions.at_mut(slot) {
        entry.history.add_dropped(DropCause::Purged, count, None);
    }
    shard.counters.add(Counter::DeliveryDropped, count);
    shard.counters.add(Counter::DroppedPurged, count);
    shard.save_session(slot);
    (queued, in_flight)
}
