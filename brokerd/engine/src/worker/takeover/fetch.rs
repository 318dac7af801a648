//! Fetches a session from another node page by page, then makes it live.

use std::sync::Arc;
use std::time::Duration;

use store::Store;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::assemble::Building;
use super::left_behind::LeftBehind;
use super::rejoin::rejoin;
use super::shared_store::known_everywhere;
use crate::registry::{Epoch, Fetch, Fetched, MovingPage, Quorum};
use crate::worker::shard::Shard;
use crate::worker::shard::handle::Handle;

/// How long this node waits for the next page.
pub(super) const LONGEST: Duration = Duration::from_secs(10);
/// The pause before asking a busy node again.
pub(super) const GAP: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransferResult {
    /// The session, or a later one, is on this node.
    Here,
    Gone,
    Late,
    /// The session exists, but its transfer did not end in time.
    Unfinished,
    /// The session, or its latest state, may be on a node that this one does not reach.
    OutOfReach,
}

pub(crate) struct Taking {
    pub(crate) shard: Handle,
    pub(crate) store: Option<Arc<Store>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) epoch: Epoch,
}

impl Taking {
    pub(super) fn of(shard: &Handle, client_id: &Arc<str>, epoch: Epoch) -> Self {
        let store = shard.borrow().shared.store.clone();
        Self { shard: shard.clone(), store, client_id: client_id.clone(), epoch }
    }

    pub(super) async fn bring(&self, node: &str, until: Instant) -> TransferResult {
        self.bring_from(node, true, until).await
    }

    /// With `prefers_original`, a copy does not count if its owner answers.
    async fn bring_from(&self, node: &str, prefers_original: bool, mut until: Instant) -> TransferResult {
        let mut building = Building::new(&self.shard, self.store.clone(), self.client_id.clone(), self.epoch);
        let mut left = LeftBehind::default();
        loop {
            let mut page = match self.page(node, building.next(), until).await {
                Ok(page) => page,
                Err(outcome) => {
                    building.give_up();
                    return outcome;
                }
            };
            if self.shard.borrow().has_later(&self.client_id, &page) {
                building.give_up();
                return TransferResult::Gone;
            }
            until = until.max(Instant::now() + LONGEST);
            let is_last = page.is_last;
            if page.record_missing == 0 && !page.record.is_empty() {
                if prefers_original && let Some(taken) = self.take_original(&page, until).await {
                    building.give_up();
                    return taken;
                }
                if is_copy(&page) && self.quorum() == Quorum::Minority {
                    building.give_up();
                    return TransferResult::OutOfReach;
                }
                left = self.left_behind(node, &page, until).await; // before its place in the store is used again
                if page.lacking == node {
                    page.lacking.clear(); // this session has everything now
                }
            }
            if let Err(why) = building.add(page).await {
                tracing::warn!(client = &*self.client_id, node, why, "cannot accept a transferred session");
                building.give_up();
                return TransferResult::Unfinished;
            }
            if is_last {
                break;
            }
        }
        let after = building.last_seq();
        self.read_rest_here(&mut left);
        let taken = building.take_up();
        if let Some((session, version, incoming)) = taken {
            known_everywhere(&self.shard, version).await;
            self.gather_left_behind(session, &mut left, until).await;
            left.nodes.extend(self.collect(node, session, after, until).await);
            self.release(left.nodes, incoming).await;
            self.fetch_late();
        }
        TransferResult::Here
    }

    /// If a page begins a copy whose owner this node reaches, takes the session from the owner. The holder is cut off from the
    /// owner, so its copy may lack the latest changes.
    async fn take_original(&self, page: &MovingPage, until: Instant) -> Option<TransferResult> {
        let owner =
            Some(&*page.lacking).filter(|owner| is_copy(page) && self.shard.borrow().shared.elsewhere.hears(owner))?;
        let head = Fetch { is_head: true, ..self.first(0) };
        match self.page(owner, head, until).await {
            Err(TransferResult::Gone) => None, // it has lost its data
            _ => Some(Box::pin(self.bring_from(owner, false, until)).await),
        }
    }

    /// A node that was only slow to answer may still have messages for the session.
    fn fetch_late(&self) {
        let apart = &self.shard.borrow().claims.takeovers.apart;
        if let Some(node) = apart.get(&self.client_id).map(|apart| apart.node.clone()) {
            drop(tokio::task::spawn_local(rejoin(self.shard.clone(), node, true)));
        }
    }

    pub(super) fn quorum(&self) -> Quorum {
        self.shard.borrow().shared.elsewhere.quorum()
    }

    /// Asks all these nodes at the same time. Returns their answers in the same order.
    pub(super) async fn ask_each<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        nodes: &[String],
        ask: impl Fn(Self, String) -> F,
    ) -> Vec<(String, T)> {
        let mut asked = JoinSet::new();
        for (place, node) in nodes.iter().enumerate() {
            let answer = ask(Self::of(&self.shard, &self.client_id, self.epoch), node.clone());
            asked.spawn_local(async move { (place, answer.await) });
        }
        let mut answers = asked.join_all().await;
        answers.sort_unstable_by_key(|(place, _)| *place);
        nodes.iter().cloned().zip(answers.into_iter().map(|(_, answer)| answer)).collect()
    }

    pub(super) fn first(&self, after: u64) -> Fetch {
        let (client_id, epoch) = (self.client_id.clone(), self.epoch);
        Fetch { client_id, epoch, after, is_head: false, is_drained: false, offset: 0 }
    }

    pub(super) async fn page(&self, node: &str, fetch: Fetch, until: Instant) -> Result<MovingPage, TransferResult> {
        let elsewhere = self.shard.borrow().shared.elsewhere.clone();
        // A later page, or a busy node, shows that the session exists.
        let mut late =
            if fetch.is_head && fetch.offset == 0 { TransferResult::Late } else { TransferResult::Unfinished };
        while Instant::now() < until {
            match elsewhere.fetch(node.to_owned(), fetch.clone()).await {
                Some(Fetched::Page(page)) => return Ok(*page),
                Some(Fetched::Busy) => {
                    late = TransferResult::Unfinished;
                    sleep(GAP).await;
                }
                Some(Fetched::NotHere) => return Err(TransferResult::Gone),
                None => return Err(late),
            }
        }
        Err(late)
    }
}

/// Whether the first page of a session comes from a replica.
const fn is_copy(page: &MovingPage) -> bool {
    page.marks.is_empty() && !page.lacking.is_empty()
}

impl Shard {
    /// Whether the session here is newer than the one in the page. The other node did not learn that its session has
    /// ended.
    fn has_later(&self, client_id: &str, page: &MovingPage) -> bool {
        let entry = self.sessions.find(client_id).and_then(|slot| self.sessions.at(slot));
        entry.is_some_and(|entry| page.epoch != Epoch::default() && entry.epoch > page.epoch)
    }
}
