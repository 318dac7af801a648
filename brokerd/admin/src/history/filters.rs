//! Learns what the histories of other nodes record. A message needs its publisher from the node that receives it, even if
//! that node lacks the section.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::router::PeerSet;
use tokio::time::Instant;

use super::Histories;

const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Default)]
pub(super) struct ClusterFilters {
    /// By the name of the history.
    filters: BTreeMap<String, Vec<String>>,
    /// The peers with histories at the last survey, and its time.
    asked: Option<(PeerSet, Instant)>,
}

impl Histories {
    /// Without a history on another node, this costs one look-up.
    pub(super) async fn follow_filters(self: &Arc<Self>) {
        let holders = self.workers.peers_with_histories();
        let ClusterFilters { filters: before, asked } = self.filters.lock().clone();
        let is_recent = asked.is_some_and(|(peers, at)| peers == holders && at.elapsed() < INTERVAL);
        if is_recent || holders.is_empty() && before.is_empty() {
            return;
        }
        let mut filters = BTreeMap::new();
        if !holders.is_empty() {
            filters.clone_from(&before); // a history may be moving, or its node may be down
            for (name, row) in self.survey(|_| false).await.running {
                filters.insert(name, row.filters.into_iter().map(|it| it.filter).collect());
            }
            filters.retain(|_, filters: &mut Vec<String>| !filters.is_empty());
        }
        if filters != before {
            self.workers.follow_history_filters(filters.values().flatten().cloned().collect()).await;
        }
        *self.filters.lock() = ClusterFilters { filters, asked: Some((holders, Instant::now())) };
    }
}
