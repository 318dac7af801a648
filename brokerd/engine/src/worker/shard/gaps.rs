//! Opens the gaps of sessions, and keeps their records up to date. `transfer::catch_up` fills the gaps.

use std::collections::BTreeSet;

use brokerd_base::metrics::Counter;
use brokerd_base::router::NodeTag;
use mqtt::MessageId;

use crate::worker::mailbox::command::Task;
use crate::worker::parts::takeover::arrivals::Arrival;
use crate::worker::parts::takeover::gaps::NodeGaps;
use crate::worker::parts::takeover::watermarks::Watermarks;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::Shard;

/// The last argument is [`Arrival::received_from`] that node.
pub(crate) fn open(
    shard: &mut Shard,
    node: NodeTag,
    session: SessionHandle,
    (marks, received): (Watermarks, BTreeSet<MessageId>),
) {
    tracing::debug!(client = &*shard.sessions.client_id(session.slot), ?node, "a session needs a partition log");
    let has_task = shard.arrivals.gaps().for_node(node).is_some();
    if !shard.arrivals.gaps().open(node, session, marks, received) {
        shard.counters.inc(Counter::LateMessagesMissed);
        return shard
            .log()
            .node_limit("sessions that moved in a partition", "a worker waits for 1,048,576 logs at most");
    }
    shard.save_session(session.slot);
    if !has_task {
        shard.shared.mailboxes.get(shard.worker).spawn(Task::ReadLog(node));
    }
}

/// Opens the gaps that a stored record lists.
pub(super) fn restore(shard: &mut Shard, slot: Slot, marks: &[MessageId]) {
    if marks.is_empty() || shard.shared.mode.has_replicas() {
        return;
    }
    let Some(session) = shard.sessions.handle(slot) else { return };
    let arrival = Arrival::with_gaps(marks);
    for node in arrival.unreachable() {
        open(shard, node, session, arrival.received_from(node));
    }
}

/// For a session that takes no more routed messages: opens a gap for each node that this one cannot reach.
pub(super) fn open_for_unreachable(shard: &mut Shard, slot: Slot) {
    let Some(session) = shard.sessions.handle(slot) else { return };
    let received = Arrival::with_gaps(&shard.watermarks_of(slot));
    for node in shard.shared.forward.unreachable(0) {
        if !shard.arrivals.gaps().open_nodes(session).any(|other| other == node) {
            open(shard, node, session, received.received_from(node));
        }
    }
}

/// For a session that has arrived from a shared store: opens a gap for each node that may lack this `version` of the
/// routes. A log that the session has read before its node had these routes is read again.
pub(crate) fn open_for_routes(shard: &mut Shard, session: SessionHandle, version: u64, dead: Option<NodeTag>) {
    if shard.sessions.get(session).is_none_or(|entry| entry.is_departing) {
        return;
    }
    if shard.arrivals.gaps().read_again(session) {
        shard.save_session(session.slot);
    }
    for node in shard.shared.forward.unreachable(version) {
        if Some(node) != dead && !shard.arrivals.gaps().has(node, session) {
            let received = shard.arrivals.get(session).map(|arrival| arrival.received_from(node));
            open(shard, node, session, received.unwrap_or_default());
        }
    }
}

/// Removes the gaps from the records that are filled or have expired.
pub(crate) fn save_closed(shard: &mut Shard, node: NodeTag) {
    for session in shard.arrivals.gaps().for_node(node).map(NodeGaps::take_closed).unwrap_or_default() {
        let Some(entry) = shard.sessions.get(session) else { continue };
        if entry.is_superseded() {
            shard.shared.superseded.notify_one();
        }
        shard.save_session(session.slot);
    }
}

pub(crate) fn needs_log(shard: &mut Shard, node: NodeTag) -> bool {
    shard.arrivals.gaps().for_node(node).is_some_and(|source| source.needs_log())
}
