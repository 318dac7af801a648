//! The records of the log in memory, and an index of the rows in them that are still current.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeBounds;

use super::key::PackedKey;
use super::record::Record;
use crate::embedded::engine::Range;
use crate::embedded::keys::Table;
use crate::embedded::memory::is_empty;
use crate::embedded::replica::rows::Row;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    /// Counts all records since the store was opened.
    record: u64,
    offset: usize,
}

#[derive(Debug)]
struct CachedRecord {
    record: Record,
    current_rows: usize,
}

#[derive(Debug, Default)]
pub(super) struct Cache {
    /// The oldest is first.
    records: VecDeque<CachedRecord>,
    /// How many records were retired.
    retired: u64,
    bytes: usize,
    rows: BTreeMap<PackedKey, Place>,
}

impl Cache {
    pub(super) fn push(&mut self, record: Record) {
        let (this, mut current_rows) = (self.retired + self.records.len() as u64, 0);
        for (offset, row) in record.rows() {
            let key = PackedKey::new(row.table, row.key);
            let replaced = match row.value {
                Some(_) => self.rows.insert(key, Place { record: this, offset }),
                None => self.rows.remove(&key),
            };
            current_rows += usize::from(row.value.is_some());
            if let Some(place) = replaced {
                let earlier = self.records.get_mut((place.record - self.retired) as usize);
                *earlier.map_or(&mut current_rows, |earlier| &mut earlier.current_rows) -= 1;
            }
        }
        self.bytes += record.bytes().len();
        self.records.push_back(CachedRecord { record, current_rows });
    }

    /// Forgets the oldest record, whose current rows are in their tables now.
    pub(super) fn retire(&mut self) {
        let Some(CachedRecord { record, current_rows }) = self.records.pop_front() else { return };
        for (offset, row) in record.rows().take_while(|_| current_rows > 0).filter(|(_, row)| row.value.is_some()) {
            if let std::collections::btree_map::Entry::Occupied(found) =
                self.rows.entry(PackedKey::new(row.table, row.key))
                && *found.get() == (Place { record: self.retired, offset })
            {
                found.remove();
            }
        }
        self.bytes -= record.bytes().len();
        self.retired += 1;
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn next_number(&self) -> u64 {
        self.records.back().map_or(0, |last| last.record.number() + 1)
    }

    /// The records from the oldest on, each with its rows that no later one has replaced or removed.
    pub(super) fn records(&self) -> impl Iterator<Item = (&Record, impl Iterator<Item = Row<'_>>)> {
        self.records.iter().zip(self.retired..).map(move |(cached, record)| {
            let is_current = move |(offset, row): &(usize, Row<'_>)| {
                row.value.is_some()
                    && self.rows.get(&PackedKey::new(row.table, row.key)) == Some(&Place { record, offset: *offset })
            };
            (&cached.record, cached.record.rows().filter(is_current).take(cached.current_rows).map(|(_, row)| row))
        })
    }

    pub(super) fn get(&self, table: Table, key: &[u8]) -> Option<&[u8]> {
        self.row_at(*self.rows.get(&PackedKey::new(table, key))?).map(|(_, value)| value)
    }

    /// Keys and values, in the order of the keys.
    pub(super) fn range<'a>(
        &'a self,
        table: Table,
        range: Range<'a>,
    ) -> impl DoubleEndedIterator<Item = (&'a [u8], &'a [u8])> {
        let places = (!is_empty(range)).then(|| self.rows.range(PackedKey::covering(table, range)));
        places
            .into_iter()
            .flatten()
            .filter_map(|(_, place)| self.row_at(*place))
            .filter(move |(key, _)| RangeBounds::<[u8]>::contains(&range, *key))
    }

    fn row_at(&self, place: Place) -> Option<(&[u8], &[u8])> {
        let row = self.records.get((place.record - self.retired) as usize)?.record.row_at(place.offset)?;
        Some((row.key, row.value?))
    }
}
