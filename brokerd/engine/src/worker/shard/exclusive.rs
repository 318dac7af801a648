//! Exclusive subscriptions, `$exclusive/filter`: only one client in the cluster can have each of them. A SUBSCRIBE
//! first claims the filter from this node's table and from its registrar.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::Verdict;
use brokerd_base::registry::{Claim, Epoch, Holder, Owned, Refusal, Service, exclusive_key};
use counters::internal::Counter;
use mqtt::session::{Granted, Requested};
use mqtt::{PacketId, ReasonCode};
use platform::hash::HashSet;
use tokio::time::Instant;

use crate::worker::mailbox::command::Command;
use crate::worker::parts::exclusives::Reservation;
use crate::worker::parts::takeover::claims::default_claim;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::Shard;

/// Two sessions of one client take a filter from each other at this interval, until one of them is superseded.
const CONTEST_DELAY: Duration = Duration::from_secs(1);

/// How long the former node of a session keeps its filters, if the new node does not claim them.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for all claims of one SUBSCRIBE. Filters not claimed by then are refused.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a claim checks whether a pause of the cluster, or another claim, has ended.
const RETRY_DELAY: Duration = Duration::from_millis(25);

pub(crate) struct ExclusiveClaim {
    session: SessionHandle,
    /// The epoch of the requesting connection.
    epoch: Epoch,
    packet_id: Option<PacketId>,
    requested: Vec<Requested>,
    allowed: HashSet<u32>,
    keys: HashSet<Arc<str>>,
}

impl Shard {
    /// Activates the subscriptions of a SUBSCRIBE, after claiming the exclusive ones.
    pub(super) fn subscribe(&mut self, slot: Slot, packet_id: Option<PacketId>, mut requested: Vec<Requested>) {
        self.counters.count_many(Counter::SubscribeReceived, u64::from(packet_id.is_some()));
        let Some(entry) = self.sessions.at(slot) else {
            return;
        };
        let (epoch, session) = (entry.epoch, entry.handle(slot));
        // The cache may lose the answers while the subscriptions wait for a claim or for their turn.
        let granted = requested.iter().filter_map(|one| one.outcome.as_ref().ok());
        let allowed = granted.filter(|it| {
            self.authorizer.policy().has_authorizers()
                && self.authorizer.check_subscription(self.sessions.at(slot), it.plain(), it.options.qos)
                    == Verdict::Allow
        });
        let allowed = allowed.map(|granted| granted.serial).collect();
        let keys = self.reserve_exclusives(slot, &mut requested);
        if keys.is_empty() {
            return self.activate_subscriptions(slot, epoch, packet_id, requested, allowed);
        }
        let client_id = self.sessions.client_id(slot);
        self.indexing.begin_claim(session);
        let claiming = ExclusiveClaim { session, epoch, packet_id, requested, allowed, keys };
        let shared = self.shared.clone();
        self.spawn(async move {
            let (until, mut outcomes) = (Instant::now() + CLAIM_TIMEOUT, Vec::new());
            for key in &claiming.keys {
                while shared.forward.service() == Service::Paused && Instant::now() < until {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                // The holder may be in a store that no node has loaded.
                let knows_holders = matches!(shared.forward.service(), Service::Unreplicated | Service::Serving);
                let may_claim = knows_holders && Instant::now() < until && shared.exclusives.owner(key).is_none();
                let granted =
                    if may_claim { shared.cluster.claim(exclusive_claim(key, &client_id)).await.ok() } else { None };
                outcomes.push(granted.map(|grant| grant.epoch));
            }
            Command::ExclusivesClaimed(claiming, outcomes)
        });
    }

    /// Restores the exclusive filters of a stored session, under its epoch. The registrars learn them with the sessions
    /// of this node, before they grant any claim.
    pub(super) fn restore_exclusives(&self, slot: Slot) {
        let Some(entry) = self.sessions.at(slot) else { return };
        for key in entry.session.subscriptions().filter_map(Granted::exclusive).map(exclusive_key) {
            self.shared.exclusives.restore(&key, entry.session.client_id(), entry.epoch);
        }
    }

    /// Claims the exclusive filters of a session that has arrived from another node. That node keeps them meanwhile.
    pub(super) fn claim_exclusives(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let filters: Vec<String> =
            entry.session.subscriptions().filter_map(|granted| granted.exclusive().map(str::to_owned)).collect();
        for filter in filters {
            self.claim_exclusive(self.sessions.client_id(slot), filter);
        }
    }

    /// Another node has got a filter, perhaps for a later session of the same client. This session then needs its
    /// subscription until it is superseded. A new claim decides, because only another client's filter is refused.
    pub(super) fn contest_exclusive(&mut self, client_id: Arc<str>, filter: String) {
        self.schedule(CONTEST_DELAY, Command::ClaimExclusive { client_id, filter });
    }

    /// Claims a filter for a session that has the subscription already.
    pub(super) fn claim_exclusive(&mut self, client_id: Arc<str>, filter: String) {
        let session = self.sessions.by_id(&client_id).filter(|entry| !entry.is_departing).map(|entry| &entry.session);
        if session.is_none_or(|session| session.subscription_to(&mqtt::topic::exclusive(&filter)).is_none()) {
            return;
        }
        let key = exclusive_key(&filter);
        match self.shared.exclusives.reserve(&key, &client_id) {
            Reservation::Held => {}
            Reservation::Taken if !self.shared.exclusives.is_held(&key) => {
                self.schedule(RETRY_DELAY, Command::ClaimExclusive { client_id, filter });
            }
            Reservation::Taken => self.handle_exclusive_lost(&client_id, &filter),
            Reservation::Claim => {
                let claim = exclusive_claim(&key, &client_id);
                let cluster = self.shared.cluster.clone();
                self.spawn(async move {
                    let outcome = cluster.claim(claim).await.map(|grant| grant.epoch);
                    Command::ExclusiveReclaimed { client_id, filter, outcome }
                });
            }
        }
    }

    /// Returns the keys to claim. Refuses filters that other clients of this node have. Unauthorized filters are not
    /// reserved, and are refused later.
    pub(super) fn reserve_exclusives(&mut self, slot: Slot, requested: &mut [Requested]) -> HashSet<Arc<str>> {
        let mut keys = HashSet::default();
        if !self.shared.settings.session.capabilities.exclusive {
            return keys;
        }
        let client_id = self.sessions.client_id(slot);
        for one in requested {
            let Ok(granted) = &one.outcome else { continue };
            let filter = granted.exclusive().filter(|filter| {
                self.authorizer.check_subscription(self.sessions.at(slot), filter, granted.options.qos)
                    == Verdict::Allow
            });
            let (Some(filter), Some(entry)) = (filter, self.sessions.at_mut(slot)) else { continue };
            let key = exclusive_key(filter);
            match self.shared.exclusives.reserve(&key, &client_id) {
                Reservation::Held => {}
                Reservation::Claim => drop(keys.insert(key)),
                Reservation::Taken if keys.contains(&key) => {} // twice in one SUBSCRIBE
                Reservation::Taken => {
                    self.counters.count(Counter::ExclusiveRefused);
                    refuse_subscription(one, |filter| entry.session.forget_subscription(filter));
                }
            }
        }
        keys
    }

    pub(super) fn resume_subscribe(&mut self, claiming: ExclusiveClaim, outcomes: &[Option<Epoch>]) {
        self.begin_turn();
        let ExclusiveClaim { session, epoch, packet_id, mut requested, allowed, keys } = claiming;
        self.indexing.end_claim(session);
        let mut refused = HashSet::default();
        for (key, granted) in keys.into_iter().zip(outcomes) {
            if !self.finish_exclusive_claim(&key, *granted) {
                refused.insert(key);
            }
        }
        self.counters.count_many(Counter::ExclusiveRefused, refused.len() as u64);
        let Some(entry) = self.sessions.get_mut(session) else {
            return; // the end of the session has released the claims
        };
        for one in &mut requested {
            let exclusive = one.outcome.as_ref().ok().and_then(Granted::exclusive);
            if exclusive.is_some_and(|filter| refused.contains(&exclusive_key(filter))) {
                refuse_subscription(one, |filter| entry.session.forget_subscription(filter));
            }
        }
        self.activate_subscriptions(session.slot, epoch, packet_id, requested, allowed);
    }

    /// Releases an exclusive filter, so that another client can subscribe to it.
    pub(super) fn release_exclusive(&self, slot: Slot, filter: &str) {
        let key = exclusive_key(filter);
        if let Some(epoch) = self.shared.exclusives.release(&key, &self.sessions.client_id(slot)) {
            self.shared.cluster.release(&key, epoch);
        }
    }

    /// Another client has the filter, so the subscription ends here. MQTT has no way to tell the client.
    pub(super) fn handle_exclusive_lost(&mut self, client_id: &str, filter: &str) {
        self.begin_turn();
        let Some(slot) = self.sessions.find(client_id) else { return };
        if self.shared.exclusives.is_held_by(&exclusive_key(filter), client_id) {
            return; // the client has won it back meanwhile
        }
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let lost = entry.session.subscriptions().find(|granted| granted.exclusive() == Some(filter)).cloned();
        let Some(lost) = lost else { return };
        tracing::warn!(client_id, filter, "another client on another node holds the exclusive subscription");
        entry.session.forget_subscription(&lost.filter);
        self.unsubscribe(slot, &[lost]);
        self.counters.count(Counter::ExclusiveLost);
    }

    /// Returns whether the client has the filter now. Otherwise a granted claim is released.
    pub(super) fn finish_exclusive_claim(&self, key: &Arc<str>, granted: Option<Epoch>) -> bool {
        let is_held = self.shared.exclusives.finish_claim(key, granted);
        if let Some(epoch) = granted.filter(|_| !is_held) {
            self.shared.cluster.release(key, epoch);
        }
        is_held
    }
}

/// Keeps the filters of a session that leaves this node. Its new node claims them only after the move.
pub(super) fn begin_move(shard: &Shard, slot: Slot) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    let keys: Vec<_> =
        entry.session.subscriptions_of_others().filter_map(Granted::exclusive).map(exclusive_key).collect();
    for key in &keys {
        shard.shared.exclusives.begin_move(key, entry.session.client_id(), entry.epoch);
    }
    if !keys.is_empty() {
        shard.schedule(MOVE_TIMEOUT, Command::EndExclusiveMove(keys, entry.epoch));
    }
}

pub(super) fn end_move(shard: &Shard, keys: &[Arc<str>], session: Epoch) {
    for key in keys {
        if let Some(epoch) = shard.shared.exclusives.end_move(key, session) {
            shard.shared.cluster.release(key, epoch);
        }
    }
}

/// A session loses a subscription that it has already only if another client holds the filter.
pub(super) fn finish_reclaim(shard: &mut Shard, client_id: Arc<str>, filter: String, outcome: Result<Epoch, Refusal>) {
    if shard.finish_exclusive_claim(&exclusive_key(&filter), outcome.ok()) {
        return;
    }
    if outcome == Err(Refusal::Held) {
        shard.handle_exclusive_lost(&client_id, &filter);
    } else {
        shard.contest_exclusive(client_id, filter);
    }
}

fn exclusive_claim(key: &Arc<str>, client_id: &str) -> Claim {
    let owned = Owned { client_id: key.clone(), epoch: Epoch(0), holder: Holder::of(client_id) };
    Claim { needs_registrar: true, ..default_claim(owned, 0) }
}

/// Refuses a subscription. If it replaces an earlier one, the session keeps that.
fn refuse_subscription(one: &mut Requested, forget: impl FnOnce(&str)) {
    let outcome = std::mem::replace(&mut one.outcome, Err(ReasonCode::QuotaExceeded));
    if let Some(granted) = outcome.ok().filter(|_| one.is_new) {
        forget(&granted.filter);
    }
}
