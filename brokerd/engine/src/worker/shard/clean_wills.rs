//! Stores the will of a session that ends with its connection, when no other node may be left to publish it. It becomes a
//! delayed message, due when the store is next loaded. With replicas, that is always the case: all nodes may lose power.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Epoch, Service, stored_will_id, will_id};
use store::{Delayed, Op, State, Store, Survives};

use crate::worker::journal::records;
use crate::worker::mailbox::Mail;
use crate::worker::parts::clean_will_rows::DeferredWrite;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, sources};

const SESSIONS_PER_TURN: usize = 500;

/// The state of a pass over the sessions of all workers.
#[derive(Default)]
pub(crate) struct WillScan {
    pub(crate) rows: Vec<Delayed>,
    /// How many of them the store could not take.
    pub(crate) unstored: usize,
    /// Two registrars may have granted the same epoch.
    epochs: BTreeSet<Epoch>,
    space: Option<u64>,
}

fn to_row(shard: &Shard, entry: &Entry) -> Option<Delayed> {
    let will = entry.session.will().filter(|_| entry.conn.is_some() && entry.sid().is_none())?;
    let now = shard.shared.clock().wall;
    Some(Delayed {
        id: sources::row_of(shard, will_id(entry.session.client_id(), entry.will_epoch)),
        due: now,
        message: Arc::new(will.message.clone()),
        expires_at: will.expiry.map(|seconds| now.saturating_add(u64::from(seconds) * 1000)),
        client_id: (&**entry.session.client_id()).into(),
        principal: records::principal(&entry.identity),
        ip: records::ip(&entry.identity),
    })
}

fn can_store(shard: &Shard) -> bool {
    let is_up = |store: &Arc<Store>| !matches!(store.state(), State::Down(_));
    shard.shared.store.as_ref().is_some_and(is_up) && shard.turn.service != Service::Refusing
}

/// Returns false if the row does not fit. A full disk would fail, and the refusal of a full database would close the
/// connection.
fn store_row(shard: &mut Shard, row: Delayed) -> bool {
    if shard.store_refusal().is_some() {
        let space = shard.shared.store.as_deref().map_or(0, Store::space_for_due_messages);
        if space < row.message.heap_size() as u64 {
            return false;
        }
        shard.push_op(Op::use_reserve());
    }
    shard.push_op(Op::PutDelayed(Box::new(row)));
    true
}

/// The client may connect even if the store has failed.
pub(super) fn store_at_connect(shard: &mut Shard, slot: Slot) {
    let Some(store) = &shard.shared.store else { return };
    let Some(entry) = shard.sessions.at(slot).filter(|it| it.session.will().is_some() && it.sid().is_none()) else {
        return;
    };
    let is_alone = shard.shared.cluster.is_alone();
    let is_replicated = shard.turn.service.is_replicated() && store.caps().survives != Survives::Nothing;
    if !is_alone && !is_replicated {
        return;
    }
    let (will, session) = (will_id(entry.session.client_id(), entry.will_epoch), entry.handle(slot));
    // A full disk has better uses for its reserve while a peer holds the will.
    let is_stored = to_row(shard, entry).is_some_and(|row| {
        let may_write = shard.turn.service.is_serving() && can_store(shard);
        may_write && (is_alone || shard.store_refusal().is_none()) && store_row(shard, row)
    });
    if is_alone && !is_stored {
        shard.counters.inc(Counter::OverflowUnprotected);
    }
    match (is_replicated, is_stored) {
        (true, true) => shard.clean_will_rows.record_stored(will),
        (true, false) => shard.clean_will_rows.defer(will, session),
        (false, _) => {}
    }
}

/// Makes the writes that had to wait for the end of a pause or of a refusal, or for the store.
pub(super) fn catch_up(shard: &mut Shard) {
    if !shard.clean_will_rows.has_deferred() || !shard.turn.service.is_serving() || shard.is_stopping {
        return;
    }
    if !can_store(shard) || shard.store_refusal().is_some() {
        return; // the next change of the service tries again
    }
    for (will, write) in shard.clean_will_rows.take_deferred(SESSIONS_PER_TURN) {
        match write {
            DeferredWrite::Delete => sources::delete_stored(shard, will),
            DeferredWrite::Store(session) => {
                let is_same = |entry: &&Entry| will_id(entry.session.client_id(), entry.will_epoch) == will;
                if let Some(row) = shard.sessions.get(session).filter(is_same).and_then(|entry| to_row(shard, entry)) {
                    shard.push_op(Op::PutDelayed(Box::new(row)));
                    shard.clean_will_rows.record_stored(will);
                }
            }
        }
    }
    shard.submit();
    let next_page = |shard: &mut Shard| {
        shard.begin_turn();
        catch_up(shard);
    };
    shard.post_after(Duration::ZERO, Mail::Call(Box::new(next_page)));
}

/// Stores the wills of one page of sessions. Returns the next place.
pub(crate) fn store_page(shard: &mut Shard, from: u32, wills: &mut WillScan) -> Option<u32> {
    let store = shard.shared.store.as_deref()?;
    // The queue entries of these wills need the rest.
    let mut space = wills.space.unwrap_or_else(|| store.space_for_due_messages() / 4);
    shard.begin_turn();
    let mut slots = Vec::new();
    let next = shard.sessions.visit_page(from, SESSIONS_PER_TURN, |slot, _| slots.push(slot));
    for slot in slots {
        let Some(entry) = shard.sessions.at(slot).filter(|entry| entry.session.will().is_some()) else { continue };
        if !wills.epochs.insert(entry.will_epoch) {
            let row = stored_will_id(&shard.shared.node, Epoch(shard.shared.hybrid_clock.now()));
            shard.sources.renamed_rows.entry(will_id(entry.session.client_id(), entry.will_epoch)).or_insert(row);
        }
        let Some(row) = to_row(shard, entry) else { continue };
        let bytes = row.message.heap_size() as u64;
        if bytes <= space && can_store(shard) && store_row(shard, row.clone()) {
            space -= bytes;
        } else {
            wills.unstored += 1;
        }
        wills.rows.push(row);
    }
    wills.space = Some(space);
    shard.submit();
    next
}
