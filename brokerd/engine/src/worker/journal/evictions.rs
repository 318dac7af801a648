//! The messages that full queues have dropped for new ones. A store may still refuse such a new message, so their rows stay
//! until all its receivers have answered. docs/contributing/decisions/0075-a-dropped-message-stays-stored-for-a-moment.md

use std::collections::VecDeque;

use store::Sid;

use crate::worker::sessions::table::SessionHandle;

/// Beyond this limit, the oldest row is deleted at once.
const MAX_ROWS: usize = 65_536;

#[derive(Clone, Copy)]
pub(crate) struct EvictedRow {
    pub(crate) session: SessionHandle,
    pub(crate) sid: Sid,
    pub(crate) seq: u64,
}

#[derive(Default)]
pub(crate) struct Evictions {
    /// Whether the current step has dropped stored messages for a new one.
    pub(crate) is_in_changes: bool,
    /// The rows for which the current round asks all nodes.
    in_round: VecDeque<EvictedRow>,
    later: VecDeque<EvictedRow>,
}

impl Evictions {
    pub(crate) fn has_rows(&self) -> bool {
        !self.in_round.is_empty() || self.needs_round()
    }

    /// Whether a row waits for the next round.
    pub(crate) fn needs_round(&self) -> bool {
        !self.later.is_empty()
    }

    /// Returns a row that has to go now.
    pub(crate) fn add(&mut self, row: EvictedRow) -> Option<EvictedRow> {
        self.later.push_back(row);
        let is_over_limit = self.in_round.len() + self.later.len() > MAX_ROWS;
        is_over_limit.then(|| self.in_round.pop_front().or_else(|| self.later.pop_front())).flatten()
    }

    pub(crate) fn begin_round(&mut self) {
        self.in_round.append(&mut self.later);
    }

    pub(crate) fn end_round(&mut self) -> VecDeque<EvictedRow> {
        std::mem::take(&mut self.in_round)
    }

    pub(crate) fn take(&mut self, is_taken: impl Fn(&EvictedRow) -> bool) -> Vec<EvictedRow> {
        let mut taken = Vec::new();
        for rows in [&mut self.in_round, &mut self.later] {
            taken.extend(rows.iter().filter(|row| is_taken(row)));
            rows.retain(|row| !is_taken(row));
        }
        taken
    }
}
