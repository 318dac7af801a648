//! The last known usage of tenants on other nodes. A request outlives its round, so a slow node delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use brokerd_engine::worker::TenantUsage;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// For all pages of one node.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a round waits for answers. Later ones count in the next round.
const ROUND_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the values of a node count without a new answer.
const MAX_AGE: Duration = Duration::from_secs(3);

type Fetched = Result<Vec<TenantUsage>, String>;

#[derive(Default)]
pub(super) struct PeerUsage {
    known: BTreeMap<String, (Instant, Vec<TenantUsage>)>,
    /// At most one for each node in `asked`.
    requests: JoinSet<(String, Fetched)>,
    asked: BTreeSet<String>,
}

impl PeerUsage {
    /// Asks these nodes, and returns the rows of all of them. Other nodes no longer count.
    pub(super) async fn refresh<F>(&mut self, peers: &[String], fetch: impl Fn(String) -> F) -> Vec<TenantUsage>
    where
        F: Future<Output = Fetched> + Send + 'static,
    {
        while let Some(ended) = self.requests.try_join_next() {
            ended.into_iter().for_each(|answer| self.record(answer));
        }
        for node in peers.iter().filter(|node| self.asked.insert((*node).clone())) {
            let (node, request) = (node.clone(), fetch(node.clone()));
            self.requests.spawn(brokerd_base::boxed(async move { (node, request.await) }));
        }
        let deadline = Instant::now() + ROUND_TIMEOUT;
        while let Ok(Some(ended)) = timeout_at(deadline, self.requests.join_next()).await {
            ended.into_iter().for_each(|answer| self.record(answer));
        }
        self.known.retain(|node, (at, _)| {
            let (is_up, is_recent) = (peers.contains(node), at.elapsed() <= MAX_AGE);
            if is_up && !is_recent {
                tracing::warn!(node, "a node does not report its usage: the limits of tenants ignore its clients");
            }
            is_up && is_recent
        });
        self.known.values().flat_map(|(_, rows)| rows.iter().cloned()).collect()
    }

    fn record(&mut self, (node, fetched): (String, Fetched)) {
        self.asked.remove(&node);
        match fetched {
            Ok(rows) => drop(self.known.insert(node, (Instant::now(), rows))),
            Err(why) => tracing::debug!(node, why, "cannot read the usage of tenants"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One second later, the nodes answer after these milliseconds. Returns the nodes whose values count.
    async fn round(usage: &mut PeerUsage, delays: &[(&str, u64)]) -> Vec<String> {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let delays = BTreeMap::from_iter(delays.iter().map(|(node, ms)| (node.to_string(), *ms)));
        let fetch = |node: String| {
            let (delay, mut row) = (Duration::from_millis(delays[&node]), TenantUsage::default());
            row.name = node;
            async move {
                tokio::time::sleep(delay.min(FETCH_TIMEOUT)).await;
                if delay < FETCH_TIMEOUT { Ok(vec![row]) } else { Err("no answer".to_owned()) }
            }
        };
        let began = Instant::now();
        let rows = usage.refresh(&Vec::from_iter(delays.keys().cloned()), fetch).await;
        assert!(began.elapsed() <= ROUND_TIMEOUT);
        rows.into_iter().map(|row| row.name).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn silent_node_counts_for_three_seconds_and_a_dead_one_not_at_all() {
        let usage = &mut PeerUsage::default();
        assert_eq!(round(usage, &[("dead", 1), ("fast", 1), ("silent", 1)]).await, ["dead", "fast", "silent"]);
        for expected in [&["fast", "silent"][..], &["fast", "silent"], &["fast"]] {
            assert_eq!(round(usage, &[("fast", 1), ("silent", 60_000)]).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_node_counts_without_gaps() {
        let usage = &mut PeerUsage::default();
        for number in 0..10 {
            assert_eq!(round(usage, &[("slow", 1900)]).await.len(), usize::from(number >= 2), "{number}");
        }
    }
}
