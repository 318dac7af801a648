//! Repeats the wills that a crash has interrupted, and spares a queue the repeats of messages that it has.
//! docs/contributing/decisions/0072-a-will-keeps-its-source-until-it-is-safe.md

use std::sync::Arc;

use brokerd_access::auth::{CacheView, Identity, RecheckVerdict};
use brokerd_base::router::{GroupDelivery, Matches, Outbound, Subscriber, publisher_key};
use mqtt::message::SharedMessage;
use mqtt::{Message, MessageId, Qos};
use store::internal::QueuedIds;

use crate::worker::parts::outbox::{OutboxRow, Receivers};
use crate::worker::parts::rule_runner::Sender;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, pipeline};

/// Takes a will or last event that this node has held for a failed node, which may have sent it to some nodes only.
/// Returns whether this node has received it. The message then goes to the other nodes, which drop duplicates.
pub(super) fn complete_broadcast(shard: &mut Shard, message: &Message, key: u64) -> bool {
    if !shard.shared.cluster.has_seen(message.id) {
        return false;
    }
    let is_replicated = shard.turn.service.is_replicated();
    let is_interrupted = message.qos != Qos::AtMostOnce && shard.shared.forward.is_from_failed_peer(message.id);
    let message = Arc::new(message.clone());
    if is_replicated {
        shard.outbox.push(OutboxRow { message: message.clone(), receivers: Receivers::Peers, batch: None });
        shard.route_outbox();
    } else if is_interrupted {
        repeat_for_peers(shard, &message);
    }
    if is_interrupted {
        repeat_for_groups(shard, &message, key);
    }
    is_replicated || is_interrupted
}

/// Like [`complete_broadcast`], for a will. Its outputs may not have left its node either.
pub(super) fn complete_will(shard: &mut Shard, client_id: &str, identity: &Identity, will: &Message) -> bool {
    // A will also counts as seen if this node has denied it.
    let verdict = shard.authorizer.recheck_publication(client_id, identity, will, CacheView::default());
    let is_allowed = matches!(verdict, RecheckVerdict::Allow | RecheckVerdict::Ask(_));
    if !is_allowed || !complete_broadcast(shard, will, publisher_key(client_id)) {
        return false;
    }
    if let Some(mut ruled) = shard.run_rules(will, will.topic(), Sender::Offline(client_id, identity)) {
        pipeline::mark_outputs_unrepeatable(&mut ruled);
        pipeline::route_only_outputs(shard, *ruled, None);
    }
    true
}

fn repeat_for_peers(shard: &mut Shard, message: &SharedMessage) {
    let mut matches = Matches::default();
    shard.shared.index.matches(message.topic(), &mut matches);
    let peers = matches.remote.intersection(shard.turn.up.union(shard.turn.down)).union(shard.turn.flood);
    let outbound = Outbound { message: message.clone(), ticket: None, share: None, retained_at: 0 };
    peers.iter().for_each(|peer| shard.turn.push_to_peer(peer, outbound.clone()));
    shard.shared.forward.repeat_if_interrupted(outbound);
    shard.flush_soon();
}

/// Only the failed node knew which members it had chosen. So a group may get the message twice.
fn repeat_for_groups(shard: &mut Shard, message: &SharedMessage, key: u64) {
    let mut groups = Vec::new();
    shard.choose_members(message.topic(), None, Some(key), shard.turn.up.union(shard.turn.down), &mut groups);
    for chosen in groups {
        shard.redispatch(message, &GroupDelivery { group: chosen.group, key, hops: 0, floor: 0 }, None);
    }
}

/// `None` unless this node has recently loaded a store that was full.
#[inline]
pub(super) fn queued_ids(shard: &Shard) -> Option<&QueuedIds> {
    shard.shared.store.as_deref().and_then(store::internal::queued_ids)
}

/// The subscribers whose loaded queues lacked a message. `None` stands for all of them.
pub(super) fn lacking(shard: &Shard, id: MessageId, subscribers: &[Subscriber]) -> Option<Vec<Subscriber>> {
    let queued = queued_ids(shard).filter(|queued| queued.is_in_any_session(id))?;
    let lacks = |one: &&Subscriber| {
        let sid = shard.sessions.at(Slot(one.session)).and_then(|entry| entry.sid());
        sid.is_none_or(|sid| !queued.is_in_session(id, sid))
    };
    Some(subscribers.iter().filter(lacks).copied().collect())
}
