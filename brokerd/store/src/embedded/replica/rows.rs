//! The format of changed rows, in the stream to a replica and in the log.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use super::outgoing::Next;
use crate::embedded::engine::Engine;
use crate::embedded::keys::{BATCH, MAX_LENGTH, TABLES, Table};
use crate::embedded::write_back::is_cached;
use crate::error::StoreError;
use crate::format::{DecodeError, Reader};

/// The bytes read at a time. Commits wait during the read.
const PAGE_SIZE: usize = 256 << 10;

/// Fewer sorted rows are not worth a file of their own. The pages of an initial sync stay below this size.
pub(in crate::embedded) const MIN_INGESTED_BYTES: usize = 2 << 20;

/// The value length that marks a removed row.
const REMOVED: u32 = u32::MAX;

/// The table, and the lengths of key and value.
const HEADER_LEN: usize = 9;

pub(crate) struct Row<'a> {
    pub(crate) table: Table,
    pub(crate) key: &'a [u8],
    /// `None` if the row was removed.
    pub(crate) value: Option<&'a [u8]>,
}

impl Row<'_> {
    pub(in crate::embedded) fn encoded_len(&self) -> usize {
        HEADER_LEN + self.key.len() + self.value.map_or(0, <[u8]>::len)
    }
}

/// Encoded rows of [`Table::Sessions`] with ascending keys. None of them is a removal, or belongs into the log.
pub(crate) struct SortedRows(Bytes);

impl SortedRows {
    /// `None` for any other rows. The disk engine would panic at a key that is out of order.
    pub(in crate::embedded) fn new(encoded: Bytes) -> Option<Self> {
        let (mut reader, mut last) = (Reader::new(&encoded), &[][..]);
        while let Some(Row { table, key, value }) = read(&mut reader).ok()? {
            if table != Table::Sessions || value.is_none() || key <= last || is_cached(table, key) {
                return None;
            }
            last = key;
        }
        Some(Self(encoded))
    }

    pub(in crate::embedded) const fn bytes(&self) -> &Bytes {
        &self.0
    }

    pub(in crate::embedded) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut reader = Reader::new(&self.0);
        std::iter::from_fn(move || read(&mut reader).ok()?.and_then(|row| Some((row.key, row.value?))))
    }
}

/// Retained messages are not replicated, because all nodes already have them.
const fn is_table_replicated(table: Table) -> bool {
    !matches!(table, Table::Retained | Table::Quarantine | Table::Log)
}

pub(super) fn is_replicated(table: Table, key: &[u8]) -> bool {
    is_table_replicated(table) && *key != [BATCH]
}

pub(crate) fn write(rows: &mut Vec<u8>, table: Table, key: &[u8], value: Option<&[u8]>) {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(REMOVED - 1);
    let mut header = [table as u8; 9];
    header[1..5].copy_from_slice(&length(key).to_be_bytes());
    header[5..].copy_from_slice(&value.map_or(REMOVED, length).to_be_bytes());
    rows.extend_from_slice(&header);
    rows.extend_from_slice(key);
    if let Some(value) = value {
        rows.extend_from_slice(value);
    }
}

/// Encodes a page of a table's rows after a key. Also returns the next position.
pub(super) fn read_page<E: Engine>(
    engine: &E,
    table: usize,
    after: Option<&[u8]>,
) -> Result<(Vec<u8>, Next), StoreError> {
    let (mut read, mut last) = (Vec::new(), None);
    let Some((name, _)) = TABLES.get(table).copied() else { return Ok((read, None)) };
    if is_table_replicated(name) {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        engine.scan(name, (from, Bound::Unbounded), &mut |key, value| {
            if self::is_replicated(name, key) {
                write(&mut read, name, key, Some(value));
            }
            if read.len() < PAGE_SIZE {
                return ControlFlow::Continue(());
            }
            last = Some(key.to_vec());
            ControlFlow::Break(())
        })?;
    }
    let next = match last {
        Some(last) => Some((table, Some(last))),
        None => Some((table + 1, None)).filter(|(table, _)| *table < TABLES.len()),
    };
    Ok((read, next))
}

/// Like [`apply`], but ingests the rows if the other node has done so.
pub(super) fn ingest_or_apply<E: Engine>(engine: &E, written: &Bytes, is_durable: bool) -> Result<(), StoreError> {
    let sorted = (written.len() >= MIN_INGESTED_BYTES).then(|| SortedRows::new(written.clone())).flatten();
    sorted.map_or_else(|| apply(engine, written, is_durable), |rows| engine.ingest(&rows))
}

/// Writes rows of another node to an engine, in one commit.
pub(super) fn apply<E: Engine>(engine: &E, written: &[u8], is_durable: bool) -> Result<(), StoreError> {
    let (mut reader, mut batch, mut rows) = (Reader::new(written), engine.batch(), Vec::new());
    let unreadable = |error: DecodeError| StoreError::Damaged("the replica of another node".into(), error.to_string());
    let mut add = |&Row { table, key, value }: &Row<'_>| match value {
        Some(value) => engine.put(&mut batch, table, key, value),
        None => engine.remove(&mut batch, table, key),
    };
    while let Some(row) = read(&mut reader).map_err(unreadable)? {
        if is_cached(row.table, row.key) { add(&row) } else { rows.push(row) }
    }
    // The disk engine inserts sorted rows faster. Of several changes to a key, it needs only the last.
    rows.sort_by_key(|row| (row.table, row.key));
    rows.chunk_by(|one, next| (one.table, one.key) == (next.table, next.key)).filter_map(<[_]>::last).for_each(add);
    engine.commit(batch, is_durable)?;
    engine.reclaim_space();
    Ok(())
}

/// The number in the row with this tag.
pub(super) fn read_number<E: Engine>(engine: &E, tag: u8) -> Result<Option<u64>, StoreError> {
    Ok(engine.get(Table::Sessions, &[tag])?.and_then(|value| value.try_into().ok()).map(u64::from_be_bytes))
}

/// The next row, or `None` at the end.
#[inline]
pub(crate) fn read<'a>(rows: &mut Reader<'a>) -> Result<Option<Row<'a>>, DecodeError> {
    if rows.is_at_end() {
        return Ok(None);
    }
    let number = usize::from(rows.u8()?);
    let (table, _) = *TABLES.get(number).ok_or(DecodeError::Malformed)?;
    let (key, value) = (u32::from_be_bytes(rows.array()?), u32::from_be_bytes(rows.array()?));
    let key = rows.take(key as usize)?;
    if key.is_empty() || key.len() > MAX_LENGTH {
        return Err(DecodeError::Malformed); // the engine would panic
    }
    let value = if value == REMOVED { None } else { Some(rows.take(value as usize)?) };
    if is_replicated(table, key) { Ok(Some(Row { table, key, value })) } else { Err(DecodeError::Malformed) }
}
