//! The state of a worker's outbox. `deliver::outbox` commits and routes its rows.

pub(crate) mod proofs;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use brokerd_base::registry::Replayed;
use brokerd_base::router::{ForGroup, Ticket};
use mqtt::message::SharedMessage;

use crate::worker::parts::outbox::proofs::Proofs;
use crate::worker::sessions::table::SessionHandle;

/// The limit for waiting messages, and the one for messages that offline stores have missed.
const MAX_BYTES: usize = 8 << 20;

/// A message that is not routed yet.
pub(crate) struct Row {
    pub(crate) message: SharedMessage,
    pub(crate) receivers: Receivers,
    /// The batch that stores it. `None` if it only waits for its turn.
    pub(crate) batch: Option<u64>,
}

pub(crate) enum Receivers {
    All {
        retained_at: u64,
        from: Option<SessionHandle>,
        publisher: Option<u64>,
        ticket: Option<Ticket>,
    },
    Group(ForGroup),
    /// The plain subscribers of other nodes.
    Peers,
}

/// A message that an offline store has missed, with the groups that have got it.
type Missed = (Replayed, Vec<Arc<str>>);

#[derive(Default)]
pub(crate) struct Outbox {
    /// In the order in which they are routed.
    waiting: VecDeque<Row>,
    /// Of the waiting and the parked messages.
    bytes: usize,
    /// Messages for a shared group that wait until a member's session has moved.
    parked: Vec<(SessionHandle, Row)>,
    missed: Vec<Missed>,
    missed_bytes: usize,
    last: u64,
    /// The numbers of the rows that the store may have, and whether they are for all subscribers.
    stored: BTreeMap<u64, bool>,
    /// Settled rows, by the batch that deletes them.
    deleting: VecDeque<(u64, u64)>,
    pub(crate) proofs: Proofs,
}

impl Outbox {
    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether publishers must not be read.
    pub(crate) const fn is_full(&self) -> bool {
        self.bytes > MAX_BYTES
    }

    pub(crate) fn push(&mut self, row: Row) {
        self.bytes += row.message.heap_size();
        self.waiting.push_back(row);
    }

    /// The next row, unless it waits for its commit.
    pub(crate) fn pop(&mut self, is_committed: impl Fn(u64) -> bool) -> Option<Row> {
        let row = self.waiting.pop_front_if(|row| row.batch.is_none_or(is_committed))?;
        self.bytes -= row.message.heap_size();
        Some(row)
    }

    /// Removes waiting rows, and returns the tickets of their publishers.
    pub(crate) fn refuse(&mut self, is_refused: impl Fn(&Row) -> bool) -> Vec<Ticket> {
        let mut tickets = Vec::new();
        for row in std::mem::take(&mut self.waiting) {
            if !is_refused(&row) {
                self.waiting.push_back(row);
                continue;
            }
            self.bytes -= row.message.heap_size();
            if let Receivers::All { ticket, .. } = row.receivers {
                tickets.extend(ticket);
            }
        }
        tickets
    }

    pub(crate) const fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    pub(crate) fn park(&mut self, member: SessionHandle, row: Row) {
        self.bytes += row.message.heap_size();
        self.parked.push((member, row));
    }

    pub(crate) fn unpark(&mut self, has_moved: impl Fn(SessionHandle) -> bool) {
        self.waiting.extend(self.parked.extract_if(.., |(member, _)| has_moved(*member)).map(|(_, row)| row));
    }

    /// Returns the number for a row that is about to be stored.
    pub(crate) fn open_row(&mut self, is_for_all: bool) -> u64 {
        self.last += 1;
        self.stored.insert(self.last, is_for_all);
        self.last
    }

    /// Returns whether `batch` has to delete the row. The row stays open until that batch is committed.
    pub(crate) fn settle(&mut self, number: u64, batch: u64) -> bool {
        let is_stored = self.stored.contains_key(&number);
        self.deleting.extend(is_stored.then_some((batch, number)));
        is_stored
    }

    pub(crate) fn close_deleted(&mut self, is_committed: impl Fn(u64) -> bool) {
        while let Some((_, number)) = self.deleting.pop_front_if(|(batch, _)| is_committed(*batch)) {
            self.stored.remove(&number);
        }
    }

    pub(crate) const fn last(&self) -> u64 {
        self.last
    }

    pub(crate) fn open_rows(&self) -> impl Iterator<Item = u64> {
        self.stored.keys().copied()
    }

    /// Whether a row for all subscribers is open, with a number up to `last`.
    pub(crate) fn has_open_for_all(&self, last: u64) -> bool {
        self.stored.range(..=last).any(|(_, is_for_all)| *is_for_all)
    }

    /// No message below this number is ever routed again.
    pub(crate) fn floor(&self) -> u64 {
        self.stored.first_key_value().map_or(self.last + 1, |(first, _)| *first)
    }

    /// Returns false at the limit.
    pub(crate) fn keep_missed(&mut self, missed: Missed) -> bool {
        let fits = self.missed_bytes <= MAX_BYTES;
        if fits {
            self.missed_bytes += missed.0.message.heap_size();
            self.missed.push(missed);
        }
        fits
    }

    pub(crate) fn take_missed(&mut self) -> Vec<Missed> {
        self.missed_bytes = 0;
        std::mem::take(&mut self.missed)
    }

    /// Leaves all rows to the next owner of the store. Their numbers are never used again.
    pub(crate) fn clear(&mut self) {
        *self = Self { last: self.last, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(batch: Option<u64>, bytes: usize) -> Row {
        Row { message: Arc::new(mqtt::Message::new("t", &[], &vec![0; bytes])), receivers: Receivers::Peers, batch }
    }

    #[test]
    fn uncommitted_row_holds_back_later_ones() {
        let mut outbox = Outbox::default();
        outbox.push(row(Some(7), MAX_BYTES));
        outbox.push(row(None, 1));
        assert!(outbox.pop(|batch| batch < 7).is_none() && outbox.is_full());
        assert_eq!(outbox.pop(|_| true).map(|row| row.batch), Some(Some(7)));
        assert!(!outbox.is_full() && outbox.pop(|_| false).is_some());
    }

    #[test]
    fn floor_rises_only_with_committed_deletions() {
        let mut outbox = Outbox::default();
        let [first, second] = [true, false].map(|is_for_all| outbox.open_row(is_for_all));
        assert!(outbox.settle(first, 5));
        outbox.close_deleted(|batch| batch < 5);
        assert_eq!((outbox.floor(), outbox.has_open_for_all(second)), (first, true));
        outbox.close_deleted(|_| true);
        assert_eq!((outbox.floor(), outbox.has_open_for_all(second)), (second, false));
        outbox.clear();
        assert!(!outbox.settle(second, 6) && outbox.open_row(true) > second);
    }
}
