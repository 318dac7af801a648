//! Repeats the wills that a crash has interrupted, and spares a queue the repeats of messages that it has.
//! docs/contributing/decisions/0073-a-will-keeps-its-source-until-it-is-safe.md

use std::borrow::Cow;
use std::sync::Arc;

use brokerd_access::auth::{CacheView, Identity, RecheckVerdict};
use brokerd_base::registry::{Service, group_hash, is_delayed, is_will};
use brokerd_base::router::{GroupDelivery, Matches, Outbound, Subscriber, publisher_key};
use mqtt::message::SharedMessage;
use mqtt::{Message, MessageId, Qos};
use store::QueuedIds;

use crate::worker::parts::outbox::{OutboxRow, Receivers};
use crate::worker::parts::queued_wills::WillReceiver;
use crate::worker::parts::rule_runner::Sender;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::groups::FIRST_HOP_OF_MOVE;
use crate::worker::shard::pipeline::Author;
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
        let receivers = Receivers::Peers { key_for_groups: is_interrupted.then_some(key) };
        shard.outbox.push(OutboxRow { message, receivers, batch: None });
        shard.route_outbox();
    } else if is_interrupted {
        repeat_for_peers(shard, &message);
        repeat_for_groups(shard, &message, key);
    }
    is_replicated || is_interrupted
}

/// Like [`complete_broadcast`], for a will or a delayed message. Its outputs may not have left its node either.
pub(super) fn complete_will(shard: &mut Shard, client_id: &str, identity: &Identity, will: &Message) -> bool {
    let sender = match Author::of(client_id, identity) {
        Author::Client(..) => {
            // A will also counts as seen if this node has denied it.
            let verdict = shard.authorizer.recheck_publication(client_id, identity, will, CacheView::default());
            if !matches!(verdict, RecheckVerdict::Allow | RecheckVerdict::Ask(_)) {
                return false;
            }
            Some(Sender::Offline(client_id, identity))
        }
        Author::Operator => Some(Sender::Operator),
        Author::Rule => None,
    };
    if !complete_broadcast(shard, will, publisher_key(client_id)) {
        return false;
    }
    if let Some(mut ruled) = sender.and_then(|sender| shard.run_rules(will, will.topic(), sender)) {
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

/// Only the failed node knew which members it had chosen. So a group may get the message on two nodes.
pub(super) fn repeat_for_groups(shard: &mut Shard, message: &SharedMessage, key: u64) {
    let mut groups = Vec::new();
    shard.choose_members(message.topic(), None, Some(key), shard.turn.up.union(shard.turn.down), &mut groups);
    for chosen in groups {
        let for_group = GroupDelivery { group: chosen.group, key, hops: 0, floor: 0 };
        if is_repeated_job(shard, message.id, &for_group) {
            continue;
        }
        if shard.turn.service == Service::Serving {
            // The outbox would give it a new id, which the member's node would not recognize.
            shard.choose_other_member(message, &for_group, None);
        } else {
            shard.redispatch(message, &for_group, None); // it may have to wait for an offline store
        }
    }
}

/// `None` unless this node has recently loaded a store that was full.
#[inline]
pub(super) fn queued_ids(shard: &Shard) -> Option<&QueuedIds> {
    shard.shared.store.as_deref().and_then(store::Store::queued_ids)
}

/// Whether [`drop_repeats`] has to see a message.
#[inline]
pub(super) fn may_be_repeat(shard: &Shard, id: MessageId) -> bool {
    has_source(id) || queued_ids(shard).is_some()
}

/// The subscribers whose queues have not had a message. The caller must deliver it to them.
pub(super) fn drop_repeats<'a>(shard: &Shard, message: &Message, all: &'a [Subscriber]) -> Cow<'a, [Subscriber]> {
    let loaded = queued_ids(shard).filter(|queued| queued.is_in_any_session(message.id));
    let is_tracked = is_tracked(message);
    if loaded.is_none() && !is_tracked {
        return Cow::Borrowed(all);
    }
    let mut lacking = Vec::with_capacity(all.len());
    for of_session in all.chunk_by(|one, next| one.session == next.session) {
        let slot = Slot(of_session[0].session);
        let Some(entry) = shard.sessions.at(slot) else { continue };
        if loaded.zip(entry.sid()).is_some_and(|(loaded, sid)| loaded.is_in_session(message.id, sid)) {
            continue;
        }
        if is_tracked && is_queuing(entry) {
            let receiver = WillReceiver::Session { worker: shard.worker, session: entry.handle(slot) };
            if shard.shared.queued_wills.contains(message.id, receiver) {
                continue;
            }
            shard.shared.queued_wills.insert(message.id, receiver);
        }
        lacking.extend_from_slice(of_session);
    }
    Cow::Owned(lacking)
}

const fn has_source(id: MessageId) -> bool {
    is_will(id) || is_delayed(id)
}

fn is_tracked(message: &Message) -> bool {
    has_source(message.id) && message.qos != Qos::AtMostOnce
}

/// A duplicate displaces nothing for a client that keeps up.
fn is_queuing(entry: &Entry) -> bool {
    !entry.is_departing && (entry.conn.is_none() || entry.session.has_backlog())
}

/// Whether a member on this node has had the job. A job that moves has left that member.
#[inline]
pub(super) fn is_repeated_job(shard: &Shard, id: MessageId, for_group: &GroupDelivery) -> bool {
    may_be_repeat(shard, id) && for_group.hops < FIRST_HOP_OF_MOVE && has_group_had(shard, id, &for_group.group)
}

#[cold]
fn has_group_had(shard: &Shard, id: MessageId, group: &Arc<str>) -> bool {
    queued_ids(shard).is_some_and(|queued| queued.groups_with(id).contains(group))
        || has_source(id) && shard.shared.queued_wills.contains(id, WillReceiver::Group(group_hash(group)))
}

/// Call this when a member or the outbox takes a job.
#[inline]
pub(crate) fn record_job(shard: &Shard, job: &Message, group: &str) {
    if is_tracked(job) {
        shard.shared.queued_wills.insert(job.id, WillReceiver::Group(group_hash(group)));
    }
}
