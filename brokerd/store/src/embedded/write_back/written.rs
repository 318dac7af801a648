//! Knows which cached rows have never reached their table. Their removal needs no tombstone.

use std::ops::{Bound, ControlFlow};

use counters::Counter;
use platform::hash::HashMap;

use super::key::{Position, Series};
use crate::embedded::engine::{ALL_KEYS, Engine};
use crate::embedded::keys::{self, Table};

/// Beyond this, all series are forgotten, and looked up again when they are needed. Each takes 25 bytes.
const MAX_SERIES: usize = 900_000;

#[derive(Debug)]
pub(super) struct Written {
    /// For each series, a number from which its table has no rows.
    ends: HashMap<Series, u64>,
    /// The sessions from this one on have rows in the tables only if `ends` lists their series.
    first_new_session: u64,
}

impl Written {
    pub(super) fn new(tables: &impl Engine) -> Self {
        let next_session = |table| match tables.last_key(table, ALL_KEYS) {
            Ok(last) => last.map_or(0, |key| keys::parse_row(&key).0.0.saturating_add(1)),
            Err(_) => u64::MAX,
        };
        Self {
            ends: HashMap::default(),
            first_new_session: next_session(Table::Queue).max(next_session(Table::Flight)),
        }
    }

    /// Records that a row goes to its table.
    pub(super) fn add(&mut self, at: Position) {
        let end = at.number.saturating_add(1);
        if let Some(known) = self.ends.get_mut(&at.series) {
            *known = end.max(*known);
        } else if self.is_new(at.series) {
            self.insert(at.series, end);
        }
    }

    /// Whether the table may have this row. `None` if its series is unknown.
    pub(super) fn may_have(&self, at: Position) -> Option<bool> {
        let end = self.ends.get(&at.series).copied().or_else(|| self.is_new(at.series).then_some(0))?;
        Some(at.number < end || end == u64::MAX)
    }

    /// Learns the end of a series from the table. The key is of a new row, so there is usually nothing to read.
    /// No commit may be under way.
    pub(super) fn look_up(&mut self, tables: &impl Engine, at: Position, key: &[u8]) {
        let (table, mut end, mut last) = (at.series.table, at.number, key.to_vec());
        last[at.prefix..].fill(u8::MAX);
        let scanned = tables.scan(table, (Bound::Included(key), Bound::Included(&last)), &mut |key, _| {
            end = end.max(Position::of(table, key).map_or(0, |row| row.number.saturating_add(1)));
            ControlFlow::Continue(())
        });
        self.insert(at.series, if scanned.is_ok() { end } else { u64::MAX });
    }

    fn is_new(&self, series: Series) -> bool {
        series.table != Table::Sessions && series.owner >= self.first_new_session && series.owner < u64::MAX
    }

    fn insert(&mut self, series: Series, end: u64) {
        if self.ends.len() < MAX_SERIES {
            self.ends.insert(series, end);
        } else {
            Counter::StoreIndexFull.count_in_process(1);
            (self.ends, self.first_new_session) = (HashMap::default(), u64::MAX);
        }
    }
}
