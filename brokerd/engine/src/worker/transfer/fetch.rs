//! Fetches a session from another node page by page, then makes it live.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{Epoch, Fetch, Fetched, MovingPage};
use store::Store;
use tokio::time::{Instant, sleep};

use crate::worker::handle::ShardHandle;
use crate::worker::parts::takeover::TransferResult;
use crate::worker::transfer::assemble::SessionBuilder;
use crate::worker::transfer::retry_late::fetch_all_late;
use crate::worker::transfer::shared_store::await_routes;

/// How long this node waits for the next page.
pub(crate) const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before asking a busy node again.
pub(crate) const BUSY_RETRY_DELAY: Duration = Duration::from_millis(5);

pub(crate) struct SessionFetcher {
    pub(crate) shard: ShardHandle,
    pub(crate) store: Option<Arc<Store>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) epoch: Epoch,
    may_use_reserve: bool,
}

impl SessionFetcher {
    pub(crate) fn new(shard: &ShardHandle, client_id: &Arc<str>, epoch: Epoch) -> Self {
        let store = shard.borrow().shared().store.clone();
        Self { shard: shard.clone(), store, client_id: client_id.clone(), epoch, may_use_reserve: false }
    }

    /// A client that waits for its session is about to consume the messages, so they may use the reserve of a full disk.
    pub(crate) fn for_connect(shard: &ShardHandle, client_id: &Arc<str>, epoch: Epoch) -> Self {
        Self { may_use_reserve: true, ..Self::new(shard, client_id, epoch) }
    }

    pub(crate) async fn fetch_from(&self, node: &str, mut until: Instant) -> TransferResult {
        if self.has_later_session_than(node, until).await {
            return TransferResult::NotFound;
        }
        let building = match self.fetch_pages(node, &mut until).await {
            Ok(building) => building,
            Err(outcome) => return outcome,
        };
        let after = building.last_seq();
        if let Some((session, version, incoming)) = building.activate() {
            await_routes(&self.shard, version).await;
            if self.collect_late(node, session, (version, after), until).await {
                self.release_source(node, incoming).await;
            }
            self.spawn_late_fetch();
        }
        TransferResult::Arrived
    }

    /// Asks without fetching. The other node would take a fetched session for a part of the later one, and not merge it.
    async fn has_later_session_than(&self, node: &str, until: Instant) -> bool {
        if !matches!(self.local_state(), Some((_, false))) {
            return false;
        }
        let search = Fetch { is_head: true, ..self.new_fetch(Fetch::NO_MESSAGE) };
        let page = self.fetch_page(node, search, until).await;
        page.is_ok_and(|page| self.shard.borrow().is_local_session_newer(&self.client_id, &page))
    }

    /// Fetches and stores all pages of the session. Each page extends the deadline.
    pub(crate) async fn fetch_pages(
        &self,
        node: &str,
        until: &mut Instant,
    ) -> Result<SessionBuilder<'_>, TransferResult> {
        let mut building = SessionBuilder::new(&self.shard, self.store.clone(), self.client_id.clone(), self.epoch);
        let mut fetched_epoch = self.epoch;
        let has_ended = |epoch| self.shard.borrow().takeovers().pending_claims().has_ended(&self.client_id, epoch);
        let outcome = loop {
            let page = match self.fetch_page(node, building.next_fetch(), *until).await {
                Ok(page) => page,
                Err(outcome) => break outcome,
            };
            if page.epoch != Epoch::default() {
                fetched_epoch = page.epoch; // only one page states it
            }
            if has_ended(fetched_epoch) || self.shard.borrow().is_local_session_newer(&self.client_id, &page) {
                break TransferResult::NotFound;
            }
            *until = (*until).max(Instant::now() + PAGE_TIMEOUT);
            let is_last = page.is_last;
            if let Err(why) = building.add_page(page, self.may_use_reserve).await {
                tracing::warn!(client = &*self.client_id, node, why, "cannot accept a transferred session");
                break TransferResult::Unfinished;
            }
            if has_ended(fetched_epoch) {
                break TransferResult::NotFound;
            }
            if is_last {
                return Ok(building);
            }
        };
        building.abort();
        Err(outcome)
    }

    /// Whether a change of the view waits for this transfer, or another node has claimed the client id since.
    pub(crate) fn must_abort(&self) -> bool {
        let service = self.shard.borrow().shared().forward.service();
        service.is_replicated() && (!service.is_serving() || self.is_superseded())
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.shard.borrow().takeovers().pending_claims().is_superseded(&self.client_id, self.epoch)
    }

    /// A node that was only slow to answer may still have messages for the session.
    fn spawn_late_fetch(&self) {
        if let Some(unfetched) = self.shard.borrow().takeovers().late_message_sources().fetch_position(&self.client_id)
        {
            drop(tokio::task::spawn_local(fetch_all_late(self.shard.clone(), unfetched.node.into())));
        }
    }

    pub(crate) fn new_fetch(&self, after: u64) -> Fetch {
        let (client_id, epoch) = (self.client_id.clone(), self.epoch);
        Fetch { client_id, epoch, after, is_head: false, is_drained: false, offset: 0, form: <_>::default() }
    }

    pub(crate) async fn fetch_page(
        &self,
        node: &str,
        fetch: Fetch,
        until: Instant,
    ) -> Result<MovingPage, TransferResult> {
        let cluster = self.shard.borrow().shared().cluster.clone();
        // A later page, or a busy node, shows that the session exists.
        let mut late =
            if fetch.is_head && fetch.offset == 0 { TransferResult::NoResponse } else { TransferResult::Unfinished };
        while Instant::now() < until && !self.must_abort() {
            match cluster.fetch(node.to_owned(), fetch.clone()).await {
                Some(Fetched::Page(page)) => return Ok(*page),
                Some(Fetched::Busy) => {
                    late = TransferResult::Unfinished;
                    sleep(BUSY_RETRY_DELAY).await;
                }
                Some(Fetched::NotHere) => return Err(TransferResult::NotFound),
                None => return Err(late),
            }
        }
        Err(late)
    }
}
