//! Saves the whole table to a backup, and restores it into an empty table. Deleted and revoked entries are included, so
//! that a restore does not revive them.

use std::sync::atomic::Ordering;

use brokerd_base::retain::Buckets;
use store::StoreError;

use super::changes::ROWS_PER_YIELD;
use super::peers::MAX_MESSAGE_BYTES;
use super::table::PreparedRow;
use super::{Identities, Key, Kind, disk};

/// The key of a row, and the row, in stored form.
pub type BackupRow = (Box<str>, Vec<u8>);

/// While this value exists, clients that the table does not know are asked to try again later.
#[derive(Debug)]
pub struct Restoring {
    table: Identities,
    was_synced: bool,
}

impl Drop for Restoring {
    fn drop(&mut self) {
        self.table.0.is_synced.store(self.was_synced, Ordering::Release);
    }
}

#[must_use]
pub fn is_key(text: &str) -> bool {
    Key::from_text(text).is_some()
}

impl Identities {
    /// A page of rows after `after`, and where the next page begins.
    #[must_use]
    pub fn backup(&self, after: &str) -> (Vec<BackupRow>, Option<Box<str>>) {
        let (entries, next) = self.0.table.read().scan_buckets(&Buckets::all(), after, MAX_MESSAGE_BYTES);
        (entries.into_iter().map(|entry| (entry.key.into(), entry.row)).collect(), next)
    }

    /// The number of names, without bans, because bans can be merged. Deleted names count, because they would win over
    /// a backup.
    #[must_use]
    pub fn names(&self) -> usize {
        let table = self.0.table.read();
        let ban = Kind::Ban.letter().to_string();
        table.len() - table.scan_prefix(&ban, "").count()
    }

    #[must_use]
    pub fn restoring(&self) -> Restoring {
        Restoring { table: self.clone(), was_synced: self.0.is_synced.swap(false, Ordering::AcqRel) }
    }

    /// Writes rows to the disk only. They take effect after a restart or [`Self::take_up`].
    pub async fn put_by(&self, rows: &[BackupRow]) -> Result<(), StoreError> {
        let put = |stamp| rows.iter().map(|(key, row)| disk::put_op(key.clone(), stamp, row)).collect();
        self.write(|_, stamp| put(stamp)).await
    }

    pub async fn drop_by(&self, rows: &[BackupRow]) -> Result<(), StoreError> {
        let keys: Vec<String> = rows.iter().map(|(key, _)| key.to_string()).collect();
        self.persist(&keys).await
    }

    /// Activates rows that are on the disk. Rows created in the meantime are merged with them, and written again.
    pub async fn take_up(&self, rows: &[BackupRow]) -> Result<(), StoreError> {
        let (now, mut joined) = (self.now(), Vec::new());
        for some in rows.chunks(ROWS_PER_YIELD) {
            let ready: Vec<_> = some.iter().map(|(key, row)| (key, PreparedRow::new(key, &**row))).collect();
            {
                let mut table = self.0.table.write();
                for (key, ready) in ready {
                    if table.bytes(key).is_some() {
                        joined.push(key.to_string());
                    }
                    table.merge_row(key, ready, now);
                }
            }
            tokio::task::yield_now().await;
        }
        if joined.is_empty() { Ok(()) } else { self.persist(&joined).await }
    }
}
