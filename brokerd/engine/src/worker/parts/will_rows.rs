//! The rows that take the place of a will's [source](super::sources), when its client returns or its session ends.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use brokerd_base::registry::{Epoch, will_id};
use mqtt::MessageId;
use store::{Delayed, Op};

enum WillRow {
    Prepared(Box<Delayed>),
    Stored(Box<Delayed>),
    /// A previous owner of the store has written it.
    Restored,
}

#[derive(Default)]
pub(crate) struct WillRows {
    rows: BTreeMap<MessageId, WillRow>,
}

fn ids_of(client_id: &str) -> RangeInclusive<MessageId> {
    will_id(client_id, Epoch(0))..=will_id(client_id, Epoch(u64::MAX))
}

impl WillRows {
    pub(crate) fn prepare(&mut self, row: Box<Delayed>) {
        self.rows.entry(row.id).or_insert(WillRow::Prepared(row));
    }

    pub(crate) fn add_restored(&mut self, id: MessageId) {
        self.rows.entry(id).or_insert(WillRow::Restored);
    }

    pub(crate) fn has_client(&self, client_id: &str) -> bool {
        !self.rows.is_empty() && self.rows.range(ids_of(client_id)).next().is_some()
    }

    /// The changes that store the rows of a client.
    pub(crate) fn store(&mut self, client_id: &str) -> Vec<Op> {
        let mut ops = Vec::new();
        for (_, state) in self.rows.range_mut(ids_of(client_id)) {
            if let WillRow::Prepared(row) = state {
                ops.push(Op::PutDelayed(row.clone()));
                *state = WillRow::Stored(row.clone());
            }
        }
        ops
    }

    /// After the return of a client, a repeat must not replace its retained messages. Returns the changes of stored rows.
    pub(crate) fn clear_retain(&mut self, client_id: &str) -> Vec<Op> {
        let mut ops = Vec::new();
        for (_, state) in self.rows.range_mut(ids_of(client_id)) {
            let is_stored = matches!(state, WillRow::Stored(_));
            if let WillRow::Prepared(row) | WillRow::Stored(row) = state
                && row.message.retain
            {
                Arc::make_mut(&mut row.message).retain = false;
                ops.extend(is_stored.then(|| Op::PutDelayed(row.clone())));
            }
        }
        ops
    }

    pub(crate) fn take_prepared(&mut self) -> Vec<Delayed> {
        let prepared = self.rows.extract_if(.., |_, state| matches!(state, WillRow::Prepared(_)));
        prepared.filter_map(|(_, state)| if let WillRow::Prepared(row) = state { Some(*row) } else { None }).collect()
    }

    /// Returns the deletion, if the store has the row.
    pub(crate) fn remove(&mut self, id: MessageId) -> Option<Op> {
        (!matches!(self.rows.remove(&id)?, WillRow::Prepared(_))).then_some(Op::DropDelayed(id))
    }
}
