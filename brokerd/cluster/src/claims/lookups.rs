//! A registrar queries the peers that may own an id without its knowledge.
//!
//! All registrars query a slow peer at the same time, so every CONNECT in the cluster causes a lookup there. Lookups
//! are therefore sent no faster than the peer answers. Otherwise they would keep it overloaded.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Claim, Epoch, Holder};
use proto::claims::{self as pb, reply, request};
use tokio::time::{Instant, timeout_at};

use super::Claims;
use super::engine::OwnerInfo;
use super::view::View;

#[derive(Default)]
pub(super) struct LookupResults {
    pub(super) found: Vec<OwnerInfo>,
    /// Whether a node other than the claimant is claiming the id now.
    pub(super) is_claimed: bool,
    pub(super) silent: Vec<String>,
}

/// The state that the lookups of one claim share.
struct Query {
    claims: Arc<Claims>,
    claim: Claim,
    view: Arc<View>,
    until: Instant,
}

impl Claims {
    pub(super) async fn look_up(
        self: &Arc<Self>,
        claimant: &str,
        claim: &Claim,
        peers: Vec<String>,
        until: Instant,
    ) -> LookupResults {
        self.counters.lock().add(Counter::ClaimsSearched, peers.len() as u64);
        let view = self.engine.lock().view();
        let question = Arc::new(Query { claims: self.clone(), claim: claim.clone(), view, until });
        // These tasks outlive the claim, so that an overdue lookup keeps its permit of the window.
        let ask = |peer: String| (self.runtime.spawn(brokerd_base::boxed(question.clone().send(peer.clone()))), peer);
        let asked: Vec<_> = peers.into_iter().map(ask).collect();
        let mut all = LookupResults {
            is_claimed: claimant != self.node && self.is_claiming(&claim.client_id).await,
            found: timeout_at(until, self.local_owner(&claim.client_id)).await.ok().flatten().into_iter().collect(),
            silent: Vec::new(),
        };
        for (answer, peer) in asked {
            let is_claimant = peer == claimant;
            let Ok(Ok(Some(pb::Found { owner, epoch, holder, claiming }))) = timeout_at(until, answer).await else {
                if !is_claimant {
                    all.silent.push(peer);
                }
                continue;
            };
            all.is_claimed |= claiming && !is_claimant;
            if !owner.is_empty() && self.clock.merge(epoch).is_ok() {
                all.found.push(OwnerInfo { owner, epoch: Epoch(epoch), holder: Holder(holder) });
            }
        }
        all
    }
}

impl Query {
    /// Returns what a peer knows beyond the rows, or `None` if it does not answer.
    async fn send(self: Arc<Self>, peer: String) -> Option<pb::Found> {
        let Self { claims, claim, view, until } = &*self;
        let Ok(_place) = timeout_at(*until, claims.windows.acquire_lookup(&peer, view.len())).await else {
            claims.increment_metric(Counter::ClaimsUnsent);
            return None;
        };
        // The peer may have announced its sessions during the wait.
        let is_needed = {
            let engine = claims.engine.lock();
            engine.view().hash != view.hash || engine.must_query(&peer, claim)
        };
        if !is_needed {
            return Some(pb::Found::default());
        }
        let lookup = request::What::Lookup(pb::Lookup { client_id: claim.client_id.to_string() });
        match claims.call(&peer, lookup, *until + claims.timeout()).await? {
            reply::What::Found(found) => Some(found),
            _ => None,
        }
    }
}
