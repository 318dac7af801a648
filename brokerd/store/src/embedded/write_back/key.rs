//! The keys of the rows that are cached: those that usually live only until a client answers.

use std::ops::{Bound, RangeInclusive};

use crate::embedded::engine::Range;
use crate::embedded::keys::{COMMITS, Table};
use crate::format::NOTE_KEY_PREFIX;

const MAX_LENGTH: usize = 22;

/// A table and a key, packed into numbers that compare like the bytes, but faster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PackedKey([u64; 3]);

/// Rows whose keys differ only in their last number, such as the queue of one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Series {
    pub(super) table: Table,
    /// A session, or in [`Table::Sessions`] the origin of an outbox.
    pub(super) owner: u64,
    part: u16,
}

/// A cached row's series, and its number there.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) series: Series,
    pub(super) number: u64,
    /// The length of the key without the number.
    pub(super) prefix: usize,
}

/// Whether rows with this key are cached.
pub(in crate::embedded) fn is_cached(table: Table, key: &[u8]) -> bool {
    Position::of(table, key).is_some()
}

impl Position {
    /// `None` if such rows are not cached.
    #[inline]
    pub(super) fn of(table: Table, key: &[u8]) -> Option<Self> {
        let long = |at: usize| key[at..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        let short = |at: usize| u16::from_be_bytes([key[at], key[at + 1]]);
        let (owner, part, prefix, number) = match (table, key.len()) {
            (Table::Queue, 16) => (long(0), 0, 8, long(8)),
            (Table::Flight, 17) => (long(0), key[8].into(), 9, long(9)),
            (Table::Flight, 11) => (long(0), key[8].into(), 9, short(9).into()),
            (Table::Sessions, 20) if key[..2] == [NOTE_KEY_PREFIX, b'o'] => (long(2), short(10), 12, long(12)),
            // It changes with every commit.
            (Table::Sessions, 1) if key == [COMMITS] => (0, u16::MAX, 1, 0),
            _ => return None,
        };
        Some(Self { series: Series { table, owner, part }, number, prefix })
    }
}

impl PackedKey {
    /// Cuts a key that is longer than any cached one.
    #[inline]
    pub(super) fn new(table: Table, key: &[u8]) -> Self {
        let (mut bytes, length) = ([0; MAX_LENGTH + 2], key.len().min(MAX_LENGTH));
        bytes[0] = table as u8;
        bytes[1..=length].copy_from_slice(&key[..length]);
        bytes[MAX_LENGTH + 1] = length as u8;
        let (words, _) = bytes.as_chunks();
        Self([0, 1, 2].map(|word| u64::from_be_bytes(words[word])))
    }

    /// The packed keys of a range, with its bounds even if it excludes them.
    pub(super) fn covering(table: Table, (from, to): Range<'_>) -> RangeInclusive<Self> {
        let pack = |bound, unbounded| match bound {
            Bound::Included(key) | Bound::Excluded(key) => Self::new(table, key),
            Bound::Unbounded => Self::new(table, unbounded),
        };
        pack(from, &[])..=pack(to, &[u8::MAX; MAX_LENGTH])
    }
}
