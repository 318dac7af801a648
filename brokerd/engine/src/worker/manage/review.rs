//! Applies changed rules to existing sessions and subscriptions. `access` evaluates the rules.

use std::collections::HashSet;
use std::sync::Arc;

use brokerd_access::auth::{Identity, Principal, Rules, Standing};
use brokerd_base::metrics::Metric;
use mqtt::ReasonCode;
use tokio::task::JoinSet;

use super::leftovers;
use crate::worker::journal::records;
use crate::worker::shard::Shard;
use crate::worker::shard::workers::Workers;
use crate::worker::subscribe::review;

/// Sessions, subscriptions and queued messages checked per turn.
const PAGE: usize = 1000;

/// Sessions per turn if only their owner is checked.
const USERS: usize = 10_000;

/// Connections closed per turn, because other clients wait meanwhile.
const CLOSED: u64 = 100;

type IsMeant = dyn Fn(&Rules, &str, &Identity) -> bool + Send + Sync;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reviewed {
    pub subscriptions: u64,
    /// Ended sessions of deleted users.
    pub sessions: u64,
    /// Dropped messages that their clients may not receive any more.
    pub messages: u64,
    pub closed: u64,
}

impl Workers {
    /// The rules that a worker currently uses, or `None` if it has ended.
    pub async fn rules(&self) -> Option<Arc<Rules>> {
        self.ask(0, |shard| shard.rules.clone()).await
    }

    /// Makes all workers adopt the current rules, and applies these to all sessions, page by page.
    pub async fn review(&self) -> Reviewed {
        let (mut sum, mut former) = (Reviewed::default(), Vec::new());
        for worker in 0..self.boxes.iter().len() {
            let worker = u16::try_from(worker).unwrap_or(0);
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

    /// Applies the current rules to the sessions of these users; an empty name stands for anonymous clients.
    /// All workers run in parallel, so that revoked clients
    /// are closed soon.
    pub async fn review_users(&self, names: HashSet<Box<str>>) -> Reviewed {
        self.review_some(move |_, _, identity| match &identity.principal {
            Principal::User(name) => names.contains(&**name),
            Principal::Anonymous => names.contains(""),
        })
        .await
    }

    /// The same for these client ids.
    pub async fn review_clients(&self, client_ids: HashSet<Box<str>>) -> Reviewed {
        self.review_some(move |_, client_id, _| client_ids.contains(client_id)).await
    }

    /// The same for banned clients.
    pub async fn review_banned(&self) -> Reviewed {
        self.review_some(|rules, client_id, identity| rules.is_banned(client_id, identity)).await
    }

    async fn review_some(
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
}

impl Reviewed {
    const fn add(&mut self, other: Self) {
        self.subscriptions += other.subscriptions;
        self.sessions += other.sessions;
        self.messages += other.messages;
        self.closed += other.closed;
    }
}

impl Shard {
    pub(super) fn exchange_rules(&mut self) -> Arc<Rules> {
        std::mem::replace(&mut self.rules, self.shared.access.rules())
    }

    fn review(&mut self, place: u32) -> (Option<u32>, Reviewed) {
        self.begin_turn();
        let mut slots = Vec::new();
        let mut next = self.sessions.walk(place, PAGE, |slot, _| slots.push(slot));
        let (mut reviewed, mut looked_at) = (Reviewed::default(), 0);
        for slot in slots {
            if looked_at >= PAGE {
                next = Some(slot);
                break;
            }
            let Some(entry) = self.sessions.at(slot) else { continue };
            looked_at += 1 + entry.session.subscriptions().count() + entry.session.depths().2;
            reviewed.add(self.review_one(slot));
        }
        (next, reviewed)
    }

    fn review_some(&mut self, place: u32, is_meant: &IsMeant) -> (Option<u32>, Reviewed) {
        self.begin_turn();
        if place == 0 {
            leftovers::drop_delayed(self, is_meant);
        }
        let (mut slots, mut reviewed, rules) = (Vec::new(), Reviewed::default(), self.rules.clone());
        let next = self.sessions.walk(place, USERS, |slot, entry| {
            if is_meant(&rules, entry.session.client_id(), &entry.identity) {
                slots.push(slot);
            }
        });
        for slot in slots {
            if reviewed.closed >= CLOSED {
                return (Some(slot), reviewed);
            }
            reviewed.add(self.review_one(slot));
        }
        (next, reviewed)
    }

    fn review_one(&mut self, slot: u32) -> Reviewed {
        let mut reviewed = Reviewed::default();
        let Some(entry) = self.sessions.at_mut(slot) else { return reviewed };
        self.rules.renew(&mut entry.identity);
        self.rules.add_client_rules(entry.session.client_id(), &mut entry.identity);
        // Old stored sessions have no address. Their subscriptions are checked when their client reconnects.
        let is_from_somewhere = records::ip(&entry.identity).is_some();
        let is_connected = entry.conn.is_some();
        match self.rules.standing(entry.session.client_id(), &entry.identity) {
            Standing::Gone => {
                self.say_and_drop(slot, ReasonCode::NotAuthorized);
                self.end(slot, Metric::SessionTerminated);
                reviewed.sessions = 1;
                reviewed.closed = u64::from(is_connected);
            }
            Standing::Closed if is_connected => {
                self.say_and_drop(slot, ReasonCode::NotAuthorized);
                reviewed.closed = 1;
            }
            Standing::Stands if is_from_somewhere => {
                self.set_quota(slot);
                (reviewed.subscriptions, reviewed.messages) = review::begin(self, slot);
            }
            Standing::Stands | Standing::Closed => {}
        }
        leftovers::drop_will(self, slot);
        reviewed
    }
}
