//! A registrar looks for the holder of an exclusive filter before it grants a new subscription. Its row is not enough,
//! because a session may be on its way to another node, or in a store that no node has loaded yet.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Claim, Epoch, Holder, Refusal, exclusive_filter};
use proto::claims::{self as pb, reply, request};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::Claims;
use super::engine::OwnerInfo;

/// The nodes to ask.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SearchScope {
    /// Those that may have a route for the filter, and those that have not announced theirs. So a free filter needs no
    /// request, and a silent node holds up only the filters that it may have.
    Likely,
    /// The holder has left the node of its row.
    All,
}

impl Claims {
    /// Does nothing for client ids and existing subscriptions.
    ///
    /// # Errors
    /// Another client has the subscription, or a node that may have it does not answer.
    pub(super) async fn search_subscribers(
        self: &Arc<Self>,
        claimant: &str,
        claim: &Claim,
        scope: SearchScope,
        until: Instant,
    ) -> Result<(), Refusal> {
        let Some(filter) = exclusive_filter(&claim.client_id) else { return Ok(()) };
        if claim.known != Epoch(0) {
            return Ok(());
        }
        let nodes = self.nodes_to_search(claimant, claim, filter, scope);
        let search = Box::pin(self.ask_for_rivals(claim, nodes, until));
        timeout_at(until, search).await.unwrap_or(Err(Refusal::Silent))
    }

    fn nodes_to_search(&self, claimant: &str, claim: &Claim, filter: &str, scope: SearchScope) -> Vec<String> {
        let mut nodes = self.peers.possible_subscribers(filter);
        let engine = self.engine.lock();
        // A decision verifies only the rows of other live nodes.
        let has_left = engine.owner_info(&claim.client_id).is_some_and(|row| {
            row.holder.is_rival_of(claim.holder) && (row.owner == claimant || !engine.view().contains(&row.owner))
        });
        let asks_all = has_left || scope == SearchScope::All;
        nodes.extend(engine.others().filter(|node| asks_all || !engine.has_announced(node)).map(str::to_owned));
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    async fn ask_for_rivals(
        self: &Arc<Self>,
        claim: &Claim,
        nodes: Vec<String>,
        until: Instant,
    ) -> Result<(), Refusal> {
        let check = |holder: Holder| if holder.is_rival_of(claim.holder) { Err(Refusal::Held) } else { Ok(()) };
        let owners = self.owners.get().ok_or(Refusal::Silent)?;
        check(owners.exclusive_holder(&claim.client_id).await.unwrap_or_default())?;
        self.counters.lock().add(Counter::ClaimsSearched, nodes.len() as u64);
        let mut answers = JoinSet::new();
        for node in nodes {
            let answer = self.clone().holder_on(node, claim.client_id.clone(), until);
            answers.spawn_on(brokerd_base::boxed(answer), &self.runtime);
        }
        while let Some(answer) = answers.join_next().await {
            check(answer.ok().flatten().ok_or(Refusal::Silent)?)?;
        }
        Ok(())
    }

    /// The default holder if the node has no subscriber. `None` without an answer.
    async fn holder_on(self: Arc<Self>, node: String, key: Arc<str>, until: Instant) -> Option<Holder> {
        let node_count = self.engine.lock().view().len();
        let _permit = self.windows.acquire_lookup(&node, node_count).await;
        let lookup = request::What::Lookup(pb::Lookup { client_id: key.to_string() });
        let reply::What::Found(found) = self.call(&node, lookup, until).await? else { return None };
        // A former registrar may also name the row of another node.
        let is_own = found.owner.is_empty() || found.owner == node;
        Some(if is_own { Holder(found.holder) } else { Holder::default() })
    }

    /// Answers the lookup of an exclusive filter. A subscriber without a grant has a holder, but no owner.
    pub(super) async fn find_subscriber(&self, key: Arc<str>) -> reply::What {
        let Some(owners) = self.owners.get() else {
            return reply::What::Refused(pb::Refused { reason: "the sessions are not loaded yet".to_owned() });
        };
        let subscriber = owners.exclusive_holder(&key).await;
        let (OwnerInfo { owner, epoch, holder }, claiming) = self.find_owner(key).await;
        reply::What::Found(match subscriber {
            Some(holder) if owner != self.node => pb::Found { holder: holder.0, claiming, ..pb::Found::default() },
            _ => pb::Found { owner, epoch: epoch.0, holder: holder.0, claiming },
        })
    }
}
