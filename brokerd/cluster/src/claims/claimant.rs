//! The claimant's side: asks the registrar of an id, and decides alone if the registrar does not answer. A claim takes
//! at most `cluster.claim_timeout`, or longer while this node is overloaded.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Claim, ClusterRegistry, Epoch, Grant, Loss, Owned, Refusal};
use proto::claims::{self as pb, reply, request};
use tokio::time::Instant;

use super::Claims;

impl Claims {
    pub(super) async fn run_claim(self: Arc<Self>, mut claim: Claim) -> Result<Grant, Refusal> {
        let until = Instant::now() + self.timeout();
        let _pending = ClaimGuard::new(self.clone(), claim.client_id.clone());
        let mut search_from = None;
        loop {
            let first_view = self.engine.lock().view();
            let mut grant = self.claim_once(&claim, until).await?;
            // The announcement for a new view lacks the ids that were not granted yet.
            if self.engine.lock().view() != first_view {
                Box::pin(self.announce_grant(&claim, grant.epoch, first_view.registrar(&claim.client_id), until)).await;
            }
            grant.previous = grant.previous.or(search_from);
            // Another node claimed the id after this grant was made and before it arrived. That node does not know of a
            // session here. So this node claims again with a higher epoch: the last claim wins.
            let (fence, view) = {
                let engine = self.engine.lock();
                (engine.competing_grant_epoch(&claim.client_id), engine.view())
            };
            if fence < grant.epoch || Instant::now() >= until {
                if claim.clean_start {
                    self.engine.lock().ended.record_clean_start(&claim.client_id, grant.epoch);
                }
                // With replicas, a former member's session is on another node. Naming this node starts a search.
                if grant.previous.take_if(|previous| !view.contains(previous)).is_some() && self.is_pinned() {
                    grant.previous = Some(self.node.clone());
                }
                return Ok(grant);
            }
            claim.known = fence;
            // The next grant names no owner if this node has made another claim meanwhile, although the session exists.
            search_from = match self.is_pinned() {
                true => Some(self.node.clone()),
                false => grant.previous.or_else(|| Some(self.node.clone())),
            };
        }
    }

    async fn claim_once(self: &Arc<Self>, claim: &Claim, until: Instant) -> Result<Grant, Refusal> {
        let mut registrar = self.engine.lock().view().registrar(&claim.client_id).to_owned();
        for redirected in [false, true] {
            let patience = until.saturating_duration_since(Instant::now()) * 4 / 5;
            if registrar == self.node {
                match self.grant(&self.node, claim, patience).await {
                    Err(Refusal::Silent) => break,
                    granted => return granted.map(|granted| self.accept_grant(claim, granted)),
                }
            }
            let request = pb::Claim {
                client_id: claim.client_id.to_string(),
                clean_start: claim.clean_start,
                session_expiry: claim.session_expiry,
                known: claim.known.0,
                redirected,
                holder: claim.holder.0,
                orphan: claim.is_orphan,
                patience_ms: u32::try_from(patience.as_millis()).unwrap_or(u32::MAX),
            };
            let answered_by = until - self.timeout / 10; // the rest is for the other nodes, if the registrar is silent
            match self.call_retrying(&registrar, &request::What::Claim(request), answered_by).await {
                Some(reply::What::Redirect(redirect)) => registrar = redirect.registrar,
                Some(reply::What::Granted(granted))
                    if granted.epoch > claim.known.0 && self.clock.merge(granted.epoch).is_ok() =>
                {
                    return Ok(self.accept_grant(claim, granted));
                }
                Some(reply::What::Held(pb::Held {})) => return Err(Refusal::Held),
                _ => break,
            }
        }
        let view = self.engine.lock().view();
        let awaits_failover = claim.needs_registrar && !self.unlinked_nodes(&view).is_empty();
        self.increment_metric(if awaits_failover { Counter::ClaimsPostponed } else { Counter::ClaimsTimedOut });
        let mut grant = self.grant_locally(claim)?;
        if claim.clean_start && self.is_pinned() {
            self.engine.lock().ended.record_local_clean_start(&claim.client_id, grant.epoch);
        }
        // Only the registrar knew the owner. Any other node may have the session.
        let others = self.others();
        grant.previous = others.iter().find(|node| **node != registrar).cloned();
        grant.previous = grant.previous.or_else(|| self.peers.is_linked(&registrar).then(|| registrar.clone()));
        let loss = Loss { epoch: grant.epoch, is_clean: claim.clean_start, is_awaited: true, is_alone: true };
        self.broadcast_loss(others, claim.client_id.clone(), loss, until).await;
        self.announce_grant(claim, grant.epoch, &registrar, until).await;
        self.send_wills_before_connect(&claim.client_id, loss, true).await; // this node may hold the will
        self.announce_again(&registrar); // last, because an announcement contains only grants that a worker has
        Ok(grant)
    }

    /// While a partition heals link by link, this node may reach a later session than the registrar knows. Naming this
    /// node as the previous owner starts a search. A node that has a session itself trusts the registrar instead.
    fn accept_grant(&self, claim: &Claim, pb::Granted { epoch, mut previous, considered }: pb::Granted) -> Grant {
        if considered != 0 && claim.known == Epoch(0) {
            let view = self.engine.lock().view();
            if considered != view.hash_without(&previous, &self.unlinked_nodes(&view)) {
                previous.clone_from(&self.node);
            }
        }
        let lacks_session = previous.is_empty() && claim.known == Epoch(0) && !claim.clean_start;
        if lacks_session && self.engine.lock().taken_alone.get(&claim.client_id).is_some() {
            previous.clone_from(&self.node);
        }
        Grant { epoch: Epoch(epoch), previous: Some(previous).filter(|previous| !previous.is_empty()) }
    }

    pub(super) fn grant_locally(&self, claim: &Claim) -> Result<Grant, Refusal> {
        let epoch = Epoch(self.clock.above(claim.known.0));
        if claim.needs_registrar { Err(Refusal::Silent) } else { Ok(Grant { epoch, previous: None }) }
    }

    /// Reports a grant to the current registrar, unless the claim has `asked` that node.
    ///
    /// A node that still has an unresponsive registrar in its view redirects to it. That node already has this node's
    /// announcement, and trusts it once it becomes the registrar. Without this id, it would start an empty session.
    async fn announce_grant(self: &Arc<Self>, claim: &Claim, epoch: Epoch, asked: &str, until: Instant) {
        let registrar = self.engine.lock().view().registrar(&claim.client_id).to_owned();
        if registrar == asked || registrar == self.node || self.is_pinned() {
            return;
        }
        let owned = Owned { client_id: claim.client_id.clone(), epoch, holder: claim.holder };
        let owned = self.engine.lock().encode_owned(vec![owned]);
        let answer = self.call(&registrar, request::What::Announce(pb::Announce { owned }), until).await;
        if !matches!(answer, Some(reply::What::Announced(announced)) if announced.stale.is_empty()) {
            self.announce_again(&registrar);
        }
    }

    /// Announces everything again to a node that has missed a grant or a will.
    pub(super) fn announce_again(self: &Arc<Self>, node: &str) {
        if self.engine.lock().reset_announced(node) {
            self.spawn_announcer(node.to_owned(), self.timeout);
        }
    }
}

/// Marks an id as claimed by this node until dropped.
struct ClaimGuard {
    claims: Arc<Claims>,
    client_id: Arc<str>,
}

impl ClaimGuard {
    fn new(claims: Arc<Claims>, client_id: Arc<str>) -> Self {
        claims.engine.lock().claim_began(&client_id);
        Self { claims, client_id }
    }
}

impl Drop for ClaimGuard {
    fn drop(&mut self) {
        self.claims.engine.lock().claim_ended(&self.client_id);
    }
}
