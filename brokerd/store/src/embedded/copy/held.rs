//! The copy that this node holds of another node's sessions. It is written without a sync, because it does not outlive this
//! process.

use std::path::{Path, PathBuf};

use hashbrown::HashSet;
use mqtt::MessageId;
use parking_lot::Mutex;

use super::outgoing::Next;
use super::rows;
use crate::backend::{Delayed, Page, SessionHead, Stored};
use crate::embedded::disk::Disk;
use crate::embedded::engine::Engine;
use crate::embedded::keys::{self, Table};
use crate::embedded::live::Live;
use crate::embedded::{DISK, DiskSettings, Embedded};
use crate::error::StoreError;
use crate::record::Sid;

/// The answer to a piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// Everything up to this position is in the copy.
    UpTo(u64),
    /// A piece before this one is missing: the sender has to begin a new copy.
    Missing,
}

/// A copy of the sessions, queues and delayed messages of one other node.
#[derive(Debug)]
pub struct Held(Tables<Disk>, PathBuf);

#[derive(Debug)]
pub(super) struct Tables<E> {
    pub(super) store: Embedded<E>,
    stream: Mutex<Stream>,
    /// Sessions that another node has taken.
    gone: Mutex<HashSet<Sid>>,
}

#[derive(Debug, Default)]
struct Stream {
    at: u64,
    /// How far its rows are written. The sender's promises rely on this position.
    written: u64,
    /// Rows whose last piece has not come.
    rows: Vec<u8>,
    is_whole: bool,
}

impl Held {
    /// Makes an empty copy in a directory, and removes what is there.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn open(settings: &DiskSettings) -> Result<Self, StoreError> {
        remove(&settings.directory)?;
        Ok(Self(Tables::new(Disk::open(settings)?), settings.directory.clone()))
    }

    /// Takes the next piece of the stream.
    ///
    /// # Errors
    /// The piece is unreadable, the disk failed, or only its reserve is free.
    pub fn take(&self, at: u64, rows: &[u8], ends: bool, is_whole: bool) -> Result<Taken, StoreError> {
        if !self.0.store.engine.has_room() {
            let why = "the disk has no free space beyond `persistence.disk.reserve`";
            return Err(StoreError::ReadOnly(self.1.display().to_string(), why.to_owned()));
        }
        self.0.take(at, rows, ends, is_whole)
    }

    /// Whether it has everything that its node had.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.0.stream.lock().is_whole
    }

    /// The session of a client, with its queue.
    ///
    /// # Errors
    /// The disk failed.
    pub fn find(&self, client_id: &str) -> Result<Option<SessionHead>, StoreError> {
        self.0.find(client_id)
    }

    /// Sessions after `after`, without their queues.
    ///
    /// # Errors
    /// The disk failed.
    pub fn sessions(&self, after: Option<Sid>, limit: usize) -> Result<Page<SessionHead, Sid>, StoreError> {
        let mut page = self.0.store.session_page(after, limit, false)?;
        let gone = self.0.gone.lock();
        page.items.retain(|head| head.record.is_some() && !gone.contains(&head.sid));
        Ok(page)
    }

    /// Queued messages after the number `after`.
    ///
    /// # Errors
    /// The disk failed.
    pub fn fetch(&self, sid: Sid, after: u64, limit: usize, max_bytes: usize) -> Result<Vec<Stored>, StoreError> {
        self.0.store.fetch_page(sid, after, limit, max_bytes)
    }

    /// Delayed messages after one.
    ///
    /// # Errors
    /// The disk failed.
    pub fn delayed(&self, after: Option<MessageId>, limit: usize) -> Result<Page<Delayed, MessageId>, StoreError> {
        self.0.store.delayed_page(after, limit)
    }

    /// The rows of a table after a key, for the node itself, and where to read on.
    ///
    /// # Errors
    /// The disk failed.
    pub fn rows(&self, table: usize, after: Option<&[u8]>) -> Result<(Vec<u8>, Next), StoreError> {
        rows::page(&self.0.store.engine, table, after)
    }

    /// The sessions that other nodes have taken.
    #[must_use]
    pub fn gone(&self) -> Vec<Sid> {
        self.0.gone.lock().iter().copied().collect()
    }

    /// Another node has the session now.
    pub fn forget(&self, sid: Sid) {
        self.0.gone.lock().insert(sid);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.1) {
            tracing::warn!(%error, "cannot remove the replica of another node's sessions");
        }
    }
}

fn remove(directory: &Path) -> Result<(), StoreError> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(StoreError::Open(directory.display().to_string(), error.to_string()))
        }
        _ => Ok(()),
    }
}

impl<E: Engine> Tables<E> {
    pub(super) fn new(engine: E) -> Self {
        let store = Embedded::with(engine, DISK, Live::default());
        Self { store, stream: Mutex::default(), gone: Mutex::default() }
    }

    pub(super) fn take(&self, at: u64, rows: &[u8], ends: bool, is_whole: bool) -> Result<Taken, StoreError> {
        let mut stream = self.stream.lock();
        if at > stream.at {
            return Ok(Taken::Missing);
        }
        if at + rows.len() as u64 > stream.at {
            stream.at = at + rows.len() as u64;
            stream.rows.extend_from_slice(rows);
            if ends {
                let rows = std::mem::take(&mut stream.rows);
                rows::take(&self.store.engine, &rows)?;
                stream.written = stream.at;
            }
        }
        stream.is_whole |= is_whole;
        Ok(Taken::UpTo(stream.written))
    }

    pub(super) fn find(&self, client_id: &str) -> Result<Option<SessionHead>, StoreError> {
        let row = self.store.engine.get(Table::Sessions, &keys::client(client_id))?;
        let Some(sid) = row.and_then(|row| row.try_into().ok()).map(|row| Sid(u64::from_be_bytes(row))) else {
            return Ok(None);
        };
        let page = self.store.session_page(sid.0.checked_sub(1).map(Sid), 1, true)?;
        let is_it = |head: &SessionHead| head.sid == sid && head.record.is_some() && *head.client_id == *client_id;
        Ok(page.items.into_iter().find(is_it).filter(|_| !self.gone.lock().contains(&sid)))
    }
}
