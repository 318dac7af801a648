//! Deletes the [source](crate::worker::parts::sources) of a message only when a crash would no longer lose the message.
//! docs/contributing/decisions/0073-a-will-keeps-its-source-until-it-is-safe.md

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Epoch, Service, is_will, stored_will_id, will_id};
use brokerd_base::router::Outcome;
use mqtt::MessageId;
use store::Op;
use tokio::time::{Instant, sleep};

use crate::worker::mailbox::Mail;
use crate::worker::parts::sent_wills::DueWill;
use crate::worker::parts::sources::Source;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, outbox, repeats, submit, will_rows};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAX_DELETIONS_PER_TURN: usize = 1_024;
/// The commit of the record takes a block of the disk anyway. Unlike a record, the outbox causes no duplicates.
const SMALL_ROW_BYTES: usize = 4_096;

/// Whether a peer holds the will of such a session.
pub(super) fn has_holder(shard: &Shard, is_stored: bool) -> bool {
    !(shard.shared.cluster.is_alone() || is_stored && shard.wills_move_with_sessions())
}

/// Leaves a due will in the record of its session. If this returns true, the record is saved later. With replicas, the
/// outbox takes the will instead, unless the disk has no space for that.
pub(super) fn keep_in_record(shard: &mut Shard, slot: Slot, will: &DueWill) -> bool {
    let id = will_id(&will.client_id, will.epoch);
    // The outbox would give it a new id, which the queues would not recognize.
    let is_repeat =
        || repeats::queued_ids(shard).is_some_and(|it| it.is_in_any_session(id) || !it.groups_with(id).is_empty());
    let bytes = will.message.heap_size();
    let Some(entry) = shard.sessions.at(slot) else { return false };
    // The previous owner of the session may have lacked the space, and sent the will with this id.
    let is_adopted = entry.history.last_connection().is_none();
    let lacks_space = || !shard.is_stopping && !outbox::has_space_for_rows(shard, bytes);
    let skips_outbox = || bytes > SMALL_ROW_BYTES && (is_adopted || lacks_space()) || is_repeat();
    if !will.is_stored || shard.turn.service.is_replicated() && !skips_outbox() {
        return false;
    }
    shard.sources.records.insert(id, entry.handle(slot));
    true
}

/// No other node sends the will of a replicated session. So it becomes a row of the outbox, unless its record keeps it.
pub(super) fn goes_to_outbox(shard: &Shard, id: MessageId, is_stored: bool) -> bool {
    is_stored && shard.turn.service.is_replicated() && !shard.sources.records.contains_key(&id)
}

/// The next owner of a session must not find a published will in its record.
pub(super) fn save_before_departure(shard: &mut Shard, slot: Slot) {
    will_rows::release_record(shard, slot);
    if let Some(entry) = shard.sessions.at(slot).filter(|_| !shard.sources.records.is_empty()) {
        save_record(shard, will_id(entry.session.client_id(), entry.will_epoch));
    }
}

fn save_record(shard: &mut Shard, id: MessageId) {
    if let Some(session) = shard.sources.records.remove(&id)
        && shard.shared.forward.service() != Service::Refusing // the next owner of the store publishes the will
        && shard.sessions.get(session).is_some_and(|entry| entry.conn.is_none() && !entry.is_departing)
    {
        shard.save_session(session.slot);
    }
}

/// Removes a will or a delayed message from the store.
pub(super) fn delete_stored(shard: &mut Shard, id: MessageId) {
    save_record(shard, id);
    let row = row_of(shard, id);
    shard.sources.renamed_rows.remove(&id);
    shard.delayed.forget_restored(row);
    shard.delayed.forget_restored(id);
    let own_row = shard.will_rows.remove(id);
    // A commit would fail, and close the connections of clean sessions that wait for it.
    let is_refused = is_will(id) && shard.turn.service == Service::Refusing && !shard.is_stopping;
    shard.clean_will_rows.record_end(id, !is_refused);
    if shard.shared.store.is_some() && !is_refused {
        shard.journal.ops.extend(own_row);
        shard.push_op(Op::DropDelayed(row));
    }
}

/// The row of a will names its node instead of its client.
pub(super) fn row_of(shard: &Shard, id: MessageId) -> MessageId {
    if let Some(row) = shard.sources.renamed_rows.get(&id) {
        return *row;
    }
    if is_will(id) { stored_will_id(&shard.shared.node, Epoch(id.sequence)) } else { id }
}

/// Call this when all receivers have answered for the message.
pub(super) fn finish(shard: &mut Shard, source: Source, outcome: Outcome) {
    let may_be_unwritten = || match shard.journal.moves.is_store_shared {
        // A peer may notice an outage first. The deletion of a delayed message waits in the same queue as its entries.
        true => !matches!(source, Source::Delayed { .. }),
        false => shard.shared.store.as_deref().is_some_and(store::Store::may_lack_changes),
    };
    let is_unwritten =
        outcome.is_refusal() && shard.shared.forward.service() != Service::Refusing && may_be_unwritten();
    if !is_unwritten {
        return delete(shard, source);
    }
    if shard.sources.is_full() {
        shard.counters.inc(Counter::OverflowUnprotected);
        return delete(shard, source);
    }
    let is_first = !shard.sources.has_waiting();
    shard.sources.push(source, Instant::now());
    if is_first {
        poll(shard);
    }
}

fn delete(shard: &mut Shard, source: Source) {
    match source {
        Source::Will(id) => {
            // A fenced node abandons its waits. The holder then sends the will to the receivers that lack it.
            if shard.shared.forward.service() != Service::Refusing {
                withdraw(shard, id);
            }
            delete_stored_will(shard, id);
        }
        Source::Delayed { id, size } => {
            shard.delayed.release(size);
            delete_stored(shard, id);
        }
        Source::OutboxRow(id) => shard.delete_routed_row(id),
        Source::LastEvent(withdrawal) => drop(withdrawal),
    }
}

fn withdraw(shard: &mut Shard, id: MessageId) {
    if let Some(client_id) = shard.sources.wills.get_mut(&id).and_then(|will| will.client_id.take()) {
        shard.shared.cluster.withdraw(&client_id, Epoch(id.sequence));
    }
}

fn delete_stored_will(shard: &mut Shard, id: MessageId) {
    if let Some(row) = shard.sources.wills.remove(&id).and_then(|will| will.pending_row) {
        delete_stored(shard, row);
    }
    delete_stored(shard, id);
}

fn poll(shard: &Shard) {
    let Some(store) = shard.shared.store.as_ref().map(Arc::downgrade) else { return };
    let mailboxes = shard.shared.mailboxes.clone();
    let worker = shard.worker;
    drop(shard.runtime.spawn(brokerd_base::boxed(async move {
        sleep(POLL_INTERVAL).await;
        let Some(store) = store.upgrade() else { return };
        let checked_at = Instant::now();
        // A store that has just recovered may still have the messages in its queue.
        let flushed_at = (!store.may_lack_changes() && store.flush().await.is_ok()).then_some(checked_at);
        mailboxes.get(worker).post(Mail::Call(Box::new(move |shard| delete_written(shard, flushed_at))));
    })));
}

fn delete_written(shard: &mut Shard, flushed_at: Option<Instant>) {
    shard.begin_turn();
    for _ in 0..MAX_DELETIONS_PER_TURN {
        let Some(source) = flushed_at.and_then(|at| shard.sources.pop_written(at)) else { return poll(shard) };
        delete(shard, source);
        if !shard.sources.has_waiting() {
            return;
        }
    }
    shard.post_after(Duration::ZERO, Mail::Call(Box::new(move |shard| delete_written(shard, flushed_at))));
}

/// Whether stored wills stay until the stop has written all queue entries. With a replica, the outbox has them instead.
pub(super) fn outlast_workers(shard: &Shard) -> bool {
    let is_only_member = || shard.turn.service.is_serving() && shard.shared.cluster.is_alone();
    shard.shared.store.is_some() && (!shard.turn.service.is_replicated() || is_only_member())
}

/// A stopping worker waits for no confirmation. Peers get its messages before the node ends.
pub(super) fn stop_waiting(shard: &mut Shard) {
    let wills: Vec<MessageId> = shard.sources.wills.keys().copied().collect();
    let must_keep = outlast_workers(shard);
    for id in wills {
        if shard.turn.service.is_replicated() && !must_keep {
            shard.sources.records.remove(&id); // the record keeps the will, as a holder does
        } else {
            withdraw(shard, id);
        }
        shard.end_wait_for_will(id);
        if !must_keep {
            delete_stored_will(shard, id);
        }
    }
}

/// The changes that delete the published wills of a worker that ends.
pub(crate) fn take_last_deletions(shard: &mut Shard) -> Vec<Op> {
    let mut ops = Vec::new();
    for (id, will) in std::mem::take(&mut shard.sources.wills) {
        match shard.sources.records.remove(&id) {
            Some(session) => ops.extend(submit::save_op(shard, session)),
            None => ops.push(Op::DropDelayed(row_of(shard, id))),
        }
        ops.extend(shard.will_rows.remove(id));
        ops.extend(will.pending_row.map(Op::DropDelayed));
    }
    ops
}
