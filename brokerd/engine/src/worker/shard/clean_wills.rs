//! Stores the will of a session that ends with its connection, when no other node may be left to publish it. It becomes a
//! delayed message, due when the next process starts.

use std::sync::Arc;

use brokerd_base::registry::stored_will_id;
use store::{Delayed, Op, State, Store};

use crate::worker::journal::records;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, own_copies};

const SESSIONS_PER_TURN: usize = 500;

fn to_row(shard: &Shard, entry: &Entry) -> Option<Delayed> {
    let will = entry.session.will().filter(|_| entry.conn.is_some() && entry.sid().is_none())?;
    let now = shard.shared.clock().wall;
    Some(Delayed {
        id: stored_will_id(&shard.shared.node, entry.will_epoch),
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
    shard.shared.store.as_ref().is_some_and(is_up) && shard.turn.service.is_serving()
}

/// A full disk keeps the row in its reserve or its overflow. The refusal of a full database would close the connection.
fn store_row(shard: &mut Shard, row: Delayed) {
    if shard.journal.moves.is_store_shared && shard.store_refusal().is_some() {
        let space = shard.shared.store.as_deref().map_or(0, Store::space_for_due_messages);
        if space < row.message.heap_size() as u64 {
            return;
        }
        shard.push_op(Op::use_reserve());
    }
    shard.push_op(Op::PutDelayed(Box::new(row)));
}

/// The client may connect even if the store has failed.
pub(super) fn store_if_alone(shard: &mut Shard, slot: Slot) {
    if can_store(shard)
        && shard.shared.cluster.is_alone()
        && let Some(row) = shard.sessions.at(slot).and_then(|entry| to_row(shard, entry))
    {
        store_row(shard, row);
    }
}

/// Stores the wills of one page of sessions, unless space is short. Returns them, and the next place.
pub(crate) fn store_page(shard: &mut Shard, from: u32) -> (Vec<Delayed>, Option<u32>) {
    let mut rows = Vec::new();
    if shard.shared.store.is_none() || shard.shared.cluster.is_alone() || own_copies::is_reporting(shard) {
        return (rows, None);
    }
    shard.begin_turn();
    let next = shard.sessions.visit_page(from, SESSIONS_PER_TURN, |_, entry| rows.extend(to_row(shard, entry)));
    if !rows.is_empty() && can_store(shard) {
        rows.iter().for_each(|row| store_row(shard, row.clone()));
        shard.submit();
    }
    (rows, next)
}
