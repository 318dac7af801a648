//! Makes a history give way when memory or its store runs short, or when its database hangs.
//! docs/contributing/decisions/0076-the-cause-of-a-shortage-bears-it.md

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::share_of;
use mqtt::{Message, Qos};
use store::Survives;

use crate::worker::mailbox::command::Command;
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::Shard;
use crate::worker::shared::Shared;

/// The memory for a message whose body is only in the store.
const STORED_MESSAGE_BYTES: u64 = 96;
/// With less space in the store, a history records nothing. Its removed messages take space until a compaction.
const MIN_SPARE_STORE_BYTES: u64 = 4 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const CHECK_INTERVAL_IN_STALL: Duration = Duration::from_millis(5);

/// The size that a history may have now: its share of what others leave of the memory and of the store.
pub(super) fn affordable_bytes(shared: &Shared, history: &Entry) -> u64 {
    let (.., messages, bytes) = history.session.depths();
    let bytes = bytes as u64;
    let histories = shared.histories.present.lock().len().max(1);
    // With replicas, `memory` is a store too.
    let store =
        shared.store.as_deref().filter(|store| history.sid().is_some() && store.caps().survives != Survives::Nothing);
    let memory = if store.is_some() { messages as u64 * STORED_MESSAGE_BYTES } else { bytes };
    shared.overload.report_yielding(memory);
    let allowed_memory = share_of(memory.saturating_add_signed(shared.overload.spare_bytes() / histories as i64));
    let by_memory = allowed_memory.saturating_mul(bytes.checked_div(memory).unwrap_or(1).max(1));
    let Some(store) = store else { return by_memory };
    // A message takes about twice its size, in the journal and in a table, or with the overhead of a database.
    let spare = store.spare_bytes().saturating_sub(MIN_SPARE_STORE_BYTES) / 2 / histories as u64;
    by_memory.min(share_of(bytes.saturating_add(spare)))
}

/// Whether histories must miss a message, because sessions need the store. The publishers of QoS 1 and 2 wait for it, but
/// those of QoS 0 would fill its queue until all clients are paused.
#[inline(never)]
pub(super) fn is_dropped(shard: &Shard, message: &Message) -> bool {
    let Some(store) = shard.shared.store.as_deref() else { return false };
    let is_dropped = store.should_shed_load()
        || message.qos == Qos::AtMostOnce && store.is_falling_behind()
        || store.spare_bytes() < MIN_SPARE_STORE_BYTES + message.heap_size() as u64
        || shard.shared.histories.stalled_workers.load(Relaxed) > 0;
    if is_dropped {
        count_drop(shard, message);
        shard.shared.histories.has_dropped.store(true, Relaxed);
    }
    is_dropped
}

pub(super) fn count_drop(shard: &Shard, message: &Message) {
    shard.counters.inc(Counter::HistoryDropped);
    if message.qos == Qos::AtMostOnce {
        shard.counters.inc(Counter::DeliveryDropped);
        shard.counters.inc(Counter::DeliveryDroppedQos0);
    }
}

/// Call this after tracking a batch.
pub(super) fn watch_writes(shard: &mut Shard) {
    if !std::mem::replace(&mut shard.journal.history_writes.has_timer, true) {
        let is_stalled = shard.shared.histories.stalled_workers.load(Relaxed) > 0;
        let interval = if is_stalled { CHECK_INTERVAL_IN_STALL } else { CHECK_INTERVAL };
        shard.schedule(interval, Command::CheckHistoryWrites);
    }
}

/// Handles the timer.
pub(super) fn check_writes(shard: &mut Shard) {
    shard.begin_turn();
    shard.journal.history_writes.has_timer = false;
    release_if_stalled(shard);
    if !shard.journal.history_writes.is_empty() {
        watch_writes(shard);
    }
}

/// Sends the acknowledgements that wait only for a late history. Returns whether no others wait for the store.
pub(super) fn release_if_stalled(shard: &mut Shard) -> bool {
    let (journal, histories) = (&mut shard.journal, &shard.shared.histories);
    journal.history_writes.forget_answered(journal.answered);
    let is_stalled = journal.history_writes.is_late(shard.turn.now);
    match (std::mem::replace(&mut journal.history_writes.is_stalled, is_stalled), is_stalled) {
        (false, true) => _ = histories.stalled_workers.fetch_add(1, Relaxed),
        (true, false) => _ = histories.stalled_workers.fetch_sub(1, Relaxed),
        _ => {}
    }
    // All workers share the store's queue.
    if histories.stalled_workers.load(Relaxed) == 0 {
        return false;
    }
    histories.has_dropped.store(true, Relaxed); // a crash would lose acknowledged messages
    let needed = journal.history_writes.release().or(journal.delay.first_delayed_batch());
    while let Some((batch, held)) = shard.journal.held_conns.pop_front_if(|it| needed.is_none_or(|first| it.0 < first))
    {
        held.into_iter().for_each(|session| shard.release_or_close(session, batch, None));
    }
    needed.is_none()
}
