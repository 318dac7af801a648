//! The send buffer for the replica node, and the replies that wait for that node. This module does no I/O.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::legacy::Form;

const MAX_CHUNK_SIZE: usize = 1 << 20;
/// The committer pauses while more bytes than this are buffered.
const MAX_BUFFERED: usize = 8 << 20;
/// Rows for a new replica are read while fewer bytes than this are buffered.
const READ_AHEAD: usize = 1 << 20;

/// A callback whose argument says whether the change may be acknowledged.
type Reply = Box<dyn FnOnce(bool) + Send>;

/// The state of the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// There is no replica.
    None,
    /// The initial sync is running.
    Begun,
    /// The replica is complete. Every reply waits until the replica has the change.
    Whole,
}

/// A part of the stream of rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChunk {
    /// The offset in the stream.
    pub at: u64,
    pub rows: Bytes,
    /// Whether this chunk ends a group of rows that the replica writes in one commit.
    pub ends: bool,
    /// Whether this chunk completes the initial sync.
    pub is_whole: bool,
}

/// The position from which the initial sync reads more rows.
#[derive(Clone, Debug, Default)]
pub(super) struct Cursor {
    generation: u64,
    pub(super) table: usize,
    pub(super) after: Option<Vec<u8>>,
}

/// The table and the key after which reading continues. `None` is the end.
pub type Next = Option<(usize, Option<Vec<u8>>)>;

#[derive(Default)]
enum Phase {
    #[default]
    Off,
    Reading(Cursor),
    Synced,
}

#[derive(Default)]
struct State {
    phase: Phase,
    /// What the replica node can read.
    form: Form,
    /// Counts the initial syncs that were started.
    generation: u64,
    /// Groups of rows that precede `rows`. The replica writes each in a commit of its own.
    groups: VecDeque<Bytes>,
    /// The buffered rows of complete commits.
    rows: Vec<u8>,
    /// The unsent rest of the rows that are being split into chunks, and whether they complete the initial sync.
    sending: (Bytes, bool),
    is_sync_sent: bool,
    /// Whether the replica node has acknowledged the whole initial sync.
    is_sync_acked: bool,
    /// Positions in the stream.
    written: u64,
    sent: u64,
    acked: u64,
    /// Pending replies, each with the position that the replica must acknowledge first.
    waiting: VecDeque<(u64, Reply)>,
}

/// The sender's side of replication.
#[derive(Default)]
pub struct Outgoing {
    state: Mutex<State>,
    /// Locked before `state`. Keeps replies in the order of their commits.
    reply_lock: Mutex<()>,
    is_on: AtomicBool,
    /// See [`Outgoing::suspend`].
    is_suspended: AtomicBool,
    is_closed: AtomicBool,
    /// See [`Outgoing::count_commits`].
    is_counting: AtomicBool,
    is_in_view: AtomicBool,
    commits: AtomicU64,
    why_missing: Mutex<String>,
    changed: Notify,
    drained: Notify,
    /// Wakes the committer, which reads the rows for the initial sync.
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl std::fmt::Debug for Outgoing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outgoing").field("progress", &self.progress()).finish_non_exhaustive()
    }
}

impl Outgoing {
    /// Starts the initial sync of a new replica. Releases the replies that wait for the previous replica.
    pub fn start(&self, form: Form) {
        self.reset(Some(form));
        self.wake();
    }

    /// Stops replication, and releases all waiting replies.
    pub fn stop(&self) {
        self.reset(None);
    }

    /// Suspends waiting for the replica while the node has no quorum. Changes that need the replica then get an error,
    /// but are still applied and sent.
    pub fn suspend(&self, is_suspended: bool) {
        let _replying = self.reply_lock.lock();
        self.is_suspended.store(is_suspended, Relaxed);
        let waiting = if is_suspended { std::mem::take(&mut self.state.lock().waiting) } else { VecDeque::new() };
        waiting.into_iter().for_each(|(_, reply)| reply(false));
    }

    /// Suspends the stream because its sender has ended. A full buffer then no longer holds up the last commits.
    pub fn close(&self) {
        self.suspend(true);
        self.is_closed.store(true, Relaxed);
        self.drained.notify_one();
    }

    /// Starts to count durable commits. A store without replicas skips this, and saves a row per commit.
    pub fn count_commits(&self) {
        self.is_counting.store(true, Relaxed);
    }

    /// Records whether the cluster view lists the replica. A failover uses only a listed replica.
    pub fn set_named(&self, is_named: bool) {
        self.is_in_view.store(is_named, Relaxed);
    }

    #[must_use]
    pub fn is_named(&self) -> bool {
        self.is_in_view.load(Relaxed)
    }

    /// The number of the last durable commit.
    #[must_use]
    pub fn commits(&self) -> u64 {
        self.commits.load(Relaxed)
    }

    pub(super) fn is_counting_commits(&self) -> bool {
        self.is_counting.load(Relaxed)
    }

    pub(super) fn set_commits(&self, commits: u64) {
        self.commits.store(commits, Relaxed);
    }

    fn reset(&self, form: Option<Form>) {
        let (is_on, form) = (form.is_some(), form.unwrap_or_default());
        let _replying = self.reply_lock.lock();
        let waiting = {
            let mut state = self.state.lock();
            let generation = state.generation + 1;
            let phase = if is_on { Phase::Reading(Cursor { generation, ..Cursor::default() }) } else { Phase::Off };
            self.is_on.store(is_on, Relaxed);
            std::mem::replace(&mut *state, State { phase, form, generation, ..State::default() }).waiting
        };
        self.drained.notify_one();
        waiting.into_iter().for_each(|(_, reply)| reply(true));
    }

    #[must_use]
    pub fn progress(&self) -> Progress {
        let state = self.state.lock();
        match state.phase {
            Phase::Off => Progress::None,
            Phase::Synced if state.is_sync_acked => Progress::Whole,
            Phase::Reading(_) | Phase::Synced => Progress::Begun,
        }
    }

    /// Whether the replica node has acknowledged any data. A node that accepts no replicas never does.
    #[must_use]
    pub fn is_accepted(&self) -> bool {
        self.state.lock().acked > 0
    }

    /// Records for operators why no complete replica exists. Empty if one exists, or if none is required.
    pub fn explain(&self, why: String) {
        *self.why_missing.lock() = why;
    }

    #[must_use]
    pub fn why_missing(&self) -> String {
        self.why_missing.lock().clone()
    }

    /// Waits for the next chunk. Only one caller may wait at a time.
    pub async fn next(&self) -> RowChunk {
        loop {
            let (piece, has_room) = {
                let mut state = self.state.lock();
                (state.next(), state.wants_sync_rows())
            };
            if has_room {
                self.wake();
            }
            match piece {
                Some(piece) => {
                    self.drained.notify_one();
                    return piece;
                }
                None => self.changed.notified().await,
            }
        }
    }

    /// Records that the replica has everything up to this position. Returns the number of released replies.
    pub fn acked(&self, up_to: u64) -> usize {
        let _replying = self.reply_lock.lock();
        let mut ready = Vec::new();
        {
            let mut state = self.state.lock();
            state.acked = state.acked.max(up_to.min(state.sent));
            let acked = state.acked;
            state.is_sync_acked |= state.is_sync_sent && acked == state.sent;
            while let Some((_, reply)) = state.waiting.pop_front_if(|(at, _)| *at <= acked) {
                ready.push(reply);
            }
        }
        let count = ready.len();
        ready.into_iter().for_each(|reply| reply(true));
        count
    }

    /// Replies once the replica has everything committed so far, or at once if there is no complete replica.
    pub(crate) fn when_replicated(&self, reply: Reply, is_local: impl FnOnce() -> bool) {
        let _replying = self.reply_lock.lock();
        if self.is_suspended.load(Relaxed) {
            return reply(is_local());
        }
        {
            let mut state = self.state.lock();
            if matches!(state.phase, Phase::Synced) && state.acked < state.written {
                let at = state.written;
                return state.waiting.push_back((at, reply));
            }
        }
        reply(true);
    }

    /// Waits while the buffer is over its limit. The committer calls this, so a slow replica slows publishers like a
    /// slow disk. The replica node writes on a separate thread, so two nodes never wait for each other.
    pub(crate) async fn wait_for_capacity(&self) {
        while self.state.lock().bytes() > MAX_BUFFERED && !self.is_closed.load(Relaxed) {
            self.drained.notified().await;
        }
    }

    pub(crate) fn set_waker(&self, wake: impl Fn() + Send + Sync + 'static) {
        let _ = self.wake.set(Box::new(wake)); // a backend has one committer
    }

    fn wake(&self) {
        if let Some(wake) = self.wake.get() {
            wake();
        }
    }

    pub(super) fn is_replicating(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Adds the rows of a commit.
    pub(super) fn write(&self, rows: Vec<u8>) {
        self.state.lock().write(rows);
        self.changed.notify_one();
    }

    /// Adds rows that must not share a commit with others, so that the replica node can ingest them.
    pub(super) fn write_alone(&self, rows: Bytes) {
        self.state.lock().write_alone(rows);
        self.changed.notify_one();
    }

    /// The next read position, if an initial sync is running and the buffer has capacity.
    pub(super) fn cursor(&self) -> Option<Cursor> {
        let state = self.state.lock();
        match &state.phase {
            Phase::Reading(cursor) if state.wants_sync_rows() => Some(cursor.clone()),
            _ => None,
        }
    }

    /// Adds the rows read at `cursor`, and advances it to `next`. `None` ends the initial sync.
    pub(super) fn add_sync_rows(&self, cursor: &Cursor, rows: Vec<u8>, next: Next) {
        let mut state = self.state.lock();
        if state.generation != cursor.generation {
            return; // another sync was started meanwhile
        }
        state.write(rows);
        state.phase = match next {
            Some((table, after)) => Phase::Reading(Cursor { generation: cursor.generation, table, after }),
            None => Phase::Synced,
        };
        drop(state);
        self.changed.notify_one();
    }
}

impl State {
    fn bytes(&self) -> usize {
        self.groups.iter().map(Bytes::len).sum::<usize>() + self.rows.len() + self.sending.0.len()
    }

    fn wants_sync_rows(&self) -> bool {
        matches!(self.phase, Phase::Reading(_)) && self.bytes() < READ_AHEAD
    }

    fn write(&mut self, rows: Vec<u8>) {
        if matches!(self.phase, Phase::Off) {
            return;
        }
        let mut rows = self.form.rows_to_send(rows);
        self.written += rows.len() as u64;
        if self.rows.is_empty() { self.rows = rows } else { self.rows.append(&mut rows) }
    }

    fn write_alone(&mut self, rows: Bytes) {
        if !matches!(self.phase, Phase::Off) {
            let rows = self.form.rows_to_send(rows);
            self.written += rows.len() as u64;
            let earlier = std::mem::take(&mut self.rows).into();
            self.groups.extend([earlier, rows].into_iter().filter(|group: &Bytes| !group.is_empty()));
        }
    }

    fn next(&mut self) -> Option<RowChunk> {
        if let Some(group) = self.groups.pop_front_if(|_| self.sending.0.is_empty()) {
            self.sending = (group, self.is_sync_sent);
        }
        if self.sending.0.is_empty() {
            let is_whole = matches!(self.phase, Phase::Synced);
            if self.rows.is_empty() && (self.is_sync_sent || !is_whole) {
                return None;
            }
            self.sending = (std::mem::take(&mut self.rows).into(), is_whole);
        }
        let at = self.sent;
        let rows = self.sending.0.split_to(self.sending.0.len().min(MAX_CHUNK_SIZE));
        self.sent += rows.len() as u64;
        let ends = self.sending.0.is_empty();
        let is_whole = ends && self.sending.1;
        self.is_sync_sent |= is_whole;
        Some(RowChunk { at, rows, ends, is_whole })
    }
}
