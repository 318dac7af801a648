//! The registrar's side: grants ids, asks for the owner if it may not know it, and informs the previous owners. Never
//! takes longer than the claimant waits.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Claim, Epoch, Loss, Refusal};
use proto::claims::{Done, Granted, Lookup, Superseded, reply, request};
use tokio::time::{Instant, sleep, timeout_at};

use super::engine::{Decision, DecisionStep, LostSession, OwnerInfo};
use super::lookups::LookupResults;
use super::send_wills::SYNC_TIMEOUT;
use super::subscribers::SearchScope;
use super::{Claims, RETRY_DELAYS};

/// Attempts to notify an unresponsive previous owner. The first ones follow quickly, because a lost link reopens
/// quickly. After the last attempt, the node must announce its sessions, and the response lists those that it has lost.
const RETRIES: u32 = 14;

impl Claims {
    /// Decides a claim as the registrar of its id.
    ///
    /// # Errors
    /// Another holder has the id, or the claimant has stopped waiting.
    pub(super) async fn grant(
        self: &Arc<Self>,
        claimant: &str,
        claim: &Claim,
        patience: Duration,
    ) -> Result<Granted, Refusal> {
        let start = Instant::now();
        // Read this before the decision: a peer whose link opens meanwhile has not contributed to it.
        let view = (!claim.clean_start && !self.is_pinned()).then(|| self.engine.lock().view());
        let unlinked = view.as_ref().map(|view| self.unlinked_nodes(view)).unwrap_or_default();
        // The owner may be a node that only the claimant sees or reaches. Naming this node makes the claimant search.
        let may_miss_owner =
            || unlinked.iter().any(|node| node != claimant) || self.engine.lock().may_miss_nodes_known_to(claimant);
        let fallback = (!claim.clean_start && claimant != self.node && may_miss_owner()).then(|| self.node.clone());
        let (decided, silent) = self.decide(claimant, claim, start, patience).await.inspect_err(|refusal| {
            if *refusal == Refusal::Held {
                self.increment_metric(Counter::ClaimsRefused);
            }
        })?;
        let (mut epoch, mut is_silent) = (decided.epoch, decided.is_owner_silent(claimant));
        // Twice, because a previous owner may report a higher epoch. The second grant is above it.
        for _ in 0..2 {
            let until = start + patience * 4 / 5;
            let loss = Loss { epoch, is_clean: claim.clean_start, is_awaited: true, is_alone: false };
            let (held, has_silent) = self.notify_losers(&decided.losers, &claim.client_id, loss, until).await;
            if has_silent && claim.is_persistent() && self.is_pinned() {
                return Err(Refusal::Silent); // the previous owner may still be serving the session
            }
            is_silent |= has_silent;
            if held < epoch {
                break;
            }
            let Some(raised) = self.engine.lock().raise_epoch(claimant, claim, epoch, held) else {
                break;
            };
            epoch = raised;
        }
        let loss = Loss { epoch, is_clean: claim.clean_start, ..Loss::default() };
        self.send_wills_before_connect(&claim.client_id, loss, is_silent).await;
        self.increment_metric(Counter::ClaimsGranted);
        self.count_cancelled();
        let (client, previous) = (&*claim.client_id, decided.previous.as_deref());
        tracing::debug!(client, claimant, epoch = epoch.0, previous, "granted a client id");
        let considered = view.zip(previous).map(|(view, owner)| view.hash_without(owner, &[unlinked, silent].concat()));
        let previous = decided.previous.or(fallback).unwrap_or_default();
        Ok(Granted { epoch: epoch.0, previous, considered: considered.unwrap_or(0) })
    }

    /// Counts wills that were cancelled because their clients returned.
    pub(super) fn count_cancelled(&self) {
        let cancelled = std::mem::take(&mut self.engine.lock().cancelled);
        self.wills_changed.notify_one(); // a will whose session ended is due now
        if cancelled > 0 {
            self.counters.lock().add(Counter::WillsCancelled, cancelled);
        }
    }

    /// Queries other nodes if necessary, and also returns those that did not answer. The loop ends, because each
    /// verified owner eliminates one known row.
    async fn decide(
        self: &Arc<Self>,
        claimant: &str,
        claim: &Claim,
        start: Instant,
        patience: Duration,
    ) -> Result<(Decision, Vec<String>), Refusal> {
        let (mut asked, mut gone) = (LookupResults::default(), Vec::new());
        // If this node was too slow, the claimant has started a session alone, and its client may have moved on. A row
        // created now would end the later session, or nobody would remove it.
        let check_time = || if start.elapsed() < patience { Ok(()) } else { Err(Refusal::Silent) };
        if claim.is_persistent() && claimant != self.node && self.has_lost_pinned_view() {
            return Err(Refusal::Silent);
        }
        if self.is_pinned() && claim.is_persistent() && !self.await_sync(start + patience * 3 / 5).await {
            return Err(Refusal::Silent);
        }
        let searched_by = start + patience * 4 / 5;
        self.search_subscribers(claimant, claim, SearchScope::Likely, searched_by).await?;
        let mut step = if self.is_pinned() {
            if claimant != self.node {
                asked.found.extend(self.local_owner(&claim.client_id).await); // local sessions are not announced
            }
            if claim.is_persistent() && (self.may_miss_sessions() || self.is_owner_unlinked(claimant, &claim.client_id))
            {
                return Err(Refusal::Silent);
            }
            check_time()?;
            self.engine.lock().decide(claimant, claim, &asked.found, &[])
        } else {
            if claimant != self.node {
                self.add_local_row(&claim.client_id).await; // the session may have been on this node's disk
            }
            check_time()?;
            self.engine.lock().begin_decision(claimant, claim)
        };
        loop {
            match step {
                // A busy node may still have the session. The claimant will ask it, with a longer deadline.
                DecisionStep::Decided(Decision { epoch, previous, losers }) => {
                    let previous = previous.or_else(|| asked.silent.pop());
                    return Ok((Decision { epoch, previous, losers }, asked.silent));
                }
                DecisionStep::Query(peers) => {
                    let until = start + patience * 2 / 5;
                    asked = self.look_up(claimant, claim, peers, until).await;
                    if claim.is_orphan && asked.is_claimed {
                        return Err(Refusal::Held);
                    }
                }
                DecisionStep::Verify(rival) => {
                    if self.still_owns(&rival, &claim.client_id, start + patience * 3 / 5).await {
                        return Err(Refusal::Held);
                    }
                    self.search_subscribers(claimant, claim, SearchScope::All, searched_by).await?;
                    gone.push(rival);
                }
            }
            check_time()?;
            step = self.engine.lock().decide(claimant, claim, &asked.found, &gone);
        }
    }

    /// Whether an owner has the id or is claiming it. A silent owner keeps the id until it is down.
    async fn still_owns(&self, rival: &OwnerInfo, client_id: &Arc<str>, until: Instant) -> bool {
        let owner = &rival.owner;
        if *owner == self.node {
            return self.is_claiming(client_id).await || self.local_owner(client_id).await.is_some();
        }
        let lookup = request::What::Lookup(Lookup { client_id: client_id.to_string() });
        match self.call(owner, lookup, until).await {
            Some(reply::What::Found(found)) => found.claiming || found.owner == *owner,
            _ => true,
        }
    }

    /// Notifies nodes that they have lost an id. Returns the highest epoch at which a node still holds the id, and
    /// whether any node did not answer. Such nodes are notified again later.
    ///
    /// The tasks outlive the caller, whose request may time out. The row has already changed, so nothing else would
    /// close the losers' connections.
    async fn notify_losers(
        self: &Arc<Self>,
        losers: &[String],
        client_id: &Arc<str>,
        loss: Loss,
        until: Instant,
    ) -> (Epoch, bool) {
        let mut told = Vec::new();
        for loser in losers {
            let lost = LostSession { owner: loser.clone(), client_id: client_id.clone(), loss };
            let claims = self.clone();
            let tell = async move {
                let held = claims.notify_loser(&lost, until).await;
                if held.is_none() {
                    claims.notify_later(lost);
                }
                held
            };
            told.push(self.runtime.spawn(brokerd_base::boxed(tell)));
        }
        let (mut highest, mut has_silent) = (Epoch(0), false);
        for answer in told {
            let held = answer.await.ok().flatten();
            has_silent |= held.is_none();
            highest = highest.max(held.unwrap_or_default());
        }
        (highest, has_silent)
    }

    /// Whether a client has connected to any node since epoch `since`. This node may have been down, so it waits for
    /// its links. If it is the registrar, it may have missed claims and therefore asks all nodes.
    pub(super) async fn has_connected_since(self: Arc<Self>, client_id: Arc<str>, since: Epoch) -> bool {
        let until = Instant::now() + SYNC_TIMEOUT;
        let view = self.engine.lock().view();
        let registrar = view.registrar(&client_id);
        let others = view.names().filter(|name| *name != registrar);
        let asked = if *registrar == self.node { others.collect() } else { vec![registrar] };
        for node in asked {
            let lookup = request::What::Lookup(Lookup { client_id: client_id.to_string() });
            let answer = self.call_when_linked(node, &lookup, until, until).await;
            if matches!(answer, Some(reply::What::Found(found)) if found.epoch > since.0) {
                return true;
            }
        }
        false
    }

    /// Informs other nodes about an id taken without the registrar. An announcement informs the registrar later, but
    /// not if the session has ended by then. Waits until `answered_by`, so that a will of the client precedes its next
    /// messages.
    pub(super) async fn broadcast_loss(
        self: &Arc<Self>,
        losers: Vec<String>,
        client_id: Arc<str>,
        loss: Loss,
        answered_by: Instant,
    ) {
        let registrar = self.engine.lock().view().registrar(&client_id).to_owned();
        let is_late = registrar == self.node || self.peers.is_linked(&registrar);
        let places = if is_late { &self.broadcasts } else { &self.background };
        let Ok(permit) = places.clone().try_acquire_owned() else { return };
        let (claims, until) = (self.clone(), Instant::now() + self.timeout());
        let told = self.runtime.spawn(brokerd_base::boxed(async move {
            let _permit = permit;
            claims.notify_losers(&losers, &client_id, loss, until).await;
        }));
        let _ = timeout_at(answered_by, told).await; // this includes the silent registrar
    }

    /// Returns the epoch if the previous owner still holds the id, or 0 if it gave the id up. `None` without an answer.
    async fn notify_loser(&self, lost: &LostSession, until: Instant) -> Option<Epoch> {
        if lost.owner == self.node {
            return timeout_at(until, self.supersede_local(&lost.client_id, lost.loss)).await.ok();
        }
        let Loss { epoch, is_clean: clean, is_awaited: awaited, is_alone: alone } = lost.loss;
        let superseded = Superseded { client_id: lost.client_id.to_string(), epoch: epoch.0, clean, awaited, alone };
        match self.call_retrying(&lost.owner, &request::What::Superseded(superseded), until).await {
            Some(reply::What::Done(Done { held })) if self.clock.merge(held).is_ok() => Some(Epoch(held)),
            _ => None,
        }
    }

    pub(super) fn notify_later(self: &Arc<Self>, mut lost: LostSession) {
        lost.loss.is_awaited = false; // the client does not wait, so its will would come too late
        let Ok(permit) = self.background.clone().try_acquire_owned() else {
            return self.request_announcement(lost.owner);
        };
        let claims = Arc::downgrade(self);
        self.runtime.spawn(brokerd_base::boxed(async move {
            let _permit = permit;
            let mut gap = *RETRY_DELAYS.start();
            for _ in 0..RETRIES {
                sleep(gap).await;
                gap = (gap * 2).min(*RETRY_DELAYS.end());
                let Some(claims) = claims.upgrade() else { return };
                let is_settled = !claims.engine.lock().is_tracked(&lost.owner);
                if is_settled || claims.notify_loser(&lost, Instant::now() + claims.timeout()).await.is_some() {
                    return;
                }
            }
            if let Some(claims) = claims.upgrade() {
                claims.request_announcement(lost.owner);
            }
        }));
    }

    /// Requests an announcement of all sessions from a node, for as long as it is up.
    fn request_announcement(self: &Arc<Self>, node: String) {
        if self.engine.lock().mark_unsynced(&node) {
            self.spawn_announcer(node, Duration::ZERO);
        }
    }

    /// Notifies the losers of several ids in sequence. Like [`Self::notify_losers`], this outlives its caller.
    pub(super) async fn notify_all(self: &Arc<Self>, lost: Vec<LostSession>) {
        if lost.is_empty() {
            return;
        }
        let claims = self.clone();
        let tell = async move {
            for lost in lost {
                if claims.notify_loser(&lost, Instant::now() + claims.timeout()).await.is_none() {
                    claims.notify_later(lost);
                }
            }
        };
        let _ = self.runtime.spawn(brokerd_base::boxed(tell)).await; // it fails only if the node stops
    }

    /// Gives up an id that another node owns from `epoch` on. Returns the epoch if this node holds it with the same or
    /// a higher one, else 0.
    pub(super) async fn supersede_local(&self, client_id: &Arc<str>, mut loss: Loss) -> Epoch {
        let here = self.local_owner(client_id).await.map(|found| found.epoch);
        if let Some(held) = here.filter(|held| *held >= loss.epoch) {
            return held;
        }
        // The client may have made a clean start while this node was down, and have reconnected since.
        loss.is_clean |= here.is_some_and(|here| self.engine.lock().ended.last_clean_start(client_id) > here);

        self.engine.lock().record_competing_grant(client_id, loss.epoch);
        if let Some(owners) = self.owners.get() {
            owners.superseded(client_id, loss).await;
        }
        Epoch(0)
    }
}
