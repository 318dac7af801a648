//! Deletes the [source](crate::worker::parts::sources) of a message only when a crash would no longer lose the message.
//! docs/contributing/decisions/0073-a-will-keeps-its-source-until-it-is-safe.md

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Epoch, Service, is_will, stored_will_id, will_id};
use brokerd_base::router::Outcome;
use mqtt::MessageId;
use store::{Delayed, Op};
use tokio::time::{Instant, sleep};

use crate::worker::journal::records;
use crate::worker::mailbox::Mail;
use crate::worker::parts::sent_wills::DueWill;
use crate::worker::parts::sources::Source;
use crate::worker::shard::Shard;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAX_DELETIONS_PER_TURN: usize = 1_024;

/// Whether a peer holds the will of such a session.
pub(super) fn has_holder(shard: &Shard, is_stored: bool) -> bool {
    !(shard.shared.cluster.is_alone() || is_stored && shard.wills_move_with_sessions())
}

fn to_row(shard: &Shard, will: &DueWill, id: MessageId) -> Delayed {
    let clock = shard.shared.clock();
    let mut message = will.message.clone();
    message.mark_unrepeatable();
    Delayed {
        id,
        due: clock.wall,
        message: Arc::new(message),
        expires_at: records::expiry(&will.message, clock),
        client_id: (&*will.client_id).into(),
        principal: records::principal(&will.identity),
        ip: records::ip(&will.identity),
    }
}

/// The row that takes over from the record of a session, in the commit that publishes its will. That commit also retains
/// the will. So a repeat does not, and never replaces a later message of the client.
pub(super) fn row_of_due_will(shard: &Shard, will: &DueWill) -> Delayed {
    let mut row = to_row(shard, will, row_of(shard, will_id(&will.client_id, will.epoch)));
    Arc::make_mut(&mut row.message).retain = false;
    row
}

pub(super) fn keep_copy_for_database(shard: &mut Shard, will: &DueWill) {
    if shard.journal.moves.is_store_shared && !will.is_stored {
        let row = to_row(shard, will, will_id(&will.client_id, will.epoch));
        shard.sources.clean_wills.insert(row.id, row);
    }
}

/// With a database: the wills of clean sessions that a stopping worker does not know to be safe.
pub(crate) fn take_unconfirmed(shard: &mut Shard) -> Vec<Delayed> {
    std::mem::take(&mut shard.sources.clean_wills).into_values().collect()
}

/// Removes a will or a delayed message from the store.
pub(super) fn delete_stored(shard: &mut Shard, id: MessageId) {
    let row = row_of(shard, id);
    shard.sources.renamed_rows.remove(&id);
    shard.delayed.forget_restored(row);
    shard.delayed.forget_restored(id);
    shard.sources.clean_wills.remove(&id);
    // A commit would fail, and close the connections of clean sessions that wait for it.
    let is_refused = is_will(id) && shard.turn.service == Service::Refusing && !shard.is_stopping;
    shard.clean_will_rows.record_end(id, !is_refused);
    if shard.shared.store.is_some() && !is_refused {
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
    if let Some(client_id) = shard.sources.wills.get_mut(&id).and_then(Option::take) {
        shard.shared.cluster.withdraw(&client_id, Epoch(id.sequence));
    }
}

fn delete_stored_will(shard: &mut Shard, id: MessageId) {
    shard.sources.wills.remove(&id);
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
        if must_keep || !shard.turn.service.is_replicated() {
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
    let wills = std::mem::take(&mut shard.sources.wills);
    wills.into_keys().map(|id| Op::DropDelayed(row_of(shard, id))).collect()
}
