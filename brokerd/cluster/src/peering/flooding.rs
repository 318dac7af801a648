//! Keeps flooding cheap in a large cluster. A busy machine answers late, so leases end and every message goes to every
//! node. If each flooded message took its own frame and the names of all nodes, the machine would never recover.

use std::sync::Arc;

use brokerd_base::router::{Outbound, PeerSet, PeerSlot};
use proto::peer::Message;

use crate::members::core::Core;
use crate::messages::flood::node_id;
use crate::routes::coalesce;

impl Core {
    /// Whether these messages may wait for the next frame, or for the next lease request.
    pub(crate) fn may_batch(&self, batch: &[Outbound]) -> bool {
        let is_guess = |one: &Outbound| one.retained_at == 0 && one.share.as_ref().is_some_and(|share| share.is_guess);
        !batch.is_empty() && batch.iter().all(is_guess) && coalesce::should_batch(self.hot.up_peers().len())
    }

    pub(crate) fn send_batched(&self, peer: PeerSlot) {
        if self.hot.flood.set_batched(peer, false) {
            self.hot.queue_notify(peer).notify_one();
        }
    }

    /// Tells `receiver` which peers get the message by flooding.
    pub(crate) fn encode_flooded_peers(&self, receiver: PeerSlot, flooded: PeerSet, message: &mut Message) {
        let flood = &self.hot.flood;
        if flood.supports_node_ids(receiver) {
            message.flooded_ids.reserve_exact(flooded.len() as usize);
            message.flooded_ids.extend(flooded.iter().map(|slot| flood.id(slot)));
        } else {
            message.flooded = self.names(flooded);
        }
    }

    /// The other peers that got a message by flooding.
    pub(crate) fn other_flooded_peers(&self, message: &Message) -> Vec<(PeerSlot, Arc<str>)> {
        let ids: Vec<u64> =
            message.flooded.iter().map(|name| node_id(name)).chain(message.flooded_ids.clone()).collect();
        let is_listed = |slot| ids.contains(&self.hot.flood.id(slot));
        let peers = self.peers.lock();
        peers.values().filter(|peer| is_listed(peer.slot)).map(|peer| (peer.slot, peer.name.clone())).collect()
    }
}
