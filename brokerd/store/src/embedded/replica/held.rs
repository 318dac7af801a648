//! The replica that this node holds of another node's store.

use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use mqtt::MessageId;
use mqtt::message::SharedMessage;
use mqtt::session::Granted;
use parking_lot::Mutex;

use super::moved::MovedMessages;
use super::outgoing::RowChunk;
use super::rows;
use crate::backend::{Delayed, Page, SessionHead, Stored};
use crate::embedded::drive::DiskEngine;
use crate::embedded::engine::Engine;
use crate::embedded::index::MemIndex;
use crate::embedded::keys::{self, COMMITS, COMPLETE, HAS_SEGMENTS, MOVED_COMMITS, MOVED_MESSAGES, Table};
use crate::embedded::unfinished::Listing;
use crate::embedded::{DISK_CAPS, DiskSettings, Embedded};
use crate::error::StoreError;
use crate::format;
use crate::note::Note;
use crate::op::{Body, Entry};
use crate::record::Sid;

const FETCH_LIMIT: usize = 1000;
/// Room for the row [`COMPLETE`], so that appending it does not copy the chunk.
const COMPLETE_ROW_BYTES: usize = 32;

/// The replica's response to a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkAck {
    /// Everything up to this position is in the replica.
    UpTo(u64),
    /// An earlier chunk is missing, or the replica is sealed. The sender must start a new replica.
    Missing,
}

/// A replica of the sessions, queues, delayed messages and notes of one other node. All calls but [`Self::commits`] and
/// [`Self::moved`] may block, and fail if the disk fails.
#[allow(clippy::missing_errors_doc)]
pub trait ReplicaStore: std::fmt::Debug + Send + Sync {
    /// Applies the next chunk of the stream. The sender's wall clock is `ahead` milliseconds ahead of this node's.
    fn take(&self, piece: &RowChunk, ahead: i64) -> Result<ChunkAck, StoreError>;
    /// The number of the last commit. `None` until the replica is complete.
    fn commits(&self) -> Option<u64>;
    /// A number that changes whenever the sessions or their queues change. `None` if the replica cannot tell.
    fn position(&self) -> Option<u64> {
        None
    }
    /// Refuses all further chunks. Returns the last clock offset (`ahead`).
    fn seal(&self) -> Result<i64, StoreError>;
    /// Sessions after `after`, with the beginnings of their queues.
    fn sessions(&self, after: Option<Sid>, limit: usize) -> Result<Page<SessionHead, Sid>, StoreError>;
    /// Moves the [`SessionHead::tail`] into the list of the session's queue.
    fn list_tail(&self, head: &mut SessionHead) -> Result<(), StoreError>;
    /// Records durably that sessions refer to messages in this replica.
    fn keep_segments(&self) -> Result<(), StoreError>;
    /// Whether [`Self::keep_segments`] was called, also by an earlier process.
    fn has_segments(&self) -> Result<bool, StoreError>;
    /// The subscriptions of `limit` sessions after `after`. The cost does not depend on the queue lengths.
    fn subscriptions(&self, after: Option<Sid>, limit: usize) -> Result<Page<Granted, Sid>, StoreError> {
        let Page { items, next } = self.sessions(after, limit)?;
        let records = items.into_iter().filter_map(|head| head.record);
        Ok(Page { items: records.flat_map(|record| record.subscriptions).collect(), next })
    }
    /// Queued messages after the sequence number `after`.
    fn fetch(&self, sid: Sid, after: u64, limit: usize, max_bytes: usize) -> Result<Vec<Stored>, StoreError>;
    fn delayed(&self, after: Option<MessageId>, limit: usize) -> Result<Page<Delayed, MessageId>, StoreError>;
    fn notes(&self) -> Result<Vec<Note>, StoreError>;
    /// About `max_bytes` of the shared messages to which [`Self::entries`] refers. Empty at the end.
    fn bodies(
        &self,
        _after: Option<MessageId>,
        _max_bytes: usize,
    ) -> Result<Vec<(MessageId, SharedMessage)>, StoreError> {
        Ok(Vec::new())
    }
    /// About `max_bytes` of the queue entries after `after`, up to the session `last`. Empty at the end.
    fn entries(&self, after: (Sid, u64), last: Sid, max_bytes: usize) -> Result<Vec<(Sid, u64, Entry)>, StoreError> {
        let mut next = Some(after);
        while let Some((sid, seq)) = next.filter(|(sid, _)| *sid <= last) {
            let page = self.fetch(sid, seq, FETCH_LIMIT, max_bytes)?;
            if !page.is_empty() {
                let inline = |one: Stored| (sid, one.seq, Entry { body: Body::Inline(one.message), ..one.entry });
                return Ok(page.into_iter().map(inline).collect());
            }
            next = self.sessions(Some(sid), 1)?.items.first().map(|head| (head.sid, 0));
        }
        Ok(Vec::new())
    }
    /// Whether the disk lacks the space for a second copy of the replica.
    fn is_short_of_space(&self) -> bool {
        false
    }
    /// Lets a sealed replica delete the messages that the importer has stored durably. All other data stays.
    fn release(&self, _moved: MovedMessages) -> Result<(), StoreError> {
        Ok(())
    }
    /// The messages that the replica has released. Reads of sessions and queues omit them.
    fn moved(&self) -> Option<MovedMessages> {
        None
    }
    /// Resets the commit count to 0, because the importer has lost the released messages.
    fn set_stale(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// The storage for a node's replicas. All calls may block.
#[allow(clippy::missing_errors_doc)]
pub trait Replicas: Send + Sync {
    fn names(&self) -> Vec<String>;
    /// Opens a replica, or creates an empty one.
    fn open(&self, name: &str) -> Result<Box<dyn ReplicaStore>, StoreError>;
    /// Deletes a replica that is not open.
    fn remove(&self, name: &str) -> Result<(), StoreError>;
    fn rename(&self, _name: &str, _to: &str) -> Result<(), StoreError> {
        Err(StoreError::Down("only the replicas of `DiskReplicas` can be renamed".into()))
    }
}

/// Replicas in the subdirectories of `settings.directory`.
#[derive(Debug)]
pub struct DiskReplicas {
    pub settings: DiskSettings,
    /// Whether each chunk is synced.
    pub is_durable: bool,
}

impl Replicas for DiskReplicas {
    fn names(&self) -> Vec<String> {
        let entries = std::fs::read_dir(&self.settings.directory).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    fn open(&self, name: &str) -> Result<Box<dyn ReplicaStore>, StoreError> {
        let directory = self.settings.directory.join(name);
        let engine = DiskEngine::open_replica(&DiskSettings { directory: directory.clone(), ..self.settings.clone() })?;
        Ok(Box::new(Replica::open(engine, directory, self.is_durable)?))
    }

    fn rename(&self, name: &str, to: &str) -> Result<(), StoreError> {
        super::set_aside::rename(&self.settings.directory, name, to)
    }

    fn remove(&self, name: &str) -> Result<(), StoreError> {
        let directory = self.settings.directory.join(name);
        match std::fs::remove_dir_all(&directory) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(StoreError::Open(directory.display().to_string(), error.to_string()))
            }
            _ => Ok(()),
        }
    }
}

/// The commit count of an incomplete replica.
const INCOMPLETE: u64 = u64::MAX;

#[derive(Debug)]
pub(in crate::embedded) struct Replica<E> {
    pub(super) store: Embedded<E>,
    directory: PathBuf,
    is_durable: bool,
    stream: Mutex<ReceiveState>,
    commits: AtomicU64,
    moved: Mutex<Option<MovedMessages>>,
}

#[derive(Debug, Default)]
struct ReceiveState {
    received: u64,
    /// The position up to which rows are written. The sender's acknowledgements rely on it.
    written: u64,
    /// The rows of a commit whose last chunk has not arrived.
    rows: Vec<u8>,
    is_sealed: bool,
}

impl<E: Engine> Replica<E> {
    /// A replica that was complete before is sealed, because the position in its stream is unknown.
    pub(in crate::embedded) fn open(engine: E, place: PathBuf, is_durable: bool) -> Result<Self, StoreError> {
        let moved = engine.get(Table::Sessions, &[MOVED_MESSAGES])?.map(|row| MovedMessages::decode(&row)).transpose();
        let moved = moved.map_err(|error| StoreError::Damaged(place.display().to_string(), error.to_string()))?;
        let store = Embedded::new(engine, DISK_CAPS, MemIndex::default());
        let tables = Self {
            store,
            directory: place,
            is_durable,
            stream: Mutex::default(),
            commits: AtomicU64::new(INCOMPLETE),
            moved: moved.into(),
        };
        if rows::read_number(&tables.store.engine, COMPLETE)?.is_some() {
            tables.stream.lock().is_sealed = true;
            tables.read_commits()?;
        }
        Ok(tables)
    }

    /// Rows up to this entry are invalid: they may be gone, or deleted rows may have reappeared.
    fn last_moved_entry(&self) -> (Sid, u64) {
        self.moved().unwrap_or_default().entry
    }

    fn read_commits(&self) -> Result<(), StoreError> {
        let tag = if self.moved().is_some() { MOVED_COMMITS } else { COMMITS };
        self.commits.store(rows::read_number(&self.store.engine, tag)?.unwrap_or(0), Relaxed);
        Ok(())
    }
}

impl<E: Engine> ReplicaStore for Replica<E> {
    fn take(&self, piece: &RowChunk, ahead: i64) -> Result<ChunkAck, StoreError> {
        let mut stream = self.stream.lock();
        let engine = &self.store.engine;
        let bytes = (stream.rows.len() + piece.rows.len()) as u64;
        if !engine.has_space() || engine.space().is_some_and(|space| bytes > space.commit_budget()) {
            let why = "the disk has no free space beyond `persistence.disk.reserve`";
            return Err(StoreError::ReadOnly(self.directory.display().to_string(), why.to_owned()));
        }
        if stream.is_sealed || piece.at > stream.received {
            return Ok(ChunkAck::Missing);
        }
        if piece.at == stream.received {
            stream.received += piece.rows.len() as u64;
            stream.rows.reserve(piece.rows.len() + COMPLETE_ROW_BYTES);
            stream.rows.extend_from_slice(&piece.rows);
            if piece.ends {
                let mut rows = std::mem::take(&mut stream.rows);
                let is_complete = piece.is_whole || self.commits().is_some();
                if is_complete {
                    rows::write(&mut rows, Table::Sessions, &[COMPLETE], Some(&ahead.to_be_bytes()));
                }
                // After a failed write, later chunks would follow a gap, so the replica is sealed.
                rows::ingest_or_apply(&self.store.engine, &rows.into(), self.is_durable && is_complete)
                    .inspect_err(|_| stream.is_sealed = true)?;
                stream.written = stream.received;
                if is_complete {
                    self.read_commits()?;
                }
            }
        }
        Ok(ChunkAck::UpTo(stream.written))
    }

    fn commits(&self) -> Option<u64> {
        Some(self.commits.load(Relaxed)).filter(|commits| *commits != INCOMPLETE)
    }

    fn position(&self) -> Option<u64> {
        let written = self.stream.lock().written;
        self.moved().is_none().then_some(written)
    }

    fn seal(&self) -> Result<i64, StoreError> {
        self.stream.lock().is_sealed = true;
        Ok(rows::read_number(&self.store.engine, COMPLETE)?.unwrap_or(0).cast_signed())
    }

    fn sessions(&self, after: Option<Sid>, limit: usize) -> Result<Page<SessionHead, Sid>, StoreError> {
        let listing = if self.moved().is_some() { Listing::WHOLE } else { Listing::for_import(limit) };
        let mut page = self.store.session_page(after, limit, Some(listing))?;
        let moved = self.last_moved_entry();
        for SessionHead { sid, queue, .. } in page.items.iter_mut().take_while(|head| head.sid <= moved.0) {
            queue.retain(|waiting| (*sid, waiting.seq) > moved);
        }
        Ok(page)
    }

    fn list_tail(&self, head: &mut SessionHead) -> Result<(), StoreError> {
        let Some(tail) = head.tail.take() else { return Ok(()) };
        let mut after = tail.start().saturating_sub(1);
        while after < *tail.end() {
            let page = self.store.list_page(head.sid, after, usize::MAX)?;
            after = page.last().map_or(u64::MAX, |last| last.seq);
            head.queue.extend(page);
        }
        Ok(())
    }

    fn keep_segments(&self) -> Result<(), StoreError> {
        let (engine, _writing) = (&self.store.engine, self.stream.lock());
        let mut batch = engine.batch();
        engine.put(&mut batch, Table::Sessions, &[HAS_SEGMENTS], &[]);
        engine.commit(batch, true)
    }

    fn has_segments(&self) -> Result<bool, StoreError> {
        Ok(self.store.engine.get(Table::Sessions, &[HAS_SEGMENTS])?.is_some())
    }

    fn subscriptions(&self, after: Option<Sid>, limit: usize) -> Result<Page<Granted, Sid>, StoreError> {
        self.store.subscription_page(after, limit)
    }

    fn fetch(&self, sid: Sid, after: u64, limit: usize, max_bytes: usize) -> Result<Vec<Stored>, StoreError> {
        let (first, after) = self.last_moved_entry().max((sid, after));
        if first == sid { self.store.fetch_page(sid, after, limit, max_bytes) } else { Ok(Vec::new()) }
    }

    fn delayed(&self, after: Option<MessageId>, limit: usize) -> Result<Page<Delayed, MessageId>, StoreError> {
        self.store.delayed_page(after, limit)
    }

    fn notes(&self) -> Result<Vec<Note>, StoreError> {
        self.store.all_notes()
    }

    fn bodies(
        &self,
        after: Option<MessageId>,
        max_bytes: usize,
    ) -> Result<Vec<(MessageId, SharedMessage)>, StoreError> {
        self.store.body_page(after, max_bytes)
    }

    fn entries(&self, after: (Sid, u64), last: Sid, max_bytes: usize) -> Result<Vec<(Sid, u64, Entry)>, StoreError> {
        self.store.entry_page(after.max(self.last_moved_entry()), last, max_bytes)
    }

    fn is_short_of_space(&self) -> bool {
        self.store.engine.is_short_of_space()
    }

    fn release(&self, moved: MovedMessages) -> Result<(), StoreError> {
        let (engine, _writing) = (&self.store.engine, self.stream.lock());
        *self.moved.lock() = Some(moved); // a failed commit may have reached the disk
        let mut batch = engine.batch();
        engine.put(&mut batch, Table::Sessions, &[MOVED_MESSAGES], &moved.encode());
        engine.put(&mut batch, Table::Sessions, &[MOVED_COMMITS], &self.commits().unwrap_or(0).to_be_bytes());
        engine.remove(&mut batch, Table::Sessions, &[COMMITS]);
        engine.commit(batch, true)?;
        if let Some(last) = moved.body {
            engine.discard(Table::Bodies, &format::encode_id(last))?;
        }
        engine.discard(Table::Queue, &keys::row_key(moved.entry.0, moved.entry.1))
    }

    fn moved(&self) -> Option<MovedMessages> {
        *self.moved.lock()
    }

    fn set_stale(&self) -> Result<(), StoreError> {
        let mut batch = self.store.engine.batch();
        self.store.engine.remove(&mut batch, Table::Sessions, &[MOVED_COMMITS]);
        self.store.engine.commit(batch, true)?;
        self.read_commits()
    }
}
