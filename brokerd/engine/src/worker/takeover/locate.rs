//! Finds the session of a client that connects here, where nodes have separate stores: on the node that had it last, on
//! another one, or in a copy.

use std::sync::Arc;
use std::time::Duration;

use mqtt::session::Negotiated;
use store::{Sid, Store, StoreError};
use tokio::time::{Instant, sleep};

use super::catch_up::catch_up;
use super::fetch::{GAP, LONGEST, Taking, TransferResult};
use super::resume;
use crate::metrics::Metric;
use crate::registry::{Epoch, Fetch, Fetched, Grant, Quorum};
use crate::worker::shard::handle::Handle;
use crate::worker::shard::refusals::OUT_OF_REACH;
use crate::worker::shard::takeovers::{NO_MESSAGE, Unfinished};

/// How long a client is refused while its session's node does not answer. Then it gets a new session.
const RETURNING: Duration = Duration::from_secs(15);
/// How often all nodes are asked, if the node that had the session does not deliver it.
const MAX_SEARCHES: u8 = 3;
/// The most unfinished transfers to remember. Their clients try again.
const MOST_UNFINISHED: usize = 1024;

/// The result of asking all nodes for a session.
enum Search {
    Found(String),
    Nowhere,
    /// A node is still receiving the session, or is too busy to answer.
    Busy,
}

/// Prepares the session for a CONNECT by moving it here if necessary. Returns the same as [`resume::ready`].
///
/// # Errors
/// The store does not respond.
pub(crate) async fn ready(
    shard: &Handle,
    store: Option<&Arc<Store>>,
    negotiated: &Negotiated,
    grant: &Grant,
) -> Result<Option<Sid>, StoreError> {
    if !negotiated.clean_start && !negotiated.is_assigned {
        let taking = Taking::of(shard, &negotiated.client_id, grant.epoch);
        let until = Instant::now() + LONGEST;
        taking.run(grant.previous.as_deref()).await?;
        taking.complete_restored(until).await;
    }
    match store {
        Some(store) => {
            if !negotiated.clean_start {
                catch_up(shard, store, &negotiated.client_id).await;
            }
            let place = resume::ready(shard, store, negotiated, grant.epoch).await?;
            // Messages that came late could not be sorted while the bodies of others were only in the store.
            if !negotiated.clean_start && shard.borrow().has_arrived(&negotiated.client_id) {
                resume::load_all(shard, store, negotiated).await?;
                shard.borrow_mut().has_loaded(&negotiated.client_id); // sorts the messages
            }
            Ok(place)
        }
        None => Ok(None),
    }
}

/// Registers a transfer, and ends its registration when dropped.
struct Transfer(Handle, Arc<str>, Epoch);

impl Drop for Transfer {
    fn drop(&mut self) {
        // If the worker is being dropped, its state may be borrowed. Nobody needs the registration then.
        if let Some(mut shard) = self.0.try_borrow_mut() {
            shard.claims.takeovers.end(&self.1, self.2);
        }
    }
}

impl Taking {
    /// # Errors
    /// The session exists on another node, and is not here yet. The client must not get an empty one.
    pub(crate) async fn run(&self, previous: Option<&str>) -> Result<(), StoreError> {
        let until = Instant::now() + LONGEST;
        self.shard.borrow_mut().claims.takeovers.begin(&self.client_id, self.epoch);
        let _transfer = Transfer(self.shard.clone(), self.client_id.clone(), self.epoch);
        self.wait_for_earlier(until).await?;
        let unfinished = self.shard.borrow_mut().claims.takeovers.unfinished.remove(&self.client_id);
        let own_copies = self.shard.borrow().shared.elsewhere.own_copies();
        let known = unfinished.as_ref().map(|unfinished| &*unfinished.node);
        // This node's own name means that the owner is not known, or not seen from here.
        let named = previous.filter(|previous| own_copies.as_deref() != Some(previous));
        // With copies, `known` may have a part of the session that is older than a copy. So all nodes are asked.
        let named = if own_copies.is_none() { named.or(known) } else { named };
        let previous = named.or(previous).or(known.and(own_copies.as_deref()));
        let unnamed = if known.is_some() { TransferResult::Late } else { TransferResult::Gone };
        let since = unfinished.as_ref().map_or_else(Instant::now, |unfinished| unfinished.since);
        tracing::debug!(
            client = &*self.client_id,
            previous,
            epoch = self.epoch.0,
            "looking for the session of a client"
        );
        let (previous, outcome) = match (previous, own_copies.as_deref()) {
            (Some(previous), _) => (previous, self.search(named, previous, unnamed, until).await),
            (None, own) => (own.unwrap_or_default(), self.search_for_later(own, until).await),
        };
        match outcome {
            TransferResult::Here => return Ok(()),
            TransferResult::Gone => {
                self.shard.borrow_mut().drop_copy(&self.client_id);
                return Ok(());
            }
            TransferResult::OutOfReach => {
                self.shard.borrow().counters.inc(Metric::NoQuorumRefused);
                return Err(StoreError::Unavailable(OUT_OF_REACH.into()));
            }
            TransferResult::Late | TransferResult::Unfinished => {
                self.shard.borrow().counters.inc(Metric::TakeoverFailed);
                tracing::warn!(
                    client = &*self.client_id,
                    node = previous,
                    "the previous node did not transfer a session in time"
                );
            }
        }
        // Nobody serves the copy of a node that is just coming back.
        let may_return = own_copies.is_some() && since.elapsed() < RETURNING;
        if outcome == TransferResult::Late && !may_return {
            return Ok(());
        }
        self.remember(Unfinished { node: previous.to_owned(), since });
        Err(StoreError::Unavailable("the session is still on another node".into()))
    }

    /// Waits for the transfer that an earlier CONNECT has started.
    async fn wait_for_earlier(&self, until: Instant) -> Result<(), StoreError> {
        let last = self.shard.borrow().claims.takeovers.last_claim;
        let has_earlier = || self.shard.borrow().claims.takeovers.has_earlier(&self.client_id, self.epoch);
        let is_claiming = || self.shard.borrow().claims.takeovers.is_claiming(&self.client_id, last);
        while Instant::now() < until && (is_claiming() || has_earlier()) {
            sleep(GAP).await;
        }
        if has_earlier() {
            return Err(StoreError::Unavailable("the session is still arriving from another node".into()));
        }
        Ok(())
    }

    fn remember(&self, transfer: Unfinished) {
        let mut shard = self.shard.borrow_mut();
        let unfinished = &mut shard.claims.takeovers.unfinished;
        if unfinished.len() >= MOST_UNFINISHED {
            // The registrar still knows the claims of these clients, so their next attempts search all nodes.
            let oldest = unfinished.values().map(|one| one.since).min();
            unfinished.retain(|_, one| Some(one.since) != oldest);
        }
        unfinished.insert(self.client_id.clone(), transfer);
    }

    /// The registrar knows no other owner. It may have restarted, and not know yet that a session of this node is outdated.
    async fn search_for_later(&self, own_copies: Option<&str>, until: Instant) -> TransferResult {
        let mut outcome = TransferResult::Here;
        if let Some(own) = own_copies.filter(|_| self.shard.borrow().may_be_outdated(&self.client_id)) {
            outcome = self.look_elsewhere(own, outcome, until).await;
        }
        if outcome == TransferResult::Here {
            self.shard.borrow_mut().keep_departing_session(&self.client_id, TransferResult::Late);
        }
        outcome
    }

    /// `unnamed` is the outcome if no owner is named and no other node has the session.
    async fn search(
        &self,
        named: Option<&str>,
        previous: &str,
        unnamed: TransferResult,
        until: Instant,
    ) -> TransferResult {
        let mut outcome = match named {
            Some(named) => self.bring(named, until).await,
            None => unnamed,
        };
        let has_copies = self.shard.borrow().shared.elsewhere.own_copies().is_some();
        if has_copies && outcome != TransferResult::Here {
            outcome = self.look_elsewhere(previous, outcome, until).await; // a copy is later than what this node may have left
        }
        // The session may still be on this node, waiting for another owner that never fetched it.
        let is_here =
            outcome == TransferResult::Here || self.shard.borrow_mut().keep_departing_session(&self.client_id, outcome);
        if is_here {
            return TransferResult::Here;
        }
        // The previous owner may not have received the session itself. Then an earlier owner still has it.
        if has_copies { outcome } else { self.look_elsewhere(previous, outcome, until).await }
    }

    /// Takes the latest session that any other node has. Returns `outcome` if there is none.
    async fn look_elsewhere(&self, previous: &str, outcome: TransferResult, until: Instant) -> TransferResult {
        let mut searches = 1..MAX_SEARCHES;
        let (found, before) = loop {
            let before = self.quorum();
            match self.latest_elsewhere(previous).await {
                Search::Found(node) => match self.bring(&node, until).await {
                    // The session has moved since the search, or its node has returned or failed.
                    TransferResult::Gone | TransferResult::Late if searches.next().is_some() => {}
                    found => break (found, before),
                },
                Search::Nowhere => break (TransferResult::Gone, before),
                Search::Busy if Instant::now() >= until => return TransferResult::Unfinished,
                Search::Busy => sleep(GAP).await,
            }
        };
        let is_proven = before.max(self.quorum()) < Quorum::Incomplete;
        match found {
            TransferResult::Here | TransferResult::Unfinished => found,
            _ if outcome == TransferResult::Here => outcome,
            TransferResult::Gone | TransferResult::Late if is_proven => outcome,
            _ => TransferResult::OutOfReach,
        }
    }

    /// The node with the latest session, or with the latest copy of one whose node does not answer.
    async fn latest_elsewhere(&self, previous: &str) -> Search {
        let elsewhere = self.shard.borrow().shared.elsewhere.clone();
        let head = Fetch { is_head: true, ..self.first(NO_MESSAGE) };
        let (own, mut others) = (elsewhere.own_copies(), elsewhere.others());
        others.extend(own.clone());
        let fetch = |_, node| {
            let (elsewhere, head) = (elsewhere.clone(), head.clone());
            async move { elsewhere.fetch(node, head).await }
        };
        let mut answers = self.ask_each(&others, fetch).await;
        let heard: Vec<String> =
            answers.iter().filter(|(_, fetched)| fetched.is_some()).map(|(node, _)| node.clone()).collect();
        // Its own name stands for a node that this one does not see at all.
        if own.is_some() && (heard.len() < others.len() || own.as_deref() == Some(previous)) {
            // A node that has offered a copy does not hear its owner. One that does has the later copy, and comes first.
            let has_offered =
                |node: &String| answers.iter().any(|it| it.0 == *node && matches!(it.1, Some(Fetched::Page(_))));
            let asked: Vec<String> = heard.iter().filter(|node| !has_offered(node)).cloned().collect();
            let fetch_copy = |_, node| {
                let (elsewhere, head, heard) = (elsewhere.clone(), head.clone(), heard.clone());
                async move { elsewhere.fetch_copy(node, head, heard).await }
            };
            answers.splice(..0, self.ask_each(&asked, fetch_copy).await);
        }
        let mut latest = None::<(Epoch, String)>;
        for (node, fetched) in answers {
            match fetched {
                Some(Fetched::Page(page)) if latest.as_ref().is_none_or(|(epoch, _)| *epoch < page.epoch) => {
                    latest = Some((page.epoch, node));
                }
                // These nodes may have a later session than any that was found.
                Some(Fetched::Busy) => return Search::Busy,
                None if own.is_some() && elsewhere.hears(&node) => return Search::Busy,
                Some(_) | None => {}
            }
        }
        latest.map_or(Search::Nowhere, |(_, node)| Search::Found(node))
    }
}
