//! Keeps a publication for the peers that cannot get it now: in their queues, or in the partition log.

use std::sync::Arc;

use brokerd_base::registry::{event_order, is_sent_once};
use brokerd_base::router::{GroupDelivery, GroupTarget, LogEntry, Matches, Outbound, PeerSet, Share, Target};
use mqtt::MessageId;
use mqtt::message::SharedMessage;

use crate::worker::shard::Shard;
use crate::worker::shard::route::Envelope;

impl Shard {
    /// Queues a message for the sessions of peers that are down. Returns those that may have plain subscribers.
    #[cold]
    pub(super) fn queue_for_down_peers(&mut self, envelope: &Envelope<'_>, matches: &mut Matches, key: u64) -> PeerSet {
        let Envelope { message, publisher, .. } = *envelope;
        let retained_at = envelope.retained_at.unwrap_or(0);
        self.queue_for_down_members(message, key, &mut matches.shared);
        let served = || matches.shared.iter().map(|chosen| chosen.group.clone()).collect();
        let unmet = down_peers_without_routes(self);
        let peers = matches.remote.intersection(self.turn.down).union(unmet);
        for peer in peers.iter() {
            let share = match unmet.contains(peer) {
                // Its groups are unknown here, as those of a flooded peer are.
                true => Some(Share { served: served(), flooded: unmet, key, ..Share::default() }),
                false => publisher.map(|key| Share { key, ..Share::default() }),
            };
            let share = share.map(Arc::new);
            self.turn.push_to_peer(peer, Outbound { message: message.clone(), ticket: None, share, retained_at });
            self.flush_soon();
        }
        peers
    }

    #[cold]
    #[inline(never)]
    pub(super) fn log_for_partition(&mut self, message: &SharedMessage, matches: &mut Matches, key: u64) {
        self.serve_withdrawn_groups(message, &mut matches.shared, key);
        if event_order(message.id).is_some() {
            return; // a replayed event could follow the event of a later connection
        }
        let mut position = message.id;
        if is_sent_once(position) {
            self.last_sequence += 1;
            position = MessageId { origin: self.shared.origin, worker: self.worker, sequence: self.last_sequence };
        }
        let wanting = matches.remote.intersection(self.turn.down.union(self.turn.flood));
        let is_expected = is_sent_once(message.id)
            || self.shared.index.peers_with_only_histories(message.topic(), wanting) != wanting;
        self.shared.forward.log(LogEntry::new(position, message.clone(), key), is_expected);
    }

    /// The last member of such a group may be on any unreachable peer. The chosen peer passes the message on if it has none.
    fn serve_withdrawn_groups(&mut self, message: &SharedMessage, chosen: &mut Vec<GroupTarget>, key: u64) {
        let (flood, away) = (self.turn.flood, self.turn.down);
        let Some(peer) = flood.iter().chain(away.iter()).chain(self.shared.forward.held().iter()).next() else {
            return;
        };
        for group in self.shared.forward.withdrawn_groups(message.topic()) {
            let has_away_member = || !self.shared.index.groups().holders(&group).1.intersection(away).is_empty();
            if chosen.iter().any(|one| one.group == group) || has_away_member() {
                continue;
            }
            if flood.is_empty() {
                let for_group = GroupDelivery { group: group.clone(), key, hops: 0, floor: 0 };
                self.queue_for_peer_member(peer, message, for_group);
            }
            chosen.push(GroupTarget { group, target: Target::There(peer) });
        }
    }
}

/// The peers that are down in this turn, and need every message. A peer that has returned meanwhile no longer counts as
/// unmet, but its routes have not arrived yet.
pub(super) fn down_peers_without_routes(shard: &Shard) -> PeerSet {
    let unmet = shard.shared.forward.unmet(); // a returning peer is up before it leaves this set
    unmet.union(shard.shared.forward.up()).intersection(shard.turn.down)
}
