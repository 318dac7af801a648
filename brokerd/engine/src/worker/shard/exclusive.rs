//! Exclusive subscriptions, `$exclusive/filter`: only one client in the cluster can have each of them. A SUBSCRIBE
//! first claims the filter from this node's table and from its registrar. A session that arrives has its filters at
//! once, and claims them afterwards.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::Verdict;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Claim, Epoch, Holder, Owned, Refusal, Service, exclusive_filter, exclusive_key};
use mqtt::session::{Granted, Requested};
use mqtt::{PacketId, ReasonCode};
use platform::hash::HashSet;
use tokio::time::{Instant, sleep};

use crate::worker::mailbox::command::Command;
use crate::worker::parts::exclusives::{ClaimResult, Reservation};
use crate::worker::parts::takeover::claims::default_claim;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::Shard;
use crate::worker::shared::Shared;

/// The pause between two claims for an existing subscription. Two sessions of one client take a filter from each other
/// at this interval, until one of them is superseded.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time limit for all claims of one SUBSCRIBE. Filters not claimed by then are refused.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a SUBSCRIBE checks whether a pause of the cluster has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The values of [`Claim::known`] by which a registrar tells the two kinds of claims apart.
const NEW_SUBSCRIPTION: Epoch = Epoch(0);
const EXISTING_SUBSCRIPTION: Epoch = Epoch(1);

/// A SUBSCRIBE that waits for its claims.
pub(crate) struct ExclusiveClaim {
    session: SessionHandle,
    client_id: Arc<str>,
    /// The epoch of the requesting connection.
    epoch: Epoch,
    packet_id: Option<PacketId>,
    requested: Vec<Requested>,
    allowed: HashSet<u32>,
    keys: HashSet<Arc<str>>,
}

/// Activates subscriptions, after claiming the exclusive ones. `allowed` has the serials that need no further check.
pub(super) fn claim_and_activate(
    shard: &mut Shard,
    slot: Slot,
    packet_id: Option<PacketId>,
    mut requested: Vec<Requested>,
    allowed: HashSet<u32>,
) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    let epoch = entry.epoch;
    let session = entry.handle(slot);
    let keys = reserve(shard, slot, &mut requested, &allowed);
    if keys.is_empty() {
        return shard.activate_subscriptions(slot, epoch, packet_id, requested, allowed);
    }
    shard.indexing.begin_claim(session, &requested);
    let client_id = shard.sessions.client_id(slot);
    let claiming = ExclusiveClaim { session, client_id, epoch, packet_id, requested, allowed, keys };
    let shared = shard.shared.clone();
    shard.spawn(async move {
        let until = Instant::now() + CLAIM_TIMEOUT;
        let mut answers = Vec::new();
        for key in &claiming.keys {
            answers.push(claim_new(&shared, key, &claiming.client_id, until).await);
        }
        Command::ExclusivesClaimed(claiming, answers)
    });
}

/// Returns the keys to claim. Refuses filters that other clients of this node have. Unauthorized filters are not
/// reserved, and are refused later.
fn reserve(shard: &mut Shard, slot: Slot, requested: &mut [Requested], allowed: &HashSet<u32>) -> HashSet<Arc<str>> {
    let mut keys = HashSet::default();
    if !shard.shared.settings.session.capabilities.exclusive {
        return keys;
    }
    let client_id = shard.sessions.client_id(slot);
    for one in requested {
        let Ok(granted) = &one.outcome else { continue };
        let Some(filter) = granted.exclusive() else { continue };
        let verdict = || shard.authorizer.check_subscription(shard.sessions.at(slot), filter, granted.options.qos);
        if !allowed.contains(&granted.serial) && verdict() != Verdict::Allow {
            continue;
        }
        let key = exclusive_key(filter);
        match shard.shared.exclusives.request(&key, &client_id) {
            Reservation::Held => {}
            Reservation::Claim => drop(keys.insert(key)),
            Reservation::Busy | Reservation::Taken if keys.contains(&key) => {} // twice in one SUBSCRIBE
            Reservation::Busy | Reservation::Taken => {
                shard.counters.inc(Counter::ExclusiveRefused);
                refuse_subscription(shard, slot, one);
            }
        }
    }
    keys
}

async fn claim_new(shared: &Shared, key: &Arc<str>, client_id: &str, until: Instant) -> Result<Epoch, Refusal> {
    while shared.forward.service() == Service::Paused && Instant::now() < until {
        sleep(POLL_INTERVAL).await;
    }
    // The holder may be in a store that no node has loaded.
    let knows_holders = matches!(shared.forward.service(), Service::Unreplicated | Service::Serving);
    if !knows_holders || Instant::now() >= until || !shared.exclusives.is_requested(key, client_id) {
        return Err(Refusal::Silent);
    }
    claim(shared, key, client_id, NEW_SUBSCRIPTION).await
}

async fn claim(shared: &Shared, key: &Arc<str>, client_id: &str, known: Epoch) -> Result<Epoch, Refusal> {
    let owned = Owned { client_id: key.clone(), epoch: known, holder: Holder::of(client_id) };
    let grant = shared.cluster.claim(Claim { needs_registrar: true, ..default_claim(owned, 0) }).await?;
    Ok(grant.epoch)
}

pub(super) fn resume_subscribe(shard: &mut Shard, claiming: ExclusiveClaim, answers: Vec<Result<Epoch, Refusal>>) {
    shard.begin_turn();
    let ExclusiveClaim { session, client_id, epoch, packet_id, mut requested, allowed, keys } = claiming;
    shard.indexing.end_claim(session, &requested);
    let mut refused = HashSet::default();
    for (key, answer) in keys.into_iter().zip(answers) {
        if !finish_claim(shard, &client_id, &key, answer) {
            refused.insert(key);
        }
    }
    shard.counters.add(Counter::ExclusiveRefused, refused.len() as u64);
    if shard.sessions.get(session).is_none() {
        return; // the end of the session has released the claims
    }
    for one in &mut requested {
        let exclusive = one.outcome.as_ref().ok().and_then(Granted::exclusive);
        if exclusive.is_some_and(|filter| refused.contains(&exclusive_key(filter))) {
            refuse_subscription(shard, session.slot, one);
        }
    }
    shard.activate_subscriptions(session.slot, epoch, packet_id, requested, allowed);
}

/// Refuses a subscription. If it replaces an earlier one, the session keeps that.
fn refuse_subscription(shard: &mut Shard, slot: Slot, one: &mut Requested) {
    let outcome = std::mem::replace(&mut one.outcome, Err(ReasonCode::QuotaExceeded));
    if one.is_new
        && let Ok(granted) = outcome
        && let Some(entry) = shard.sessions.at_mut(slot)
    {
        entry.session.forget_subscription(&granted.filter);
    }
}

/// Whether an exclusive subscription has had no claim, because it was not permitted at that time.
pub(super) fn lacks_claim(shard: &Shard, slot: Slot, granted: &Granted) -> bool {
    let Some(filter) = granted.exclusive() else { return false };
    !shard.shared.exclusives.is_subscribed(&exclusive_key(filter), &shard.sessions.client_id(slot))
}

/// Where a session with existing subscriptions comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionSource {
    /// The registrars learn its filters with the sessions of this node.
    OwnStore,
    OtherNode,
}

pub(super) fn add_session(shard: &Shard, slot: Slot, source: SessionSource) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    let client_id = entry.session.client_id();
    let stored_epoch = (source == SessionSource::OwnStore).then_some(entry.epoch);
    for key in entry.session.subscriptions_of_others().filter_map(Granted::exclusive).map(exclusive_key) {
        shard.shared.exclusives.add(&key, client_id, stored_epoch);
        match shard.shared.exclusives.begin_claim(&key, client_id) {
            Reservation::Held => {}
            Reservation::Claim => spawn_claim(shard, client_id.clone(), key, Duration::ZERO),
            // The other session may be outdated, and this node may be about to learn that.
            Reservation::Busy | Reservation::Taken => reclaim_later(shard, client_id.clone(), key),
        }
    }
}

/// Forgets the filters of a session that another node has. Call this before its subscriptions end.
pub(super) fn remove_session(shard: &Shard, slot: Slot) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    for filter in entry.session.subscriptions_of_others().filter_map(Granted::exclusive) {
        shard.shared.exclusives.remove_moved(&exclusive_key(filter), entry.session.client_id());
    }
}

/// Releases an exclusive filter, so that another client can subscribe to it.
pub(super) fn release(shard: &Shard, slot: Slot, filter: &str) {
    let key = exclusive_key(filter);
    if let Some(epoch) = shard.shared.exclusives.release(&key, &shard.sessions.client_id(slot)) {
        shard.shared.cluster.release(&key, epoch);
    }
}

/// Another node may have the filter for a later copy of the same session. A new claim decides, because only another
/// client's filter is refused.
pub(super) fn reclaim_later(shard: &Shard, client_id: Arc<str>, key: Arc<str>) {
    shard.schedule(RETRY_DELAY, Command::ReclaimExclusive { client_id, key });
}

pub(super) fn reclaim(shard: &mut Shard, client_id: Arc<str>, key: Arc<str>) {
    if !shard.shared.exclusives.is_subscribed(&key, &client_id) {
        return;
    }
    if shard.sessions.by_id(&client_id).is_some_and(|entry| entry.is_departing) {
        return reclaim_later(shard, client_id, key); // its move may fail
    }
    match shard.shared.exclusives.begin_claim(&key, &client_id) {
        Reservation::Held => {}
        Reservation::Claim => spawn_claim(shard, client_id, key, Duration::ZERO),
        Reservation::Busy => reclaim_later(shard, client_id, key),
        Reservation::Taken => end_lost_subscription(shard, client_id, key),
    }
}

fn spawn_claim(shard: &Shard, client_id: Arc<str>, key: Arc<str>, delay: Duration) {
    let shared = shard.shared.clone();
    shard.spawn(async move {
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let answer = claim(&shared, &key, &client_id, EXISTING_SUBSCRIPTION).await;
        Command::ExclusiveReclaimed { client_id, key, answer }
    });
}

/// Returns whether the client has the grant now.
pub(super) fn finish_claim(
    shard: &mut Shard,
    client_id: &Arc<str>,
    key: &Arc<str>,
    answer: Result<Epoch, Refusal>,
) -> bool {
    let result = shard.shared.exclusives.finish_claim(key, client_id, answer);
    match result {
        ClaimResult::Granted | ClaimResult::Unsubscribed(None) => {}
        ClaimResult::Unsubscribed(Some(epoch)) => shard.shared.cluster.release(key, epoch),
        ClaimResult::Unanswered => spawn_claim(shard, client_id.clone(), key.clone(), RETRY_DELAY),
        ClaimResult::Superseded => reclaim_later(shard, client_id.clone(), key.clone()),
        ClaimResult::Lost => end_lost_subscription(shard, client_id.clone(), key.clone()),
    }
    result == ClaimResult::Granted
}

/// Another client has the filter, so the subscription ends here. MQTT has no way to tell the client.
fn end_lost_subscription(shard: &mut Shard, client_id: Arc<str>, key: Arc<str>) {
    shard.begin_turn();
    let Some(filter) = exclusive_filter(&key) else { return };
    let Some((slot, entry)) = shard.sessions.find_entry(&client_id) else { return };
    if entry.is_moving() {
        return reclaim_later(shard, client_id, key); // another node's copy of the session may be the one that stays
    }
    let Some(lost) = shard.find_subscription(slot, &mqtt::topic::exclusive(filter)) else { return };
    tracing::warn!(client_id = &*client_id, filter, "another client holds the exclusive subscription");
    if let Some(entry) = shard.sessions.at_mut(slot) {
        entry.session.forget_subscription(&lost.filter);
    }
    shard.unsubscribe(slot, &[lost]);
    shard.counters.inc(Counter::ExclusiveLost);
}
