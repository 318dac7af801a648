//! Keeps a message for the sessions that move during a network partition, out of this node's sight.

use brokerd_base::registry::{event_order, is_sent_once};
use brokerd_base::router::{Chosen, ForGroup, LogEntry, Matches, Target};
use mqtt::MessageId;
use mqtt::message::SharedMessage;

use crate::worker::shard::Shard;

#[cold]
#[inline(never)]
pub(super) fn keep(shard: &mut Shard, message: &SharedMessage, matches: &mut Matches, key: u64) {
    serve_withdrawn_groups(shard, message, &mut matches.shared, key);
    if event_order(message.id).is_some() {
        return; // it could follow the event of a later connection
    }
    let mut position = message.id;
    if is_sent_once(position) {
        shard.last_sequence += 1;
        position = MessageId { origin: shard.shared.origin, worker: shard.worker, sequence: shard.last_sequence };
    }
    let is_expected = !matches.remote.intersection(shard.turn.away.union(shard.turn.flood)).is_empty();
    shard.shared.forward.log(LogEntry::new(position, message.clone(), key), is_expected);
}

/// The last member of such a group may be on any unreachable peer. The chosen peer passes the message on if it has none.
fn serve_withdrawn_groups(shard: &mut Shard, message: &SharedMessage, chosen: &mut Vec<Chosen>, key: u64) {
    let (flood, away) = (shard.turn.flood, shard.turn.away);
    let Some(peer) = flood.iter().chain(away.iter()).next() else { return };
    for group in shard.shared.forward.withdrawn_groups(message.topic()) {
        let has_away_member = || !shard.shared.index.groups().holders(&group).1.intersection(away).is_empty();
        if chosen.iter().any(|one| one.group == group) || has_away_member() {
            continue;
        }
        if flood.is_empty() {
            shard.keep_for_member(peer, message, ForGroup { group: group.clone(), key, hops: 0, floor: 0 });
        }
        chosen.push(Chosen { group, target: Target::There(peer) });
    }
}
