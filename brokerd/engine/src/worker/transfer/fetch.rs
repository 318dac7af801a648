//! Fetches a session from another node page by page, then makes it live.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{Epoch, Fetch, Fetched, MovingPage};
use store::Store;
use tokio::time::{Instant, sleep};

use crate::worker::handle::Handle;
use crate::worker::parts::takeover::TransferResult;
use crate::worker::transfer::assemble::Building;
use crate::worker::transfer::rejoin::rejoin;
use crate::worker::transfer::shared_store::known_everywhere;

/// How long this node waits for the next page.
pub(crate) const MAX_DURATION: Duration = Duration::from_secs(10);
/// The pause before asking a busy node again.
pub(crate) const GAP: Duration = Duration::from_millis(5);

pub(crate) struct Taking {
    pub(crate) shard: Handle,
    pub(crate) store: Option<Arc<Store>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) epoch: Epoch,
}

impl Taking {
    pub(crate) fn of(shard: &Handle, client_id: &Arc<str>, epoch: Epoch) -> Self {
        let store = shard.borrow().shared().store.clone();
        Self { shard: shard.clone(), store, client_id: client_id.clone(), epoch }
    }

    pub(crate) async fn bring(&self, node: &str, mut until: Instant) -> TransferResult {
        let building = match self.build(node, &mut until).await {
            Ok(building) => building,
            Err(outcome) => return outcome,
        };
        let after = building.last_seq();
        if let Some((session, version, incoming)) = building.take_up() {
            known_everywhere(&self.shard, version).await;
            if self.collect(node, session, (version, after), until).await {
                self.release(node, incoming).await;
            }
            self.fetch_late();
        }
        TransferResult::Here
    }

    /// Fetches and stores all pages of the session. Each page extends the deadline.
    pub(crate) async fn build(&self, node: &str, until: &mut Instant) -> Result<Building<'_>, TransferResult> {
        let mut building = Building::new(&self.shard, self.store.clone(), self.client_id.clone(), self.epoch);
        let mut fetched_epoch = self.epoch;
        let has_ended = |epoch| self.shard.borrow().takeovers().pending().has_ended(&self.client_id, epoch);
        let outcome = loop {
            let page = match self.page(node, building.next(), *until).await {
                Ok(page) => page,
                Err(outcome) => break outcome,
            };
            if page.epoch != Epoch::default() {
                fetched_epoch = page.epoch; // only one page states it
            }
            if has_ended(fetched_epoch) || self.shard.borrow().has_later(&self.client_id, &page) {
                break TransferResult::Gone;
            }
            *until = (*until).max(Instant::now() + MAX_DURATION);
            let is_last = page.is_last;
            if let Err(why) = building.add(page).await {
                tracing::warn!(client = &*self.client_id, node, why, "cannot accept a transferred session");
                break TransferResult::Unfinished;
            }
            if has_ended(fetched_epoch) {
                break TransferResult::Gone;
            }
            if is_last {
                return Ok(building);
            }
        };
        building.give_up();
        Err(outcome)
    }

    /// Whether a change of the view waits for this transfer, or another node has claimed the client id since.
    pub(crate) fn must_abort(&self) -> bool {
        let service = self.shard.borrow().shared().forward.service();
        service.is_replicated() && (!service.is_serving() || self.is_superseded())
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.shard.borrow().takeovers().pending().is_superseded(&self.client_id, self.epoch)
    }

    /// A node that was only slow to answer may still have messages for the session.
    fn fetch_late(&self) {
        if let Some(unfetched) = self.shard.borrow().takeovers().late().unfetched(&self.client_id) {
            drop(tokio::task::spawn_local(rejoin(self.shard.clone(), unfetched.node.into())));
        }
    }

    pub(crate) fn first(&self, after: u64) -> Fetch {
        let (client_id, epoch) = (self.client_id.clone(), self.epoch);
        Fetch { client_id, epoch, after, is_head: false, is_drained: false, offset: 0 }
    }

    pub(crate) async fn page(&self, node: &str, fetch: Fetch, until: Instant) -> Result<MovingPage, TransferResult> {
        let elsewhere = self.shard.borrow().shared().elsewhere.clone();
        // A later page, or a busy node, shows that the session exists.
        let mut late =
            if fetch.is_head && fetch.offset == 0 { TransferResult::Late } else { TransferResult::Unfinished };
        while Instant::now() < until && !self.must_abort() {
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
