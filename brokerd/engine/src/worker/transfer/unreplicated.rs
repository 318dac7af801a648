//! Finds the session of a client that connects here, where nodes have separate stores: on the node that had it last, or
//! on another one. `replicated` does this in a cluster with replicas.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Epoch, Fetch, Fetched, Grant};
use mqtt::session::Negotiated;
use store::{Sid, Store, StoreError};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::worker::handle::ShardHandle;
use crate::worker::parts::takeover::{TransferResult, UnfinishedMove};
use crate::worker::shard::Shard;
use crate::worker::transfer::fetch::{BUSY_RETRY_DELAY, PAGE_TIMEOUT, SessionFetcher};
use crate::worker::transfer::resume;

/// How often all nodes are asked, if the node that had the session does not deliver it.
const MAX_SEARCHES: u8 = 3;

/// The result of asking all nodes for a session.
pub(crate) enum SearchResult {
    Found(String),
    Nowhere,
    /// The named node is still receiving the session, or is too busy to answer.
    Busy(String),
}

/// Prepares the session for a CONNECT by moving it here if necessary. Returns the same as [`resume::prepare_connect`].
///
/// # Errors
/// The store does not respond, or a part of the session is still on another node.
pub(crate) async fn prepare_connect(
    shard: &ShardHandle,
    store: Option<&Arc<Store>>,
    negotiated: &Negotiated,
    grant: &Grant,
) -> Result<Option<Sid>, StoreError> {
    if !negotiated.clean_start && !negotiated.is_assigned {
        let taking = SessionFetcher::for_connect(shard, &negotiated.client_id, grant.epoch);
        taking.run_unreplicated(grant.previous.as_deref()).await?;
        if shard.borrow().awaits_late_messages(&negotiated.client_id) {
            return Err(StoreError::Unavailable("earlier messages of the session are still on another node".into()));
        }
    }
    prepare_store(shard, store, negotiated, grant).await
}

/// Prepares the store for a session that is on this node, or is new.
pub(crate) async fn prepare_store(
    shard: &ShardHandle,
    store: Option<&Arc<Store>>,
    negotiated: &Negotiated,
    grant: &Grant,
) -> Result<Option<Sid>, StoreError> {
    let is_clean = negotiated.clean_start && negotiated.session_expiry == 0;
    let Some(store) = store.filter(|_| !is_clean) else { return Ok(None) };
    let place = resume::prepare_connect(shard, store, negotiated, grant.epoch).await?;
    // Messages that came late could not be sorted while the bodies of others were only in the store.
    let has_arrived = |it: &Shard| {
        let slot = it.sessions().find(&negotiated.client_id);
        slot.is_some_and(|slot| it.arrivals().by_slot(it.sessions(), slot).is_some())
    };
    if !negotiated.clean_start && has_arrived(&shard.borrow()) {
        resume::load_all(shard, store, negotiated).await?;
        shard.borrow_mut().sort_loaded_queue(&negotiated.client_id);
    }
    Ok(place)
}

/// Registers a transfer, and ends its registration when dropped.
pub(crate) struct TransferGuard(ShardHandle, Arc<str>, Epoch);

impl TransferGuard {
    pub(crate) fn register(shard: &ShardHandle, client_id: &Arc<str>, epoch: Epoch) -> Self {
        shard.borrow_mut().takeovers_mut().begin_transfer(client_id, epoch);
        Self(shard.clone(), client_id.clone(), epoch)
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        // If the worker is being dropped, its state may be borrowed. Nobody needs the registration then.
        if let Some(mut shard) = self.0.try_borrow_mut() {
            shard.takeovers_mut().end_transfer(&self.1, self.2);
        }
    }
}

impl SessionFetcher {
    /// Registers this transfer, and waits for those of earlier CONNECTs.
    pub(crate) async fn begin(&self, until: Instant) -> Result<TransferGuard, StoreError> {
        let transfer = TransferGuard::register(&self.shard, &self.client_id, self.epoch);
        self.await_earlier_transfer(until).await.map(|()| transfer)
    }

    /// `previous` names this node if the session was here, or if an earlier claim of this node did not get it.
    ///
    /// # Errors
    /// The session exists on another node, and is not here yet. The client must not get an empty one.
    pub(crate) async fn run_unreplicated(&self, previous: Option<&str>) -> Result<(), StoreError> {
        let until = Instant::now() + PAGE_TIMEOUT;
        let _transfer = self.begin(until).await?;
        let unfinished = self.shard.borrow_mut().takeovers_mut().take_unfinished(&self.client_id);
        let previous = previous.or(unfinished.as_ref().map(|unfinished| &*unfinished.node));
        let since = unfinished.as_ref().map_or_else(Instant::now, |unfinished| unfinished.since);
        tracing::debug!(
            client = &*self.client_id,
            previous,
            epoch = self.epoch.0,
            "looking for the session of a client"
        );
        let own = self.shard.borrow().shared().node.clone();
        let source = previous.filter(|previous| **previous != *own);
        let outcome = match (source, self.local_state()) {
            (Some(source), _) => self.fetch_from(source, until).await,
            (None, Some((_, false))) => return Ok(()),
            (None, None) if previous.is_none() => return Ok(()),
            (None, _) => TransferResult::NotFound,
        };
        let is_fetched = self.shard.borrow().takeovers().last_fetcher(&self.client_id).is_some();
        if outcome == TransferResult::Arrived || !is_fetched && self.keep_local(outcome) {
            return Ok(());
        }
        let found = self.search(until).await;
        if self.is_superseded() {
            return Err(StoreError::Unavailable("a later CONNECT takes the session".into()));
        }
        // If the registrar names no other node, the node that fetched the local copy has failed.
        if found.is_none() && self.keep_local(if source.is_some() { outcome } else { TransferResult::NoResponse }) {
            return Ok(());
        }
        self.handle_transfer_result(
            found.unwrap_or(outcome),
            UnfinishedMove { node: source.unwrap_or(&own).to_owned(), since },
        )
    }

    fn handle_transfer_result(&self, outcome: TransferResult, transfer: UnfinishedMove) -> Result<(), StoreError> {
        match outcome {
            TransferResult::Arrived => {}
            TransferResult::NotFound => self.shard.borrow_mut().drop_departing(&self.client_id),
            TransferResult::NoResponse | TransferResult::Unfinished => {
                self.shard.borrow().counters().inc(Counter::TakeoverFailed);
                tracing::warn!(
                    client = &*self.client_id,
                    node = transfer.node,
                    "the previous node did not transfer a session in time"
                );
            }
        }
        if outcome != TransferResult::Unfinished {
            return Ok(());
        }
        self.shard.borrow_mut().takeovers_mut().record_unfinished(&self.client_id, transfer);
        Err(StoreError::Unavailable("the session is still on another node".into()))
    }

    /// Keeps a session that was about to leave this node.
    fn keep_local(&self, outcome: TransferResult) -> bool {
        self.shard.borrow_mut().keep_with_new_epoch(&self.client_id, outcome, self.epoch)
    }

    /// Waits for the transfer that an earlier CONNECT has started.
    async fn await_earlier_transfer(&self, until: Instant) -> Result<(), StoreError> {
        let last = self.shard.borrow().takeovers().pending_claims().last_number();
        let has_earlier = || self.shard.borrow().takeovers().has_earlier_transfer(&self.client_id, self.epoch);
        let is_claiming = || self.shard.borrow().takeovers().is_claiming(&self.client_id, last);
        while Instant::now() < until && (is_claiming() || has_earlier()) {
            sleep(BUSY_RETRY_DELAY).await;
        }
        if has_earlier() {
            return Err(StoreError::Unavailable("the session is still arriving from another node".into()));
        }
        Ok(())
    }

    /// Fetches the latest session that any node has. The previous owner may not have received it itself. A claim that has
    /// lost stops here: later sessions are hidden from it, so it would find an outdated copy.
    async fn search(&self, until: Instant) -> Option<TransferResult> {
        let mut searches = 1..MAX_SEARCHES;
        while !self.is_superseded() {
            match self.find_latest().await {
                SearchResult::Found(node) if !self.is_superseded() => match self.fetch_from(&node, until).await {
                    // The session has moved since the search, or its node has returned or failed.
                    TransferResult::NotFound | TransferResult::NoResponse => _ = searches.next()?,
                    found => return Some(found),
                },
                SearchResult::Found(_) | SearchResult::Nowhere => break,
                SearchResult::Busy(_) if Instant::now() >= until => return Some(TransferResult::Unfinished),
                SearchResult::Busy(_) => sleep(BUSY_RETRY_DELAY).await,
            }
        }
        None
    }

    /// The node with the latest session. With replicas, every member has to answer.
    pub(crate) async fn find_latest(&self) -> SearchResult {
        let cluster = self.shard.borrow().shared().cluster.clone();
        let needs_all = self.shard.borrow().service().is_replicated();
        let head = Fetch { is_head: true, ..self.new_fetch(Fetch::NO_MESSAGE) };
        let mut asked = JoinSet::new();
        for node in cluster.others() {
            let (elsewhere, head) = (cluster.clone(), head.clone());
            asked.spawn_local(async move { (elsewhere.fetch(node.clone(), head).await, node) });
        }
        let mut latest = None::<(Epoch, String)>;
        for (fetched, node) in asked.join_all().await {
            match fetched {
                Some(Fetched::Page(page)) => latest = latest.max(Some((page.epoch, node))),
                // These nodes may have a later session than any that was found.
                Some(Fetched::Busy) => return SearchResult::Busy(node),
                None if needs_all => return SearchResult::Busy(node),
                Some(Fetched::NotHere) | None => {}
            }
        }
        latest.map_or(SearchResult::Nowhere, |(_, node)| SearchResult::Found(node))
    }
}
