//! The filters of this node's histories. Other nodes learn which of them no client has, because a message that only a
//! history wants has no subscribers, and gives way to others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use brokerd_base::router::{Forward, Index, Subscriber, only_history_filter};
use mqtt::Qos;
use parking_lot::RwLock;
use platform::hash::HashMap;

/// A flag of a [`Subscriber`]. The router does not use it.
pub(crate) const IS_HISTORY: u8 = 1 << 4;
/// The rows belong to the node, because any worker may change them.
const NODE: Subscriber = Subscriber {
    session: u32::MAX,
    serial: 0,
    subscription_id: 0,
    worker: 0,
    qos: Qos::AtLeastOnce,
    flags: IS_HISTORY,
};

/// The worker and the slot of a session.
type Place = (u16, u32);

#[derive(Debug, Default)]
pub(crate) struct HistoryFilters {
    /// Set with the first history, so that other nodes take no lock.
    is_used: AtomicBool,
    histories: RwLock<HashMap<Box<str>, Vec<Place>>>,
}

impl HistoryFilters {
    /// Call this after adding a subscription to the index. Returns the version of a changed route, or 0.
    pub(crate) fn add(&self, filter: &str, history: Option<Place>, index: &Index, forward: &dyn Forward) -> u64 {
        if history.is_none() && !self.contains(filter) {
            return 0;
        }
        self.is_used.store(true, SeqCst);
        let mut all = self.histories.write();
        let places = all.entry(filter.into()).or_default();
        places.extend(history.filter(|place| !places.contains(place)));
        announce(filter, places.len(), index, forward)
    }

    /// Call this after removing a subscription from the index.
    pub(crate) fn remove(&self, filter: &str, session: Place, index: &Index, forward: &dyn Forward) {
        if !self.contains(filter) {
            return;
        }
        let mut all = self.histories.write();
        let Some(places) = all.get_mut(filter) else { return };
        places.retain(|place| *place != session);
        announce(filter, places.len(), index, forward);
        if places.is_empty() {
            all.remove(filter);
        }
    }

    fn contains(&self, filter: &str) -> bool {
        self.is_used.load(SeqCst) && self.histories.read().contains_key(filter)
    }
}

fn announce(filter: &str, histories: usize, index: &Index, forward: &dyn Forward) -> u64 {
    let row: Arc<str> = only_history_filter(filter).into();
    let mut version = 0;
    if histories == 0 || index.holders(filter).0 != histories {
        index.unsubscribe(&row, NODE.worker, NODE.session, || version = forward.route_changed(&row, false));
    } else if mqtt::topic::valid_filter(&row) {
        version = index.subscribe(&row, NODE, || forward.route_changed(&row, true));
    }
    version
}
