//! The routes and the queue of a fenced node while its replica is imported. Only messages for the sessions in that
//! replica wait for the import.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::router::{
    Index, Matches, Outbound, Outcome, PeerSlot, Weight, is_full_queue_filter, is_full_store_filter,
};
use mqtt::Qos;
use mqtt::message::SharedMessage;

use super::core::Core;
use crate::messages::queue::{Queue, ReleaseOutcome};
use crate::routes::peer_index::PeerIndex;

/// A group prefers any connected member to this one.
const OFFLINE_MEMBER: Weight = Weight { ready: 0, online: 0, total: 1 };

impl Core {
    /// Adds a page of the replica's filters to the routes of `node`. That node may have confirmed subscriptions whose
    /// routes never arrived here. Pages may be repeated.
    pub(crate) fn seal_routes(&self, node: &str, mut filters: Vec<String>, is_last: bool) {
        let slot = self.agreed.lock().sealed_filters_mut(node, self.hot.failing_over_peers()).map(|(slot, _)| slot);
        let Some(slot) = slot.filter(|slot| !self.hot.sealed_peers().contains(*slot)) else { return };
        let index = PeerIndex { global: &self.parts.index, peer: slot };
        filters.retain(|filter| mqtt::topic::valid_filter(filter) && !is_full_queue_filter(filter));
        let mut exact = Vec::with_capacity(filters.len());
        filters.retain(|filter| index.fingerprint(filter).map(|fingerprint| exact.push(fingerprint)).is_none());
        index.global.add_fingerprints(&exact, slot);
        filters.iter().for_each(|filter| index.set(filter, Some(OFFLINE_MEMBER)));
        let sealed =
            self.agreed.lock().sealed_filters_mut(node, self.hot.failing_over_peers()).and_then(|(_, sealed)| {
                sealed.extend(filters);
                is_last.then(|| std::mem::take(sealed))
            });
        let Some(sealed) = sealed else { return };
        // Clean sessions have ended with their node. One subscription to `#` would hold up every publisher.
        let texts = index.global.remote_texts(slot);
        let outdated = texts.iter().filter(|it| !sealed.contains(&***it) && !is_still_full(it));
        outdated.for_each(|it| index.set(it, None));
        self.release_unmatched(slot);
        self.hot.set_sealed(slot);
    }

    /// The lock of the index orders these changes with those of the subscribers.
    pub(crate) fn expect_routes(&self, filters: &[Arc<str>], is_expected: bool) {
        for filter in filters.iter().filter(|filter| mqtt::topic::valid_filter(filter)) {
            self.parts.index.with_presence(filter, |has_subscriber| {
                if !has_subscriber {
                    self.routes.change(filter, is_expected);
                }
            });
        }
    }

    /// Holds a peer's will for the sealed replica too. No publisher would repeat it if that peer failed before the step
    /// Replay. Sessions drop the duplicate.
    pub(crate) fn hold_will(&self, will: &SharedMessage) {
        for slot in self.hot.sealed_peers().iter() {
            let outbound = Outbound { message: will.clone(), ticket: None, share: None, retained_at: 0 };
            if will.qos != Qos::AtMostOnce && is_needed_for_replay(&self.parts.index, slot, &outbound) {
                self.hot.with_queue(slot, |queue| {
                    if self.hot.failing_over_peers().contains(slot) {
                        queue.push(&mut vec![outbound]);
                        self.parts.counters.add(Counter::WillsHeldForFailover, 1);
                    }
                });
            }
        }
    }

    /// The node was flooded from its failure until it was down, so most messages in its queue are not for its sessions.
    fn release_unmatched(&self, slot: PeerSlot) {
        let (queued, _) = self.hot.with_queue(slot, Queue::take);
        let (mut held, others): (Vec<_>, Vec<_>) =
            queued.into_iter().partition(|one| is_needed_for_replay(&self.parts.index, slot, one));
        self.hot.with_queue(slot, |queue| queue.push(&mut held));
        let settled = others.iter().filter_map(|one| Some((one.ticket?, Outcome::Done))).collect();
        self.settle_released(ReleaseOutcome { settled, ..ReleaseOutcome::default() });
        self.parts.mailboxes.uncongested();
    }
}

/// A full queue is also full in the replica. The store that has refused messages is left behind.
fn is_still_full(row: &str) -> bool {
    is_full_queue_filter(row) && !is_full_store_filter(row)
}

/// Whether the step Replay may deliver a message.
pub(crate) fn is_needed_for_replay(index: &Index, slot: PeerSlot, Outbound { message, share, .. }: &Outbound) -> bool {
    let mut matches = Matches::default();
    index.matches(message.topic(), &mut matches);
    let is_for_group = share.as_ref().is_some_and(|share| {
        !share.serve.is_empty()
            || !share.flooded.is_empty() && index.groups().matches_unknown_group(message.topic(), &share.served)
    });
    is_for_group || matches.remote.contains(slot)
}
