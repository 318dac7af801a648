//! Keeps the queue of a session that has lost against a later one, until that session has its messages.
//! docs/contributing/decisions/0074-data-is-deleted-only-with-proof.md

use brokerd_access::auth::tenant_client_id;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::Epoch;
use mqtt::session::Granted;
use store::{Stored, superseded_id};

use crate::worker::parts::takeover::arrivals::Arrival;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, exclusive, gaps, operate};

/// Renames an offline session. Returns false if the caller must delete it instead.
///
/// Unreachable nodes may still have messages for it, which the later session never gets. It then keeps its unshared
/// subscriptions until it has read their partition logs. It takes no other messages meanwhile.
pub(super) fn set_aside(shard: &mut Shard, slot: Slot) -> bool {
    set_aside_for(shard, slot, &shard.sessions.client_id(slot))
}

/// Ends a session that no client can reach, once the node has started. Returns the work as a number of visited sessions.
pub(super) fn retire_if_unreachable(shard: &mut Shard, slot: Slot) -> usize {
    const WORK: usize = 16;
    if !shard.sessions.at(slot).is_some_and(|it| it.is_unreachable(shard.authorizer.policy())) {
        return 0;
    }
    if shard.wakeup.timers_started && try_retire(shard, slot) {
        return WORK;
    }
    shard.needs_sweep = true;
    0
}

/// Ends the unreachable sessions of a page without waiting for the next sweep. Returns the next place, and their number.
pub(crate) fn retire_page(shard: &mut Shard, place: u32) -> (Option<u32>, u64) {
    const PAGE_SIZE: usize = 1024;
    let mut slots = Vec::new();
    let next = shard.sessions.visit_page(place, PAGE_SIZE, |slot, entry| {
        if entry.is_unreachable(shard.authorizer.policy()) {
            slots.push(slot);
        }
    });
    let retired = slots.iter().filter(|slot| try_retire(shard, **slot)).count();
    shard.needs_sweep |= retired < slots.len();
    (next, retired as u64)
}

/// Frees the client id and the subscriptions of an unreachable session. Its queue waits for the session that the client
/// gets instead, which takes it only with the same mountpoint. Returns false if that has to wait.
fn try_retire(shard: &mut Shard, slot: Slot) -> bool {
    let Some(entry) = shard.sessions.at(slot) else { return true };
    let is_settled = !shard.wakeup.is_importing && shard.service().is_serving();
    if entry.conn.is_some() || shard.takeovers.is_moving_or_claimed(entry) || !is_settled {
        return false;
    }
    let (tenant, client_id) = (entry.identity.tenant(), entry.session.client_id());
    let has_successor = !tenant.is_empty();
    let gets_separate_id = shard.policy().tenants().separate_client_ids && !entry.identity.has_separate_id();
    let successor = if gets_separate_id { tenant_client_id(tenant, client_id) } else { client_id.to_string() };
    shard.log().session_state(slot, "a session ends, because tenants have their own client ids or topics now");
    shard.begin_turn();
    if !has_successor || !set_aside_for(shard, slot, &successor) {
        shard.end_session(slot, Counter::SessionDiscarded);
    } else if gets_separate_id && let Some(entry) = shard.sessions.at_mut(slot) {
        entry.identity.separate();
        shard.save_session(slot);
    }
    true
}

fn set_aside_for(shard: &mut Shard, slot: Slot, successor: &str) -> bool {
    shard.begin_turn();
    shard.catch_up(slot);
    let needs_logs = may_lack_messages(shard, slot);
    let is_worth_keeping =
        |entry: &&Entry| (needs_logs || entry.session.count_unreceived() > 0) && !entry.is_superseded();
    let Some(entry) = shard.sessions.at(slot).filter(is_worth_keeping) else { return false };
    let client_id = entry.session.client_id().clone();
    let epoch = entry.epoch;
    let Some(new_id) = id_on_this_worker(shard, successor) else { return false };
    shard.delete_will(slot);
    shard.takeovers.end_departure(&client_id);
    if needs_logs {
        release_subscriptions_of_others(shard, slot);
        gaps::open_for_unreachable(shard, slot);
    } else {
        end_subscriptions(shard, slot);
    }
    shard.sessions.rename(slot, new_id.into());
    shard.cancel_departure(slot);
    shard.save_session(slot);
    shard.submit(); // a claim of the old client id would delete the stored queue
    shard.shared.cluster.release(&client_id, epoch);
    shard.shared.superseded.notify_one();
    true
}

/// Whether a node that this one cannot reach may have messages for the session.
pub(super) fn may_lack_messages(shard: &Shard, slot: Slot) -> bool {
    let Some(entry) = shard.sessions.at(slot) else { return false };
    let has_unshared_subscription = entry.session.subscriptions().any(|granted| !granted.is_shared());
    has_unshared_subscription
        && (shard.arrivals.has_open_gap(entry.handle(slot)) || !shard.shared.forward.unreachable(0).is_empty())
}

/// Ends the subscriptions of a superseded session, unless it awaits partition logs. Returns whether its queue is final.
pub(crate) fn close_queue(shard: &mut Shard, slot: Slot) -> bool {
    let Some(entry) = shard.sessions.at(slot) else { return false };
    if entry.session.subscribed() == 0 {
        return true;
    }
    let session = entry.handle(slot);
    // The gaps of an arriving session open at the end of its move.
    let is_arriving = shard.arrivals.get(session).is_some_and(Arrival::is_receiving_forwards);
    if entry.is_moving() || is_arriving || shard.arrivals.has_open_gap(session) {
        return false;
    }
    shard.begin_turn();
    end_subscriptions(shard, slot);
    shard.save_session(slot);
    true
}

/// `None` if the client id leaves no space for a prefix.
fn id_on_this_worker(shard: &Shard, client_id: &str) -> Option<String> {
    std::iter::repeat_with(|| superseded_id(client_id, platform::random()))
        .find(|id| shard.shared.mailboxes.worker_of(id) == shard.worker)
        .filter(|id| u16::try_from(id.len()).is_ok())
}

/// Leaves the shared groups. Exclusive subscriptions become plain ones, so that the later session can have them.
fn release_subscriptions_of_others(shard: &mut Shard, slot: Slot) {
    let Some(entry) = shard.sessions.at_mut(slot) else { return };
    let (groups, exclusives): (Vec<_>, Vec<_>) =
        entry.session.subscriptions_of_others().cloned().partition(Granted::is_shared);
    entry.session.keep_plain_subscriptions();
    entry.replays = Default::default();
    shard.unindex_all(slot, &groups, Vec::new().into_iter().flatten());
    for granted in &exclusives {
        exclusive::release(shard, slot, granted.plain());
    }
}

fn end_subscriptions(shard: &mut Shard, slot: Slot) {
    let Some(entry) = shard.sessions.at_mut(slot) else { return };
    let session = entry.handle(slot);
    let of_others: Vec<Granted> = entry.session.subscriptions_of_others().cloned().collect();
    let ended = entry.session.end_subscriptions();
    entry.replays = Default::default();
    shard.backpressure.forget(session);
    shard.unindex_all(slot, &of_others, ended);
}

/// Queues the messages for which a later session has a subscription, and returns the `seq` of the others.
pub(crate) fn merge(shard: &mut Shard, slot: Slot, messages: Vec<Stored>) -> Option<Vec<u64>> {
    let entry = shard.sessions.at(slot).filter(|entry| !shard.indexing.has_unchecked(entry.handle(slot)))?;
    let is_wanted = |stored: &Stored| {
        let brings = |granted| operate::brings(granted, stored.message.topic(), stored.entry.shared.is_some());
        entry.is_bridge() || entry.session.subscriptions().any(brings)
    };
    let (wanted, others): (Vec<_>, Vec<_>) = messages.into_iter().partition(is_wanted);
    if !wanted.is_empty() {
        shard.merge_messages(slot, wanted);
    }
    Some(others.iter().map(|stored| stored.seq).collect())
}

pub(crate) fn remove_merged(shard: &mut Shard, slot: Slot, seqs: &[u64]) {
    shard.begin_turn();
    shard.step_session(slot, |session, _, _, out| session.remove_messages(seqs, out));
}

/// Whether the stored queue still has jobs that are on their way to other members.
pub(crate) fn has_leaving_jobs(shard: &Shard, entry: &Entry) -> bool {
    entry.is_superseded() && entry.sid().is_some_and(|sid| shard.reassignments.has_open(sid))
}

/// Gives a queue in memory the sequence numbers that reading it page by page needs.
pub(crate) fn number_messages(shard: &mut Shard, slot: Slot) {
    if let Some(entry) = shard.sessions.at_mut(slot).filter(|entry| entry.sid().is_none() && entry.is_superseded()) {
        entry.session.number();
    }
}

/// Lets the bridges and histories of a joining node win against shorter queues. The merged messages come last, and those of
/// the shorter queue are usually the newer ones.
pub(crate) fn renew_bridge_epochs(shard: &mut Shard) {
    for slot in shard.sessions.slots_where(Entry::is_bridge) {
        if let Some(entry) = shard.sessions.at_mut(slot) {
            entry.epoch = Epoch(shard.shared.hybrid_clock.above(entry.epoch.0));
        }
        shard.save_session(slot);
    }
}
