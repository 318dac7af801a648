//! Reads the messages of a replica in the order of its files, so that an import can free these files as it goes.
//! docs/contributing/decisions/0053-a-replica-import-moves-messages-if-space-is-short.md

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use mqtt::MessageId;
use mqtt::message::SharedMessage;

use crate::embedded::Embedded;
use crate::embedded::engine::{Engine, Range};
use crate::embedded::keys::{self, Table};
use crate::error::StoreError;
use crate::format::{self, DecodeError, Reader};
use crate::op::Entry;
use crate::record::Sid;

/// The messages that were moved from a replica into the importer's store, and now exist only there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MovedMessages {
    /// The last shared message.
    pub body: Option<MessageId>,
    /// The session and the sequence number of the last moved queue entry.
    pub entry: (Sid, u64),
    /// The last session in the importer's store that has such messages.
    pub target: Sid,
}

impl MovedMessages {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut row = vec![format::VERSION];
        row.extend(keys::row_key(self.entry.0, self.entry.1));
        row.extend(self.target.0.to_be_bytes());
        row.extend(self.body.into_iter().flat_map(format::encode_id));
        row
    }

    pub(super) fn decode(row: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::after_version(row)?;
        let (entry, target) = ((Sid(reader.u64()?), reader.u64()?), Sid(reader.u64()?));
        let body = if reader.is_at_end() { None } else { Some(format::decode_id(&mut reader)?) };
        reader.expect_end().map(|()| Self { body, entry, target })
    }
}

/// The cost of a row in addition to its bytes. It limits the number of rows in a page.
const ROW_OVERHEAD: usize = 256;

impl<E: Engine> Embedded<E> {
    pub(super) fn body_page(
        &self,
        after: Option<MessageId>,
        max_bytes: usize,
    ) -> Result<Vec<(MessageId, SharedMessage)>, StoreError> {
        let from = after.map(format::encode_id);
        let from = from.as_ref().map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
        self.decode_page(Table::Bodies, (from, Bound::Unbounded), max_bytes, |key, value| {
            let mut key = Reader::new(key);
            let id = format::decode_id(&mut key)?;
            key.expect_end()?;
            Ok((id, Arc::new(format::decode_message(value)?)))
        })
    }

    pub(super) fn entry_page(
        &self,
        after: (Sid, u64),
        last: Sid,
        max_bytes: usize,
    ) -> Result<Vec<(Sid, u64, Entry)>, StoreError> {
        let (from, to) = (keys::row_key(after.0, after.1), keys::row_key(last, u64::MAX));
        self.decode_page(Table::Queue, (Bound::Excluded(&from), Bound::Included(&to)), max_bytes, |key, value| {
            let (sid, seq) = keys::parse_row(key);
            // The next page begins after this key, so the key must be exact.
            if *key != keys::row_key(sid, seq) {
                return Err(DecodeError::Malformed);
            }
            Ok((sid, seq, format::decode_entry(value)?))
        })
    }

    fn decode_page<T>(
        &self,
        table: Table,
        range: Range<'_>,
        max_bytes: usize,
        decode: impl Fn(&[u8], &[u8]) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, StoreError> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        self.engine.scan(table, range, &mut |key, value| {
            bytes += value.len() + ROW_OVERHEAD;
            if bytes > max_bytes && !page.is_empty() {
                return ControlFlow::Break(());
            }
            match decode(key, value) {
                Ok(row) => page.push(row),
                Err(_) => self.report_corrupt(table, key),
            }
            ControlFlow::Continue(())
        })?;
        Ok(page)
    }
}
