//! Background work between commits, a limited amount in each call. It removes the rows of ended sessions, quarantines
//! unreadable records, and counts message references after startup. Never deletes a message before the count is
//! complete.

use std::ops::{Bound, ControlFlow};

use mqtt::MessageId;
use platform::hash::HashSet;

use super::Embedded;
use super::engine::Engine;
use super::index::{MemIndex, RefScan};
use super::keys::{self, GARBAGE, Table};
use crate::error::StoreError;
use crate::format::{self, Reader};
use crate::record::Sid;

/// The row limit of one call. This many rows take a few milliseconds.
const MAX_ROWS: usize = 2000;
/// The start of a scan takes as long as this many rows.
const SCAN_COST: usize = 2;

impl<E: Engine> Embedded<E> {
    /// Returns whether more work is left.
    pub(super) fn maintain_some(&self) -> Result<bool, StoreError> {
        let is_copying = self.engine.sync_step()?;
        let mut live = self.index.lock();
        self.engine.reclaim_space();
        self.quarantine(&mut live)?;
        match live.ref_scan {
            RefScan::Below(cursor) => self.count_entries(&mut live, cursor)?,
            RefScan::Entries(after) => self.drop_orphans(&mut live, after)?,
            RefScan::All => self.collect_garbage(&mut live)?,
        }
        self.update_stats(&live);
        Ok(is_copying || live.ref_scan != RefScan::All || !live.garbage.is_empty())
    }

    fn quarantine(&self, live: &mut MemIndex) -> Result<(), StoreError> {
        let suspects = std::mem::take(&mut *self.corrupt_keys.lock());
        if suspects.is_empty() {
            return Ok(());
        }
        let mut batch = self.engine.batch();
        for (table, key) in suspects {
            let Some(value) = self.engine.get(table, &key)? else { continue };
            if table == Table::Queue
                && let Some(id) = format::shared_message_id(&value)
                && let (sid, seq) = keys::parse_row(&key)
                && live.is_reference_counted(&keys::row_key(sid, seq))
            {
                live.release(sid, id); // the message stays, because it may be the damaged part
            }
            self.engine.put(&mut batch, Table::Quarantine, &keys::quarantine_key(table, &key), &value);
            self.engine.remove(&mut batch, table, &key);
        }
        self.engine.commit(batch, false)
    }

    fn count_entries(&self, live: &mut MemIndex, cursor: [u8; 16]) -> Result<(), StoreError> {
        let (mut looked_at, mut last) = (0, cursor);
        self.engine.scan(Table::Queue, (Bound::Included(&cursor), Bound::Unbounded), &mut |key, value| {
            let (sid, seq) = keys::parse_row(key);
            if let Some(id) = format::shared_message_id(value) {
                live.add_reference(sid, id);
            }
            // The list may have the session already. A search would cost more than a second removal.
            if !live.owners.contains_key(&sid) && live.garbage.back() != Some(&sid) {
                live.garbage.push_back(sid);
            }
            (looked_at, last) = (looked_at + 1, keys::row_key(sid, seq.saturating_add(1)));
            if looked_at >= MAX_ROWS { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        live.ref_scan = if looked_at < MAX_ROWS { RefScan::Entries(None) } else { RefScan::Below(last) };
        Ok(())
    }

    /// Removes messages whose last reference was deleted before this process started.
    fn drop_orphans(&self, live: &mut MemIndex, after: Option<MessageId>) -> Result<(), StoreError> {
        let mut batch = self.engine.batch();
        let from = after.map(format::encode_id);
        let from = from.as_ref().map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
        let (mut looked_at, mut last) = (0, after);
        self.engine.scan(Table::Bodies, (from, Bound::Unbounded), &mut |key, _| {
            if let Ok(id) = format::decode_id(&mut Reader::new(key)) {
                last = Some(id);
                if !live.references.contains_key(&id) {
                    self.engine.remove(&mut batch, Table::Bodies, key);
                }
            }
            looked_at += 1;
            if looked_at >= MAX_ROWS { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        live.ref_scan = if looked_at < MAX_ROWS { RefScan::All } else { RefScan::Entries(last) };
        self.engine.commit(batch, false)
    }

    /// Removes the rows of many ended sessions in one commit.
    fn collect_garbage(&self, live: &mut MemIndex) -> Result<(), StoreError> {
        if live.garbage.is_empty() {
            return Ok(());
        }
        let (mut batch, mut scanned, mut left) = (self.engine.batch(), HashSet::default(), Ok(MAX_ROWS));
        // A second scan would find the rows that this batch removes, and release their messages again.
        while let Ok(limit @ 1..) = left
            && let Some(sid) = live.garbage.front().copied()
            && scanned.insert((sid, live.gc_cursor.0))
        {
            left = self.collect_table(live, &mut batch, sid, limit).map(|rows| limit.saturating_sub(rows + SCAN_COST));
        }
        self.engine.commit(batch, false).and(left.map(drop))
    }

    /// Removes up to `limit` rows of the first ended session from one table. Returns their number.
    fn collect_table(
        &self,
        live: &mut MemIndex,
        batch: &mut E::Batch,
        sid: Sid,
        limit: usize,
    ) -> Result<usize, StoreError> {
        let end = sid.0.saturating_add(1).to_be_bytes();
        let (table, after) = live.gc_cursor;
        let first = sid.0.to_be_bytes();
        let from =
            if after[..8] == first { Bound::Excluded(&after[..key_len(table)]) } else { Bound::Included(&first[..]) };
        let (mut looked_at, mut last) = (0, [0; 17]);
        self.engine.scan(table, (from, Bound::Excluded(&end)), &mut |key, value| {
            self.engine.remove(batch, table, key);
            if table == Table::Queue
                && let Some(id) = format::shared_message_id(value)
                && live.release(sid, id)
            {
                self.engine.remove(batch, Table::Bodies, &format::encode_id(id));
            }
            let len = key.len().min(last.len());
            last[..len].copy_from_slice(&key[..len]);
            looked_at += 1;
            if looked_at >= limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        let is_done = looked_at < limit;
        live.gc_cursor = match (table, is_done) {
            (Table::Queue, true) => (Table::Flight, [0; 17]),
            (_, true) => {
                self.engine.remove(batch, Table::Sessions, &keys::tagged_key(GARBAGE, sid));
                live.garbage.pop_front();
                (Table::Queue, [0; 17])
            }
            (table, false) => (table, last),
        };
        Ok(looked_at)
    }
}

/// The flight table has keys of two lengths. The shorter key is a prefix that sorts before all keys that follow.
const fn key_len(table: Table) -> usize {
    if matches!(table, Table::Queue) { 16 } else { 17 }
}
