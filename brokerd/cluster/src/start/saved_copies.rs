//! Follows the copies that this node keeps for full peers, so that they can be saved against a power cut of all nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use brokerd_base::router::Outbound;

use super::Cluster;
use super::saved_queues::encode_queues;
use crate::members::core::Core;
use crate::members::partitions;

pub struct SavedCopies {
    core: Arc<Core>,
    by_peer: BTreeMap<Arc<str>, Vec<Outbound>>,
}

impl SavedCopies {
    /// `None` with replicas or a shared store.
    #[must_use]
    pub fn new(cluster: &Cluster) -> Option<Self> {
        let core = cluster.shared.core.clone();
        partitions::has_only_own_store(&core).then(|| Self { core, by_peer: BTreeMap::new() })
    }

    /// Returns whether the copies have changed.
    pub fn refresh(&mut self) -> bool {
        let mut has_changed = false;
        let mut earlier = std::mem::take(&mut self.by_peer);
        for peer in self.core.all_peers() {
            let before = earlier.remove(&peer.name).unwrap_or_default();
            let (now, _) = self.core.hot.with_queue(peer.slot, |queue| {
                // The copies for a peer that went down are back in its queue.
                let is_requeued = !self.core.hot.up_peers().contains(peer.slot) || queue.has_backlog();
                (!is_requeued || queue.is_empty()).then(|| queue.kept_messages())
            });
            let id = |one: &Outbound| one.message.id;
            has_changed |= now.as_ref().is_some_and(|now| now.iter().map(id).ne(before.iter().map(id)));
            self.by_peer.insert(peer.name.clone(), now.unwrap_or(before));
        }
        has_changed || earlier.values().any(|copies| !copies.is_empty())
    }

    /// In the format of the saved queues. `None` if there are no copies.
    #[must_use]
    pub fn to_bytes(&self) -> Option<Vec<u8>> {
        encode_queues(&self.core, &self.by_peer)
    }
}
