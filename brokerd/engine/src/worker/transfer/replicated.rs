//! Moves a session to this node, in a cluster with replicas.
//!
//! 1. This node stores the pages of the session, but not its record. It announces the routes.
//! 2. All members confirm that the former node has everything that they had routed there.
//! 3. This node fetches the rest and commits the record. From now on, its copy wins in a change of the view.
//! 4. The former node deletes its copy. Only then does the client get the session.
//!
//! Both nodes take messages meanwhile. Any failure before step 3 leaves the session where it was.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Deletion, Epoch, Fetch, Fetched, Grant, Service};
use mqtt::session::Negotiated;
use store::{Sid, Store, StoreError};
use tokio::time::{Instant, sleep};
use tracing::Instrument;

use crate::worker::handle::ShardHandle;
use crate::worker::parts::client_log::SESSION_UNREACHABLE;
use crate::worker::parts::takeover::TransferResult;
use crate::worker::sessions::entry::MoveState;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::transfer::fetch::{BUSY_RETRY_DELAY, PAGE_TIMEOUT, SessionFetcher};
use crate::worker::transfer::serve::await_commit;
use crate::worker::transfer::shared_store::await_routes;
use crate::worker::transfer::unreplicated;
use crate::worker::transfer::unreplicated::SearchResult;
use crate::worker::workers::Workers;

/// The pause before a node is asked again.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(25);
/// A failover may have to wait this long for a retry to end.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Like [`unreplicated::prepare_connect`], in a cluster with replicas.
///
/// # Errors
/// The session may exist, but is not here.
pub(crate) async fn prepare_connect(
    shard: &ShardHandle,
    store: &Arc<Store>,
    negotiated: &Negotiated,
    grant: &Grant,
) -> Result<Option<Sid>, StoreError> {
    let taking = SessionFetcher::for_connect(shard, &negotiated.client_id, grant.epoch);
    if negotiated.clean_start || negotiated.is_assigned {
        taking.begin(Instant::now() + PAGE_TIMEOUT).await?;
    } else {
        taking.run_replicated(grant.previous.as_deref()).await?;
    }
    unreplicated::prepare_store(shard, Some(store), negotiated, grant).await
}

impl SessionFetcher {
    /// Completes when the session is settled here, or when all members have answered that there is none.
    pub(crate) async fn run_replicated(&self, previous: Option<&str>) -> Result<(), StoreError> {
        let mut until = Instant::now() + PAGE_TIMEOUT;
        let _transfer = self.begin(until).await?;
        let mut source =
            previous.filter(|previous| **previous != *self.shard.borrow().shared().node).map(str::to_owned);
        let mut must_search = previous.is_some() || self.local_state().is_some_and(|(_, is_departing)| is_departing);
        let is_own = source.is_none();
        while !self.must_abort() && Instant::now() < until {
            if self.local_state().is_some_and(|(stay, _)| stay != MoveState::Settled) {
                sleep(BUSY_RETRY_DELAY).await; // an earlier move or a change of the view has not ended here
            } else if let Some(node) = source.take() {
                let span = tracing::debug_span!("move", client = &*self.client_id, from = node, epoch = self.epoch.0);
                match self.move_from(&node, &mut until).instrument(span).await {
                    TransferResult::Arrived => must_search = false,
                    TransferResult::NotFound => {}
                    TransferResult::NoResponse | TransferResult::Unfinished => break,
                }
            } else if must_search && !(is_own && self.local_state() == Some((MoveState::Settled, false))) {
                match self.find_latest().await {
                    SearchResult::Found(node) => source = Some(node),
                    SearchResult::Busy(node) => self.await_slow_node(node, until).await,
                    SearchResult::Nowhere if self.is_last_claim().await => must_search = false,
                    SearchResult::Nowhere => sleep(RETRY_DELAY).await,
                }
            } else {
                let mut shard = self.shard.borrow_mut();
                shard.keep_departing_session(&self.client_id, TransferResult::NoResponse);
                if shard.sessions().find(&self.client_id).is_some() || shard.service() != Service::Degraded {
                    return Ok(());
                }
                shard.counters().inc(Counter::NoQuorumRefused);
                return Err(StoreError::Unavailable(SESSION_UNREACHABLE.into()));
            }
        }
        self.shard.borrow().counters().inc(Counter::TakeoverFailed);
        Err(StoreError::Unavailable("the session is still on another node".into()))
    }

    /// Members answer a search at different times. A later claim may have moved the session to a member that had
    /// already answered, and the notification of that claim may be late.
    async fn is_last_claim(&self) -> bool {
        let cluster = self.shard.borrow().shared().cluster.clone();
        let Some(last) = cluster.last_grant(self.client_id.clone()).await else { return false };
        self.shard.borrow_mut().takeovers_mut().supersede(&self.client_id, last);
        last <= self.epoch
    }

    /// Waits for the node that has held up a search. Repeating the search meanwhile would keep all members busy.
    async fn await_slow_node(&self, node: String, until: Instant) {
        let (cluster, began) = (self.shard.borrow().shared().cluster.clone(), Instant::now());
        let head = Fetch { is_head: true, ..self.new_fetch(Fetch::NO_MESSAGE) };
        loop {
            sleep((began.elapsed() / 4).clamp(RETRY_DELAY, MAX_RETRY_DELAY)).await;
            if self.must_abort()
                || Instant::now() >= until
                || !matches!(cluster.fetch(node.clone(), head.clone()).await, None | Some(Fetched::Busy))
            {
                return;
            }
        }
    }

    /// The state of the client's session on this node, and whether another node has claimed it.
    pub(crate) fn local_state(&self) -> Option<(MoveState, bool)> {
        let shard = self.shard.borrow();
        shard.sessions().by_id(&self.client_id).map(|entry| (entry.move_state, entry.is_departing))
    }

    async fn move_from(&self, node: &str, until: &mut Instant) -> TransferResult {
        let building = match self.fetch_pages(node, until).await {
            Ok(building) => building,
            Err(outcome) => return outcome,
        };
        let after = building.last_seq();
        let Some((session, version, incoming)) = building.activate() else { return TransferResult::Unfinished };
        let is_complete = self.fetch_rest(node, session, (version, after), *until).await.is_some();
        if !self.shard.borrow_mut().end_fetch(session, is_complete) {
            return TransferResult::Unfinished;
        }
        let taking = Self::new(&self.shard, &self.client_id, self.epoch);
        let finish = tokio::task::spawn_local(taking.finish_move(node.to_owned(), session, incoming).in_current_span());
        match tokio::time::timeout_at(*until, finish).await {
            Ok(Ok(Some(Deletion::Deleted))) => TransferResult::Arrived,
            _ => TransferResult::Unfinished,
        }
    }

    /// Fetches what the former node has received since the last page.
    async fn fetch_rest(
        &self,
        node: &str,
        session: SessionHandle,
        (version, after): (u64, u64),
        until: Instant,
    ) -> Option<()> {
        let cluster = self.shard.borrow().shared().cluster.clone();
        let barrier = async || (!self.must_abort() && cluster.barrier(node.to_owned()).await).then_some(());
        await_routes(&self.shard, version).await.then_some(())?;
        barrier().await?;
        let mut last = after;
        self.deliver_remaining_messages(node, session, &mut last, false, until).await.ok()?;
        if last > after {
            // The watermarks of this node do not cover these messages, so no outbox may route them again.
            barrier().await?;
        }
        (!self.must_abort()).then_some(())
    }

    /// Has the former node delete the session. If the view changes first, the comparison of the stores decides.
    async fn finish_move(
        self,
        node: String,
        session: SessionHandle,
        mut incoming: Option<store::Coming>,
    ) -> Option<Deletion> {
        let cluster = self.shard.borrow().shared().cluster.clone();
        let is_open =
            || self.shard.borrow().sessions().get(session).is_some_and(|entry| entry.move_state == MoveState::Complete);
        while is_open() && self.shard.borrow().shared().forward.service().is_serving() {
            if await_commit(&self.shard).await {
                incoming.take(); // an export finds the session on one of the nodes
                if let Some(deletion) = cluster.ask_to_delete(node.clone(), self.client_id.clone(), self.epoch).await {
                    if is_open() {
                        self.shard.borrow_mut().end_move(session, deletion);
                    }
                    return Some(deletion);
                }
            }
            sleep(RETRY_DELAY).await;
        }
        if is_open() {
            // A pause may also end without a change of the view.
            let again = async move {
                sleep(RETRY_DELAY).await;
                Box::pin(self.finish_move(node, session, incoming)).await
            };
            drop(tokio::task::spawn_local(again));
        }
        None
    }
}

impl Workers {
    /// See [`brokerd_base::registry::Owners::delete`].
    pub(crate) async fn delete_moved(&self, client_id: Arc<str>, epoch: Epoch) -> Option<Deletion> {
        let worker = self.worker_of(&client_id);
        let delete = move |shard: &mut Shard| {
            shard.begin_turn();
            shard.service().is_serving().then(|| (shard.delete_moved(&client_id, epoch), shard.when_committed()))
        };
        let (deletion, committed) = self.call(worker, delete).await??;
        committed.await.ok()?.then_some(deletion)
    }
}
