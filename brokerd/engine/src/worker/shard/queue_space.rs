//! Applies the policy for full queues to the sessions of this worker, and measures the space of the node's queues.
//! docs/contributing/decisions/0092-queues-share-a-quota.md

use std::time::Duration;

use brokerd_base::time::wall_millis;
use mqtt::session::{AtShare, FullState, QueueLimits, Sharing, WhenFull};
use store::{Store, Survives};

use crate::worker::mailbox::command::Command;
use crate::worker::parts::queue_age::QueueEnds;
use crate::worker::parts::queue_space::{FullPolicy, LargeQueue, Measurement, QueueFill, UNLIMITED};
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::settings::{DEFAULT_QUEUE_BYTES, DEFAULT_QUEUE_DEPTH};
use crate::worker::shard::Shard;
use crate::worker::shared::Shared;

/// The quota in a database, which does not tell how much space it has.
const DATABASE_QUOTA: u64 = 2 << 30;
/// A session that has overflowed ends after this many seconds without its client.
const OVERFLOWED_EXPIRY: u32 = 7 * 24 * 3600;
/// A connected client that takes none of its messages for this many milliseconds raises an alarm.
const STUCK_AFTER: u64 = 60_000;

/// Call this once a second.
pub(super) fn measure(shard: &mut Shard) {
    let shared = &*shard.shared;
    if shard.worker == 0 {
        // Queues stop a tenth of the memory before the node refuses clients.
        let margin = (shared.overload.limit() / 10) as i64;
        let spare_memory = (shared.overload.spare_bytes() - margin).clamp(0, UNLIMITED as i64).unsigned_abs();
        let (quota, stored) = match durable_store(shared) {
            Some(store) => quota_of_store(shared, store),
            None => (quota_of_memory(shared, spare_memory), None),
        };
        let (quota, has_former_peer) = (shared.settings.queue_quota.unwrap_or(quota), shared.forward.has_former_peer());
        shared.queue_space.set(Measurement { quota, stored, spare_memory, has_former_peer });
    }
    update_limits(shard);
}

/// With replicas, `memory` is a store too.
fn durable_store(shared: &Shared) -> Option<&Store> {
    shared.store.as_deref().filter(|store| store.caps().survives != Survives::Nothing)
}

/// Half of the space is left for deleted rows and compactions. After a failover, a node has two stores and their replicas.
/// Also returns the size of the store.
fn quota_of_store(shared: &Shared, store: &Store) -> (u64, Option<u64>) {
    let disk = store.stats().backend;
    if disk.reserve_bytes == 0 {
        let half = match store.spare_bytes() {
            u64::MAX => UNLIMITED,
            spare => shared.queue_space.most_room(spare) / 2,
        };
        return (DATABASE_QUOTA.min(half), None);
    }
    let usable = disk.disk_bytes.saturating_add(disk.free_bytes.saturating_sub(disk.reserve_bytes));
    let stored = (!platform::simulation::is_active()).then_some(disk.disk_bytes); // simulated tables have no files
    (usable / if shared.mode.has_replicas() { 3 } else { 2 }, stored)
}

fn quota_of_memory(shared: &Shared, spare: u64) -> u64 {
    match shared.overload.limit() {
        0 => UNLIMITED,
        limit => (shared.queue_space.counted() + spare).clamp(limit / 10, limit / 2),
    }
}

/// Adds the growth of a turn to the account.
pub(super) fn record_growth(shard: &mut Shard, growth: i64) {
    shard.queue_space.add(&shard.shared.queue_space, growth);
    update_limits(shard);
}

/// A queue below the share of an empty one cannot be full, so its messages need no check.
pub(super) fn update_limits(shard: &mut Shard) {
    let (space, configured) = (&shard.shared.queue_space, &shard.shared.settings.session.queue);
    let watched_bytes = space.share(0, 0).min(DEFAULT_QUEUE_BYTES);
    let sharing = configured.sharing.filter(|_| !space.has_former_peer());
    shard.limits.queue.sharing = sharing.map(|sharing| Sharing { watched_bytes, ..sharing });
}

fn limits_of<'s>(shard: &'s Shard, entry: &Entry) -> &'s QueueLimits {
    match entry.queue_limits_index() {
        0 => &shard.limits.queue,
        own => &shard.shared.settings.custom_queues.limits_for_tag(own).queue,
    }
}

/// The size at which a queue has its share. `None` if only its own limits apply.
pub(super) fn share_of(shard: &Shard, entry: &Entry) -> Option<usize> {
    let (limits, space) = (limits_of(shard, entry), &shard.shared.queue_space);
    let sharing = limits.sharing.filter(|_| entry.session.expiry() > 0)?;
    let mut share = space.share(entry.session.depths().3, shard.out.tally.queue_growth);
    // The jobs of a group stay in memory, and so does the account of a bridge's tenants.
    let takes_memory = entry.session.shared_subscriptions().next().is_some()
        || entry.is_bridge() && shard.shared.tenants.has_neighbours();
    if takes_memory && durable_store(&shard.shared).is_some() {
        share = share.min(space.spare_memory().max(limits.bytes));
    }
    if sharing.lifts_bytes && space.has_former_peer() {
        share = share.min(limits.bytes);
    }
    // A burst for a client that keeps up must not begin a refusal, whatever the others have left.
    Some(if entry.conn.is_some() && entry.queue_limits_index() == 0 { share.max(DEFAULT_QUEUE_BYTES) } else { share })
}

/// The size at which the queue of a bridge is full.
pub(crate) fn bridge_limit(shard: &Shard, entry: &Entry) -> usize {
    let limits = limits_of(shard, entry);
    let chosen = if limits.sharing.is_some_and(|sharing| sharing.lifts_bytes) { usize::MAX } else { limits.bytes };
    chosen.min(share_of(shard, entry).unwrap_or(limits.bytes))
}

/// Whether [`check`] can change anything.
#[inline]
pub(super) fn needs_check(shard: &Shard, entry: &Entry) -> bool {
    entry.queue_limits_index() != 0
        || shard.limits.queue.sharing.is_some_and(|sharing| entry.session.depths().3 >= sharing.watched_bytes)
        || entry.session.full_queue().is_some()
        || shard.backpressure.has_refusing()
}

/// Decides whether a queue accepts, refuses or drops messages from now on.
pub(super) fn check(shard: &mut Shard, slot: Slot) {
    let Some(entry) = shard.sessions.at(slot).filter(|entry| !entry.session.is_history()) else { return };
    let (limits, session, settings) = (limits_of(shard, entry), &entry.session, &shard.shared.settings);
    let (limit, at_share) = match limits.when_full {
        WhenFull::Refuse => (Some(bridge_limit(shard, entry)), Some(AtShare::Refuse)),
        _ => (share_of(shard, entry), limits.sharing.map(|sharing| sharing.at_share)),
    };
    if limits.sharing.is_some_and(|sharing| sharing.lifts_depth && !sharing.lifts_bytes)
        && outgrown(shard, entry).is_some()
    {
        return schedule_disconnect(shard, slot);
    }
    let before = session.full_queue();
    let full = limit.zip(at_share).and_then(|(limit, at_share)| {
        let policy = FullPolicy { at_share, abandoned_after: settings.abandoned_after, under_way: settings.under_way };
        let fill = QueueFill { bytes: session.depths().3, limit, waiting_since: session.waiting_since(), full: before };
        policy.judge(fill, shard.turn.now)
    });
    if full.is_none() && before.is_some() && !session.is_counted() {
        return; // an estimate must not restart its hour
    }
    let has_hour = at_share == Some(AtShare::RefuseThenDrop);
    let must_save = has_hour && !entry.is_moving() && full.map(|it| it.since) != before.map(|it| it.since);
    if let Some(entry) = shard.sessions.at_mut(slot) {
        entry.session.set_full_queue(full);
    }
    match full.map(|full| full.state) {
        // Other members get the jobs of a queue with a limit of its own. But all members share the node's space.
        Some(FullState::Refusing(_)) => shard.begin_refusing(slot, has_hour),
        _ => shard.end_refusing(slot),
    }
    if must_save {
        shard.save_session(slot);
    }
}

/// Call this after a queue has dropped messages.
pub(super) fn record_overflow(shard: &mut Shard, slot: Slot) {
    let is_abandoned = |entry: &&mut Entry| {
        let state = entry.session.full_queue().map(|full| full.state);
        entry.queue_limits_index() == 0 && matches!(state, Some(FullState::Dropping(_))) && !entry.is_moving()
    };
    if shard.limits.queue.sharing.is_some_and(|sharing| sharing.at_share == AtShare::RefuseThenDrop)
        && let Some(entry) = shard.sessions.at_mut(slot).filter(is_abandoned)
        && entry.session.limit_expiry(OVERFLOWED_EXPIRY)
    {
        shard.save_session(slot);
        shard.arm_timer(slot);
    }
}

/// A step may be in the middle of a fan-out, so the connection ends later.
#[cold]
pub(super) fn schedule_disconnect(shard: &mut Shard, slot: Slot) {
    if let Some(session) = shard.sessions.handle(slot).filter(|session| shard.queue_space.outgrown.insert(*session)) {
        shard.schedule(Duration::ZERO, Command::DisconnectOutgrown(session));
    }
}

/// The size of its queue and its limit, if a clean session has exceeded that.
pub(super) fn outgrown(shard: &Shard, entry: &Entry) -> Option<(usize, usize)> {
    let limits = limits_of(shard, entry);
    let sharing = limits.sharing.filter(|_| entry.conn.is_some() && entry.session.expiry() == 0)?;
    // A user's limit may be far beyond the memory.
    let limit = if sharing.lifts_bytes {
        limits.bytes
    } else {
        shard.shared.queue_space.spare_memory().max(DEFAULT_QUEUE_BYTES)
    };
    let (.., messages, bytes) = entry.session.depths();
    (bytes > limit && (sharing.lifts_bytes || messages > DEFAULT_QUEUE_DEPTH)).then_some((bytes, limit))
}

/// Visits a session with messages in the sweep.
pub(super) fn count(shard: &mut Shard, slot: Slot) {
    let now = shard.turn.now;
    let Some(entry) = shard.sessions.at_mut(slot).filter(|entry| !entry.session.is_history()) else { return };
    entry.session.assume_waiting_since(now);
    let (session, (.., messages, bytes)) = (&entry.session, entry.session.depths());
    let waited = session.waiting_since().map_or(0, |since| now.since(since));
    // The session that reads a segment reports its messages.
    let is_large = messages >= DEFAULT_QUEUE_DEPTH || bytes >= DEFAULT_QUEUE_BYTES / 8;
    let large = (is_large && store::segment_id(session.client_id()).is_none()).then(|| {
        let queue = LargeQueue {
            client_id: session.client_id().clone(),
            messages: messages as u64,
            bytes: bytes as u64,
            growth: 0,
            waiting_seconds: waited / 1000,
            oldest_seconds: 0,
        };
        let (last_seq, waiting_since) = (session.last_seq(), now.before_millis(waited));
        (queue, QueueEnds { first_seq: session.first_undelivered_seq().unwrap_or(last_seq), last_seq, waiting_since })
    });
    if session.expiry() > 0 {
        shard.queue_space.count(session.occupied_bytes(), large);
    }
    let is_full = session.full_queue().is_some();
    // A bridge has alarms of its own.
    let is_stuck = waited >= STUCK_AFTER && entry.conn.is_some() && !entry.is_bridge();
    if is_stuck && wall_millis() >= entry.history.last_change_at() + STUCK_AFTER {
        shard.log().report_stuck_consumer(slot, waited / 1000);
    }
    if is_full {
        check(shard, slot); // a refusing queue gets no message that would start this
    }
}

pub(super) fn end_round(shard: &mut Shard) {
    shard.count_steps(); // the round has seen their growth
    shard.queue_space.end_round(&shard.shared.queue_space, shard.worker, shard.turn.now);
}
