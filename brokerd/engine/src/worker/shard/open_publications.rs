//! The QoS 2 messages of a departing session that are still being routed. Its client repeats them on the next node. With
//! their identifiers, that node would acknowledge a message that a receiver refuses. Without, it would route them again.

use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;

/// Milliseconds for which a move waits for the receivers, in a cluster without replicas.
const ROUTING_TIMEOUT: u64 = 1_000;
/// The same if the receivers are at most slow: they are on this node, or no link has failed.
const SLOW_ROUTING_TIMEOUT: u64 = 5_000;

/// Whether the session must stay, after its move has waited for so many milliseconds.
pub(super) fn must_wait(shard: &Shard, session: SessionHandle, waited: u64) -> bool {
    let Some(entry) = shard.sessions.get(session) else { return false };
    if entry.session.owed() == 0 {
        return false;
    }
    // With replicas, the barrier of a move waits for the same rows of the outbox.
    if shard.turn.service.is_replicated() {
        return true;
    }
    let is_slow =
        !shard.journal.moves.is_store_shared && (entry.session.has_undecided_stored_id() || shard.reaches_all_peers());
    waited < if is_slow { SLOW_ROUTING_TIMEOUT } else { ROUTING_TIMEOUT }
}
