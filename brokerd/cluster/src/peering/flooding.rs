//! Keeps flooding cheap in a large cluster. A busy machine answers late, so leases end and every message goes to every
//! node. If each flooded message took its own frame and the names of all nodes, the machine would never recover.

use std::sync::Arc;

use brokerd_base::router::{Outbound, PeerSet, PeerSlot};
use proto::peer::Message;

use crate::members::core::Core;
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

    /// Tells the receiver which peers get the message by flooding.
    pub(crate) fn encode_flooded_peers(&self, flooded: PeerSet, message: &mut Message) {
        message.flooded_ids.reserve_exact(flooded.len() as usize);
        message.flooded_ids.extend(flooded.iter().map(|slot| self.hot.flood.id(slot)));
    }

    /// The other peers that got a message by flooding.
    pub(crate) fn other_flooded_peers(&self, message: &Message) -> Vec<(PeerSlot, Arc<str>)> {
        let is_listed = |slot| message.flooded_ids.contains(&self.hot.flood.id(slot));
        let peers = self.peers.lock();
        peers.values().filter(|peer| is_listed(peer.slot)).map(|peer| (peer.slot, peer.name.clone())).collect()
    }
}
