//! A record of the log: the changes of one commit to cached rows, as a single row of [`Table::Log`].

use super::key::is_cached;
use crate::embedded::keys::Table;
use crate::embedded::replica::rows::{self, Row};
use crate::format::{DecodeError, Reader, VERSION};

/// The version and the number.
const HEADER_LEN: usize = 9;
/// Keys repeat after this many records. With keys that only rise, the engine would never compact their tombstones.
pub(super) const KEYS: u64 = 1024;

#[derive(Debug, Default)]
pub(super) struct Record(Vec<u8>);

impl Record {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::after_version(bytes)?;
        reader.u64()?.checked_add(KEYS).ok_or(DecodeError::Malformed)?;
        while let Some(row) = rows::read(&mut reader)? {
            if !is_cached(row.table, row.key) {
                return Err(DecodeError::Malformed);
            }
        }
        Ok(Self(bytes.to_vec()))
    }

    pub(super) fn with_capacity(bytes: usize) -> Self {
        Self(Vec::with_capacity(bytes))
    }

    pub(super) fn push(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        if self.0.is_empty() {
            self.0.extend_from_slice(&[VERSION; HEADER_LEN]);
        }
        rows::write(&mut self.0, table, key, value);
    }

    /// Completes a record that has rows.
    pub(super) fn set_number(&mut self, number: u64) {
        self.0[1..HEADER_LEN].copy_from_slice(&number.to_be_bytes());
        self.0.shrink_to(2 * self.0.len()); // the limit of the log counts only the length
    }

    pub(super) fn number(&self) -> u64 {
        self.0[1..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }

    pub(super) fn key(&self) -> [u8; 2] {
        ((self.number() % KEYS) as u16).to_be_bytes()
    }

    /// Empty if the record has no rows.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The rows in the order of the changes, each with its offset.
    pub(super) fn rows(&self) -> impl Iterator<Item = (usize, Row<'_>)> {
        let mut next = HEADER_LEN;
        std::iter::from_fn(move || {
            let row = self.row_at(next)?;
            let offset = next;
            next += row.encoded_len();
            Some((offset, row))
        })
    }

    #[inline]
    pub(super) fn row_at(&self, offset: usize) -> Option<Row<'_>> {
        rows::read(&mut Reader::new(self.0.get(offset..)?)).ok().flatten()
    }
}
