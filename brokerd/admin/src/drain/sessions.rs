//! Moves offline sessions to other nodes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use brokerd_engine::worker::{Cursor, MovableSessions};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{Drain, HandOver, Order};

/// Batches and single moves in flight. A batch spends most of its time waiting for commits.
const MAX_BATCHES: usize = 8;
pub(super) const MAX_SINGLE_TRANSFERS: usize = 64;
/// The pause after a pass that has left sessions behind. It doubles while nothing moves.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_FAILED_PASSES: u32 = 6;
/// New owners confirm a session within milliseconds. After this time, one of them has failed.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// A worker takes a session back 15 s after its move was interrupted, so the drain is not complete before that.
const MAX_CONFIRM_TIMEOUTS: u32 = 9;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How many sessions each node is still to get.
pub(super) type Quotas = Vec<(String, u64)>;

#[derive(Clone, Copy)]
struct MoveOptions {
    /// A cluster without replicas takes no batches during a partition.
    uses_batches: bool,
    moves_bridges: bool,
    /// Whether to move the sessions whose new owners have not fetched them in time.
    moves_claimed: bool,
    rate: Option<u32>,
}

/// How many sessions a node was offered, and how many it accepted.
struct TransferCounts {
    node: String,
    offered: u64,
    moved: u64,
}

/// For each node: in how many passes in a row it has accepted no session.
#[derive(Default)]
struct Refusals(BTreeMap<String, u32>);

impl Refusals {
    fn record(&mut self, pass: &[TransferCounts]) {
        for node in pass.iter().map(|one| &one.node).collect::<BTreeSet<_>>() {
            let refusals = self.0.entry(node.clone()).or_default();
            *refusals = if moved_to(pass, node) == 0 { *refusals + 1 } else { 0 };
            if *refusals == 1 {
                tracing::info!(peer = %node, "a node has accepted none of the offered sessions");
            }
        }
    }

    /// A node gets a second offer, because it refuses for a few seconds after one of its links has reopened.
    fn excludes(&self, node: &str) -> bool {
        self.0.get(node).is_some_and(|refusals| *refusals > 1)
    }
}

fn moved_to(pass: &[TransferCounts], node: &str) -> u64 {
    pass.iter().filter(|one| one.node == node).map(|one| one.moved).sum()
}

impl Drain {
    /// Moves offline sessions as `order` specifies. Sessions that no node accepts stay on this node.
    pub(super) async fn move_sessions(&self, order: &Order) {
        let Some(peers) = &self.0.parts.sessions else { return self.move_histories(order).await };
        self.offer_sessions(peers, order).await;
        // The last successor may have begun to drain just after it accepted sessions.
        if !order.is_rebalance() && peers.others().is_empty() {
            self.await_confirmations().await;
        }
    }

    async fn offer_sessions(&self, peers: &Arc<dyn HandOver>, order: &Order) {
        let (mut planned, mut refusals) = (order.quotas.clone(), Refusals::default());
        let (mut failures, mut timeouts, mut is_confirmed) = (0, 0, true);
        while failures < MAX_FAILED_PASSES && !peers.others().is_empty() {
            let quotas = if order.is_rebalance() {
                planned.clone()
            } else {
                self.even_quotas(order, peers.others(), &refusals).await
            };
            if quotas.is_empty() {
                return;
            }
            if peers.is_paused() {
                sleep(RETRY_DELAY).await;
                continue;
            }
            let mode = MoveOptions {
                uses_batches: failures % 2 == 0,
                moves_bridges: !order.is_rebalance(),
                moves_claimed: !is_confirmed,
                rate: order.session_rate,
            };
            let given = self.run_pass(peers, quotas.into(), mode).await;
            planned.iter_mut().for_each(|(node, quota)| *quota = quota.saturating_sub(moved_to(&given, node)));
            planned.retain(|(_, quota)| *quota > 0);
            refusals.record(&given);
            if given.iter().any(|one| one.moved > 0) || peers.is_paused() {
                failures = 0;
                continue;
            }
            if given.is_empty() && (order.is_rebalance() || timeouts == MAX_CONFIRM_TIMEOUTS) {
                return;
            }
            if given.is_empty() {
                let pages = self.0.parts.workers.pages_sent().await;
                is_confirmed = self.await_confirmations().await;
                timeouts += u32::from(!is_confirmed && self.0.parts.workers.pages_sent().await == pages);
            }
            if !given.is_empty() || is_confirmed && self.0.parts.workers.count().await.total > 0 {
                sleep(RETRY_DELAY * (1 << failures)).await;
                failures += 1;
            }
            // No node takes a session that a later one replaces. It can move once it is superseded.
            let may_wait = failures == MAX_FAILED_PASSES && timeouts < MAX_CONFIRM_TIMEOUTS;
            if may_wait && self.0.parts.workers.has_unreplicated_departures().await {
                is_confirmed = self.await_confirmations().await;
                timeouts += 1;
                failures = if is_confirmed { 0 } else { failures - 1 };
            }
        }
    }

    /// A history has no client that would take it out of a shared store, and it must go on recording.
    async fn move_histories(&self, order: &Order) {
        let Some(peers) = self.0.history_peers.as_ref().filter(|_| !order.is_rebalance()) else { return };
        let workers = &self.0.parts.workers;
        for history in workers.local_histories().await {
            let client_id = workers.history(&history.name).client_id().clone();
            for node in peers.others().into_iter().filter(|node| order.allows_successor(node)) {
                if self.count_moved(peers.hand_over(client_id.clone(), node).await.into()) > 0 {
                    break;
                }
            }
        }
    }

    /// Equal shares for the permitted nodes. An excluded node gets a share only if all are excluded.
    async fn even_quotas(&self, order: &Order, mut nodes: Vec<String>, refusals: &Refusals) -> Quotas {
        nodes.retain(|node| order.allows_successor(node));
        if nodes.iter().any(|node| !refusals.excludes(node)) {
            nodes.retain(|node| !refusals.excludes(node));
        }
        // Otherwise a single session would always be offered to the same node.
        let first = platform::random() as usize % nodes.len().max(1);
        nodes.rotate_left(first);
        let share = self.0.parts.workers.count().await.total.div_ceil(nodes.len().max(1) as u64);
        nodes.into_iter().map(|node| (node, share)).filter(|_| share > 0).collect()
    }

    /// A session that is still stored here would return at the next start, and its queue would be reported as lost.
    async fn await_confirmations(&self) -> bool {
        let until = Instant::now() + CONFIRM_TIMEOUT;
        while self.0.parts.workers.has_departing().await {
            if Instant::now() >= until {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Offers each session once, round-robin. A node that accepts nothing of a large page gets no further pages.
    async fn run_pass(
        &self,
        peers: &Arc<dyn HandOver>,
        mut quotas: VecDeque<(String, u64)>,
        mode: MoveOptions,
    ) -> Vec<TransferCounts> {
        let (mut cursor, mut running, mut given, mut pages) = (Some(Cursor::default()), JoinSet::new(), Vec::new(), 0);
        loop {
            // A few pages of single moves are enough to try batches again.
            while running.len() < MAX_BATCHES
                && (mode.uses_batches || pages < MAX_BATCHES)
                && let Some(from) = cursor
                && let Some((node, quota)) = quotas.pop_front()
            {
                let limit = if mode.uses_batches { quota } else { quota.min(4 * MAX_SINGLE_TRANSFERS as u64) };
                let limit = mode.rate.map_or(limit, |rate| limit.min(rate.div_ceil(10).into()));
                let mut page = self.0.parts.workers.movable(from, usize::try_from(limit).unwrap_or(usize::MAX)).await;
                cursor = page.next;
                page.singles.extend(page.bridges.drain(..).filter(|_| mode.moves_bridges));
                page.singles.extend(page.claimed.drain(..).filter(|_| mode.moves_claimed));
                if !mode.uses_batches {
                    page.singles.extend(page.batch.drain(..).map(|one| one.client_id));
                }
                let offered = (page.batch.len() + page.singles.len()) as u64;
                quotas.extend((quota > offered).then(|| (node.clone(), quota - offered)));
                if offered > 0 {
                    pages += 1;
                    running.spawn(brokerd_base::boxed(self.clone().transfer_page(peers.clone(), page, node)));
                    if let Some(rate) = mode.rate {
                        sleep(Duration::from_secs(offered) / rate.max(1)).await;
                    }
                }
            }
            let Some(Ok(one)) = running.join_next().await else { return given };
            quotas.retain(|(node, _)| one.moved > 0 || one.offered < MAX_SINGLE_TRANSFERS as u64 || *node != one.node);
            given.push(one);
        }
    }

    async fn transfer_page(self, peers: Arc<dyn HandOver>, page: MovableSessions, node: String) -> TransferCounts {
        let (offered, mut moved) = ((page.batch.len() + page.singles.len()) as u64, 0);
        let (batch, singles, mut running) = (page.batch, page.singles, JoinSet::new());
        if !batch.is_empty() {
            let (this, node) = (self.clone(), node.clone());
            // A task of its own, which finishes the batch even if the drain is aborted meanwhile.
            let giving = async move { this.count_moved(this.0.parts.workers.hand_over_batch(batch, &node).await) };
            moved += tokio::spawn(brokerd_base::boxed(giving)).await.unwrap_or(0);
        }
        for client_id in singles {
            let permit = self.0.move_permits.clone().acquire_owned().await;
            let (this, moving) = (self.clone(), peers.hand_over(client_id, node.clone()));
            running.spawn(brokerd_base::boxed(async move {
                let _permit = permit;
                this.count_moved(moving.await.into())
            }));
        }
        while let Some(result) = running.join_next().await {
            moved += result.unwrap_or(0);
        }
        TransferCounts { node, offered, moved }
    }

    pub(super) fn count_moved(&self, moved: u64) -> u64 {
        self.0.progress.lock().handed_over += moved;
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_excluded_after_two_refused_passes_in_a_row() {
        let transfer = |node: &str, moved| TransferCounts { node: node.to_owned(), offered: 100, moved };
        let mut refusals = Refusals::default();
        refusals.record(&[transfer("a", 0), transfer("a", 0), transfer("b", 0), transfer("c", 0), transfer("c", 1)]);
        assert_eq!(["a", "b", "c"].map(|node| refusals.excludes(node)), [false; 3]);
        refusals.record(&[transfer("a", 0), transfer("b", 1), transfer("c", 0)]);
        assert_eq!(["a", "b", "c"].map(|node| refusals.excludes(node)), [true, false, false]);
        refusals.record(&[transfer("b", 0)]);
        assert_eq!(["a", "b"].map(|node| refusals.excludes(node)), [true, false]);
    }
}
