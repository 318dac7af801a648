//! The rows on the disk of a node. They have a store of their own, wherever the sessions are stored.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;

use mqtt::Message;
use store::{Batch, DiskSettings, Op, Retained, Settings, Stamp, Store, StoreError};
use tokio::sync::oneshot;

use super::Identities;
use super::table::{PreparedRow, Table};

const PAGE_SIZE: usize = 1000;
/// The store keeps only the few megabytes free that it needs itself. Sessions leave more, so a revocation still fits
/// after they have filled the disk.
const RESERVED_BYTES: u64 = 0;

impl Identities {
    /// Reads the rows in this directory, and stores further changes there. Returns the number of rows.
    pub async fn open(&self, directory: &Path) -> Result<usize, StoreError> {
        let store = open_store(directory)?;
        let (mut page, mut ready) = (store.scan_retained(None, PAGE_SIZE).await?, Vec::new());
        loop {
            // Three steps run at the same time: one page is inserted, the next is decoded, and the one after it is
            // read.
            let (rows, after) = (page.items, page.next);
            let reading = async {
                match after {
                    Some(after) => store.scan_retained(Some(after), PAGE_SIZE).await.map(Some),
                    None => Ok(None),
                }
            };
            let decoding = brokerd_base::blocking(move || rows.into_iter().filter_map(decode_row).collect());
            let (next, decoded, ()) = tokio::join!(reading, decoding, async { self.load_rows(ready) });
            ready = decoded.map_err(|error| StoreError::Down(error.to_string()))?;
            match next? {
                Some(next) => page = next,
                None => break,
            }
        }
        self.load_rows(ready);
        let _ = self.0.store.set(store); // the store is opened once
        Ok(self.len())
    }

    fn load_rows(&self, rows: Vec<LoadedRow>) {
        let (mut table, now) = (self.0.table.write(), self.now());
        for (serial, key, ready) in rows {
            table.serial = table.serial.max(serial);
            table.merge_row(&key, ready, now);
        }
    }

    /// Writes the current rows to this node's disk. Rows that are no longer in memory are deleted there. After a failure,
    /// the write is repeated in the background.
    pub(super) async fn persist(&self, keys: &[String]) -> Result<(), StoreError> {
        self.write_rows(keys, None).await.inspect_err(|error| self.retry_write(keys, error))
    }

    /// Like [`Self::persist`], for a change that may revoke access. It fits even if another program has filled the disk.
    pub(super) async fn persist_urgently(&self, keys: &[String]) -> Result<(), StoreError> {
        self.write_rows(keys, Some(Op::use_working_space())).await.inspect_err(|error| self.retry_write(keys, error))
    }

    pub(super) async fn write_rows(&self, keys: &[String], mark: Option<Op>) -> Result<(), StoreError> {
        self.write(|table, stamp| {
            let row = |key: &String| {
                let topic = key.as_str().into();
                let Some(row) = table.bytes(key) else { return Op::DropRetained { topic, stamp } };
                put_op(topic, stamp, row)
            };
            keys.iter().map(row).chain(mark).collect()
        })
        .await
    }

    /// `None` for a table that is only in memory.
    async fn store(&self) -> Result<Option<&Store>, StoreError> {
        if let (None, Some(directory)) = (self.0.store.get(), self.0.lazy_directory.get()) {
            let _one_at_a_time = self.0.opening.lock().await;
            if self.0.store.get().is_none() {
                let directory = directory.clone();
                let created = brokerd_base::blocking(move || create_store(&directory)).await;
                let _ = self.0.store.set(created.map_err(|error| StoreError::Down(error.to_string()))??);
            }
        }
        Ok(self.0.store.get())
    }

    pub(super) async fn write(&self, ops: impl FnOnce(&Table, Stamp) -> Vec<Op>) -> Result<(), StoreError> {
        self.0.used.notify_one();
        let Some(store) = self.store().await? else { return Ok(()) };
        let kept = {
            // Under the lock, so that the last write of a row is also the last on the disk.
            let mut table = self.0.table.write();
            table.serial += 1;
            let ops = ops(&table, Stamp { hlc: table.serial, node: 0 });
            let (answer, answered) = oneshot::channel();
            let done = Box::new(move |result| drop(answer.send(result)));
            store.submit(Batch { ops, done }).map_err(|_| StoreError::Full)?;
            answered
        };
        match kept.await {
            Ok(Ok(outcome)) if outcome.is_full => Err(StoreError::Full),
            Ok(result) => result.map(drop),
            Err(_) => Err(StoreError::Down("it was closed".into())),
        }
    }
}

fn open_store(directory: &Path) -> Result<Store, StoreError> {
    let settings = DiskSettings { reserve: RESERVED_BYTES, ..DiskSettings::new(directory.to_owned()) };
    Store::embedded(store::disk(&settings)?, Settings::default())
}

fn create_store(directory: &Path) -> Result<Store, StoreError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.map_err(|error| StoreError::Down(format!("cannot create {}: {error}", directory.display())))?;
    open_store(directory)
}

pub(super) fn put_op(key: Box<str>, stamp: Stamp, row: &[u8]) -> Op {
    let message = Some(Arc::new(Message::new(&key, b"", row)));
    Op::PutRetained { topic: key, stamp, message, expires_at: None }
}

/// The serial number of the write, the key, and the row.
type LoadedRow = (u64, Box<str>, PreparedRow);

fn decode_row(kept: Retained) -> Option<LoadedRow> {
    let ready = PreparedRow::new(&kept.topic, kept.message?.payload());
    Some((kept.stamp.hlc, kept.topic, ready))
}
