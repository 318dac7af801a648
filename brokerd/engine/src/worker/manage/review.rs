//! Applies a changed access policy to existing sessions and subscriptions. `access` evaluates the policy.

use std::collections::HashSet;
use std::sync::Arc;

use brokerd_access::auth::{Identity, Principal, Rules};
use tokio::task::JoinSet;

use crate::worker::shard::review::{IsMeant, Reviewed};
use crate::worker::workers::Workers;

impl Workers {
    /// The policy that a worker currently uses, or `None` if it has ended.
    pub async fn rules(&self) -> Option<Arc<Rules>> {
        self.ask(0, |shard| shard.policy().clone()).await
    }

    /// Makes all workers adopt the current policy, and applies it to all sessions, page by page.
    pub async fn review(&self) -> Reviewed {
        let (mut sum, mut former) = (Reviewed::default(), Vec::new());
        for worker in self.numbers() {
            let mut place = Some(0);
            while let Some(from) = place {
                let answer = self.ask(worker, move |shard| (shard.exchange_rules(), shard.review(from))).await;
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
    pub async fn review_users(&self, names: HashSet<Box<str>>) -> Reviewed {
        self.review_some(move |_, _, identity| match &identity.principal {
            Principal::User(name) => names.contains(&**name),
            Principal::Anonymous => names.contains(""),
        })
        .await
    }

    /// Like [`Self::review_users`], for these client ids.
    pub async fn review_clients(&self, client_ids: HashSet<Box<str>>) -> Reviewed {
        self.review_some(move |_, client_id, _| client_ids.contains(client_id)).await
    }

    /// Like [`Self::review_users`], for banned clients.
    pub async fn review_banned(&self) -> Reviewed {
        self.review_some(|rules, client_id, identity| rules.is_banned(client_id, identity)).await
    }

    pub(crate) async fn review_some(
        &self,
        is_meant: impl Fn(&Rules, &str, &Identity) -> bool + Send + Sync + 'static,
    ) -> Reviewed {
        let is_meant: Arc<IsMeant> = Arc::new(is_meant);
        let (mut looking, mut sum) = (JoinSet::new(), Reviewed::default());
        for worker in 0..self.boxes.iter().len() {
            let (workers, is_meant) = (self.clone(), is_meant.clone());
            let worker = u16::try_from(worker).unwrap_or(0);
            looking.spawn(brokerd_base::boxed(async move {
                let (mut of_worker, mut place) = (Reviewed::default(), Some(0));
                while let Some(from) = place {
                    let is_meant = is_meant.clone();
                    let answer = workers.ask(worker, move |shard| shard.review_some(from, &*is_meant)).await;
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

    /// Returns the number of closed connections.
    pub(crate) async fn close_revoked_connections(&self) -> u64 {
        let mut closed = 0;
        for worker in self.numbers() {
            let mut place = Some(0);
            while let Some(from) = place {
                let Ok((next, more)) = self.ask_a_piece(worker, move |shard| shard.close_revoked_page(from)).await
                else {
                    break; // the node is stopping
                };
                (place, closed) = (next, closed + more);
            }
        }
        closed
    }
}
