//! Gives a will a row before a CONNECT or the end of its session replaces its source.
//! docs/contributing/decisions/0073-a-will-keeps-its-source-until-it-is-safe.md

use std::sync::Arc;

use brokerd_base::registry::{Service, will_id};
use mqtt::MessageId;
use mqtt::session::{Negotiated, Will};
use store::{Op, State, Store};

use crate::worker::journal::records;
use crate::worker::parts::sent_wills::DueWill;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, sources};

/// What a CONNECT waits for, before it may replace the sources of its client's earlier wills.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WillWait {
    Nothing,
    /// The store keeps the order of the rows and the claim of a new session.
    Submit,
    Commit,
    /// The store is down, and may recover.
    Recovery,
}

fn own_store(shard: &Shard) -> Option<&Store> {
    shard.shared.store.as_deref().filter(|_| !shard.journal.moves.is_store_shared)
}

/// In a healthy cluster, a client returns to other nodes too. A repeat would follow its newer messages there.
fn needs_rows(shard: &Shard) -> bool {
    let is_at_risk = |store: &Store| store.may_lack_changes() || shard.shared.cluster.is_alone();
    own_store(shard).is_some_and(is_at_risk) && shard.shared.forward.service() != Service::Refusing
}

/// A session that ends with its connection, on a node without peers, has had a row since its CONNECT.
fn has_replaceable_source(shard: &Shard, is_stored: bool) -> bool {
    is_stored || sources::has_holder(shard, false)
}

fn to_row(shard: &Shard, will: &DueWill, id: MessageId) -> Box<store::Delayed> {
    let clock = shard.shared.clock();
    let mut message = will.message.clone();
    message.mark_unrepeatable();
    Box::new(store::Delayed {
        id,
        due: clock.wall,
        message: Arc::new(message),
        expires_at: records::expiry(&will.message, clock),
        client_id: (&*will.client_id).into(),
        principal: records::principal(&will.identity),
        ip: records::ip(&will.identity),
    })
}

fn add(shard: &mut Shard, will: &DueWill) {
    let row = to_row(shard, will, will_id(&will.client_id, will.epoch));
    shard.will_rows.prepare(row);
}

/// Keeps a copy of a due will until it is safe, because the store may fill or fail before its commit.
pub(super) fn prepare(shard: &mut Shard, will: &DueWill) {
    if shard.journal.moves.is_store_shared && !will.is_stored {
        return add(shard, will);
    }
    if shard.is_stopping || own_store(shard).is_none() || !has_replaceable_source(shard, will.is_stored) {
        return;
    }
    let id = will_id(&will.client_id, will.epoch);
    if !sources::goes_to_outbox(shard, id, will.is_stored) {
        add(shard, will);
    } else if let Some(deletion) = shard.will_rows.remove(id) {
        shard.push_op(deletion);
    }
}

/// With a shared store: the wills of clean sessions that a stopping worker does not know to be safe.
pub(crate) fn take_unconfirmed(shard: &mut Shard) -> Vec<store::Delayed> {
    if shard.journal.moves.is_store_shared { shard.will_rows.take_prepared() } else { Vec::new() }
}

fn store_rows(shard: &mut Shard, client_id: &str) {
    for op in shard.will_rows.store(client_id) {
        shard.push_op(op);
    }
}

/// For a will that becomes due because its session ends.
pub(super) fn store_last(shard: &mut Shard, will: &DueWill) {
    if !will.is_stored || shard.turn.service.is_replicated() || sources::has_holder(shard, true) {
        return;
    }
    if own_store(shard).is_some() {
        add(shard, will);
        store_rows(shard, &will.client_id);
    } else {
        let row = to_row(shard, will, sources::row_of(shard, will_id(&will.client_id, will.epoch)));
        shard.push_op(Op::PutDelayed(row));
    }
}

/// Call this before a stored session ends or leaves.
pub(super) fn release_record(shard: &mut Shard, slot: Slot) {
    let Some(entry) = shard.sessions.at(slot).filter(|entry| entry.sid().is_some()) else { return };
    let client_id = entry.session.client_id().clone();
    if shard.will_rows.has_client(&client_id) && !sources::has_holder(shard, true) && needs_rows(shard) {
        store_rows(shard, &client_id);
    }
}

/// Call this when a client has connected to another node.
pub(super) fn clear_retain(shard: &mut Shard, client_id: &str) {
    if shard.will_rows.has_client(client_id) {
        for op in shard.will_rows.clear_retain(client_id) {
            shard.push_op(op);
        }
    }
}

/// Call this when a client gets its new connection on this node.
pub(super) fn record_return(shard: &mut Shard, client_id: &str) {
    clear_retain(shard, client_id);
    if shard.will_rows.has_client(client_id) && needs_rows(shard) {
        store_rows(shard, client_id);
    }
}

/// The will that a CONNECT makes due.
fn displaced_will<'a>(shard: &'a Shard, client: &Negotiated) -> Option<(Slot, &'a Entry, &'a Will)> {
    let (slot, entry) = shard.sessions.find_entry(&client.client_id)?;
    let will = entry.session.will().filter(|_| !entry.is_moving())?;
    let is_due = will.delay == 0 || client.clean_start || entry.is_replaced_at_connect(shard.shared.now());
    (is_due && has_replaceable_source(shard, entry.sid().is_some())).then_some((slot, entry, will))
}

/// Call this before the claim of a CONNECT, and again while it returns [`WillWait::Recovery`].
pub(crate) fn before_claim(shard: &mut Shard, client: &Negotiated) -> WillWait {
    let Some(store) = own_store(shard) else { return WillWait::Nothing };
    let displaced = displaced_will(shard, client);
    if displaced.is_none() && !shard.will_rows.has_client(&client.client_id) || !needs_rows(shard) {
        return WillWait::Nothing;
    }
    let is_alone = shard.shared.cluster.is_alone();
    if !is_alone && matches!(store.state(), State::Down(_)) {
        if let Some((slot, ..)) = displaced.filter(|(_, entry, _)| entry.sid().is_none() && client.session_expiry == 0)
        {
            shard.begin_turn();
            shard.prepare_existing_session(slot, true);
        }
        return WillWait::Recovery;
    }
    if let Some((_, entry, will)) = displaced {
        let due = DueWill::new(entry, will.clone().publish(shard.shared.now()));
        add(shard, &due);
    }
    shard.begin_turn();
    store_rows(shard, &client.client_id);
    shard.submit();
    if is_alone { WillWait::Submit } else { WillWait::Commit }
}
