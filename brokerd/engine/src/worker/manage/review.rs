//! Applies a changed access policy to existing sessions and subscriptions. `access` evaluates the policy.

use std::collections::HashSet;
use std::sync::Arc;

use brokerd_access::auth::{Identity, Policy, Principal};
use tokio::task::JoinSet;

use crate::worker::shard::Shard;
use crate::worker::shard::review::{ReviewCounts, SessionFilter};
use crate::worker::workers::Workers;

impl Workers {
    /// The policy that a worker currently uses, or `None` if it has ended.
    pub async fn rules(&self) -> Option<Arc<Policy>> {
        self.call(0, |shard| shard.policy().clone()).await
    }

    /// Makes all workers adopt the current policy, and applies it to all sessions, page by page.
    pub async fn review(&self) -> ReviewCounts {
        let (mut sum, mut former) = (ReviewCounts::default(), Vec::new());
        for worker in self.worker_ids() {
            let mut place = Some(0);
            while let Some(from) = place {
                let answer = self.call(worker, move |shard| (shard.reload_policy(), shard.review_page(from))).await;
                let Some((rules, (next, reviewed))) = answer else { break }; // the node is stopping
                sum.add(reviewed);
                former.push(rules);
                place = next;
            }
        }
        // Freeing the rules of a million users takes a while, so a separate thread does it.
        drop(brokerd_base::blocking(move || drop(former)));
        sum
    }

    /// Applies the current policy to the sessions of these users. An empty name stands for anonymous clients. All
    /// workers run in parallel, so that revoked clients are closed soon.
    pub async fn review_users(&self, names: HashSet<Box<str>>) -> ReviewCounts {
        self.review_matching(move |_, _, identity| match &identity.principal {
            Principal::User(name) => names.contains(&**name),
            Principal::Anonymous => names.contains(""),
        })
        .await
    }

    /// Like [`Self::review_users`], for these client ids.
    pub async fn review_clients(&self, client_ids: HashSet<Box<str>>) -> ReviewCounts {
        self.review_matching(move |_, id, identity| {
            client_ids.contains(id) || client_ids.contains(identity.own_client_id(id))
        })
        .await
    }

    /// Like [`Self::review_users`], for banned clients.
    pub async fn review_banned(&self) -> ReviewCounts {
        self.review_matching(|rules, client_id, identity| rules.is_banned(client_id, identity)).await
    }

    pub(crate) async fn review_matching(
        &self,
        is_meant: impl Fn(&Policy, &str, &Identity) -> bool + Send + Sync + 'static,
    ) -> ReviewCounts {
        let is_meant: Arc<SessionFilter> = Arc::new(is_meant);
        let (mut looking, mut sum) = (JoinSet::new(), ReviewCounts::default());
        for worker in self.worker_ids() {
            let (workers, is_meant) = (self.clone(), is_meant.clone());
            looking.spawn(brokerd_base::boxed(async move {
                let (mut of_worker, mut place) = (ReviewCounts::default(), Some(0));
                while let Some(from) = place {
                    let is_meant = is_meant.clone();
                    let answer = workers.call(worker, move |shard| shard.review_matching(from, &*is_meant)).await;
                    let Some((next, reviewed)) = answer else { break }; // the node is stopping
                    of_worker.add(reviewed);
                    place = next;
                }
                of_worker
            }));
        }
        while let Some(of_worker) = looking.join_next().await {
            sum.add(of_worker.unwrap_or_default());
        }
        sum
    }

    /// Runs `close` for each page of sessions. It takes the first slot, and returns the next one with the number of closed
    /// connections. Returns their sum.
    pub(crate) async fn close_connections_paged(&self, close: fn(&mut Shard, u32) -> (Option<u32>, u64)) -> u64 {
        let mut closed = 0;
        for worker in self.worker_ids() {
            let mut place = Some(0);
            while let Some(from) = place {
                let Ok((next, more)) = self.call_paced(worker, move |shard| close(shard, from)).await else {
                    break; // the node is stopping
                };
                (place, closed) = (next, closed + more);
            }
        }
        closed
    }
}
