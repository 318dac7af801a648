//! Deletes the rows of dropped messages, or puts the messages back if their places were taken by refused ones.

use brokerd_base::metrics::Counter;
use mqtt::session::Change;
use store::{Op, Stored};
use tokio::time::Instant;

use crate::worker::journal::evictions::EvictedRow;
use crate::worker::journal::records;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, operate};
use crate::worker::turn::ConfirmWaiter;

/// `None` if the row has ended or moved with its session.
fn owner(shard: &Shard, row: EvictedRow) -> Option<&Entry> {
    shard.sessions.get(row.session).filter(|entry| entry.sid() == Some(row.sid))
}

/// Takes the deletions out of the changes of a step that has dropped messages for a new one.
#[cold]
pub(super) fn keep_rows(shard: &mut Shard, slot: Slot) {
    let Some(entry) = shard.sessions.at(slot).filter(|entry| !entry.session.is_history()) else { return };
    let (session, Some(sid)) = (entry.handle(slot), entry.sid()) else { return };
    if !matches!(shard.out.changes.last(), Some(Change::Queued { .. })) {
        return;
    }
    let had_round = shard.journal.evictions.needs_round();
    let mut excess = Vec::new();
    shard.out.changes.retain(|change| {
        let Change::Gone { seq } = *change else { return true };
        excess.extend(shard.journal.evictions.add(EvictedRow { session, sid, seq }));
        false
    });
    if !had_round {
        shard.shared.late_refusals.evicted.notify_one();
    }
    delete(shard, excess);
}

fn delete(shard: &mut Shard, rows: impl IntoIterator<Item = EvictedRow>) {
    for row in rows {
        let may_write = |entry: &&Entry| !(entry.is_departing && shard.journal.moves.is_store_shared);
        if let Some(epoch) = owner(shard, row).filter(may_write).map(|entry| entry.epoch.0) {
            shard.push_op(Op::Ack { sid: row.sid, epoch, seq: row.seq });
        }
    }
}

pub(crate) fn begin_round(shard: &mut Shard) {
    shard.journal.evictions.begin_round();
}

pub(crate) fn end_round(shard: &mut Shard) {
    shard.begin_turn();
    let rows = shard.journal.evictions.end_round();
    delete(shard, rows);
}

/// Call this before another process may read the rows.
pub(crate) fn delete_now(shard: &mut Shard, is_due: impl Fn(&EvictedRow) -> bool) {
    let rows = shard.journal.evictions.take(is_due);
    delete(shard, rows);
}

pub(crate) fn has_unanswered_publication(shard: &Shard, until: Instant) -> bool {
    shard.turn.waiting().any(|one| matches!(one, ConfirmWaiter::Routed { since, .. } if *since <= until))
}

/// `stored` is sorted, and belongs to the session of `first`.
pub(crate) fn restore(shard: &mut Shard, first: EvictedRow, stored: Vec<Stored>) {
    shard.begin_turn();
    let Some(entry) = owner(shard, first).filter(|entry| !entry.is_moving()) else { return };
    let is_subscribed = |stored: &Stored| {
        let brings = |granted| operate::brings(granted, stored.message.topic(), stored.entry.shared.is_some());
        entry.is_bridge() || entry.session.subscriptions().any(brings)
    };
    let (wanted, unwanted): (Vec<_>, Vec<_>) = stored.into_iter().partition(is_subscribed);
    delete(shard, unwanted.iter().map(|stored| EvictedRow { seq: stored.seq, ..first }));
    shard.counters.add(Counter::DropsUndone, wanted.len() as u64);
    let (slot, clock) = (first.session.slot, shard.shared.clock());
    shard.step_session(slot, |session, limits, _, out| {
        for stored in wanted.into_iter().rev() {
            session.restore_queued(stored.seq, records::to_delivery(stored, clock), limits);
        }
        out.fills = true;
    });
    // A review of the permissions may have missed these messages.
    shard.review_session(slot);
    if shard.sessions.get(first.session).is_some_and(|entry| entry.conn.is_some()) {
        shard.refill_output(slot);
    }
}
