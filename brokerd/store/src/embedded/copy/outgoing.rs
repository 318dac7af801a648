//! The send buffer for the replica node, and the replies that wait for that node. This module does no I/O.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

const PIECE: usize = 1 << 20;
/// The committer pauses while more bytes than this are buffered.
const LIMIT: usize = 8 << 20;
/// Rows for a new replica are read while fewer bytes than this are buffered.
const AHEAD: usize = 1 << 20;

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
pub struct Piece {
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
    copy: u64,
    pub(super) table: usize,
    pub(super) after: Option<Vec<u8>>,
}

/// The table and the key after which reading continues. `None` is the end.
pub type Next = Option<(usize, Option<Vec<u8>>)>;

enum Phase {
    Off,
    Reading(Cursor),
    Whole,
}

struct State {
    phase: Phase,
    /// Counts the initial syncs that were started.
    copy: u64,
    /// The buffered rows of complete commits.
    rows: Vec<u8>,
    /// The unsent rest of the rows that are being split into chunks, and whether they complete the initial sync.
    cut: (Bytes, bool),
    has_said_whole: bool,
    /// Whether the replica node has acknowledged the whole initial sync.
    is_held: bool,
    /// Positions in the stream.
    written: u64,
    taken: u64,
    acked: u64,
    /// Pending replies, each with the position that the replica must acknowledge first.
    waiting: VecDeque<(u64, Reply)>,
}

/// The sender's side of replication.
pub struct Outgoing {
    state: Mutex<State>,
    /// Locked before `state`. Keeps replies in the order of their commits.
    replying: Mutex<()>,
    is_on: AtomicBool,
    /// See [`Outgoing::suspend`].
    is_suspended: AtomicBool,
    /// See [`Outgoing::count_commits`].
    is_counting: AtomicBool,
    is_named: AtomicBool,
    commits: AtomicU64,
    why_missing: Mutex<String>,
    changed: Notify,
    has_room: Notify,
    /// Wakes the committer, which reads the rows for the initial sync.
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl std::fmt::Debug for Outgoing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outgoing").field("progress", &self.progress()).finish_non_exhaustive()
    }
}

impl Default for Outgoing {
    fn default() -> Self {
        Self {
            state: Mutex::new(State::new(Phase::Off, 0)),
            replying: Mutex::default(),
            is_on: AtomicBool::new(false),
            is_suspended: AtomicBool::new(false),
            is_counting: AtomicBool::new(false),
            is_named: AtomicBool::new(false),
            commits: AtomicU64::new(0),
            why_missing: Mutex::default(),
            changed: Notify::new(),
            has_room: Notify::new(),
            wake: OnceLock::new(),
        }
    }
}

impl Outgoing {
    /// Starts the initial sync of a new replica. Releases the replies that wait for the previous replica.
    pub fn start(&self) {
        self.reset(true);
        self.wake();
    }

    /// Stops replication, and releases all waiting replies.
    pub fn stop(&self) {
        self.reset(false);
    }

    /// Suspends waiting for the replica while the node has no quorum. Changes that need the replica then get an error,
    /// but are still applied and sent.
    pub fn suspend(&self, is_suspended: bool) {
        let _replying = self.replying.lock();
        self.is_suspended.store(is_suspended, Relaxed);
        let waiting = if is_suspended { std::mem::take(&mut self.state.lock().waiting) } else { VecDeque::new() };
        waiting.into_iter().for_each(|(_, reply)| reply(false));
    }

    /// Starts to count durable commits. A store without replicas skips this, and saves a row per commit.
    pub fn count_commits(&self) {
        self.is_counting.store(true, Relaxed);
    }

    /// Records whether the cluster view lists the replica. A failover uses only a listed replica.
    pub fn set_named(&self, is_named: bool) {
        self.is_named.store(is_named, Relaxed);
    }

    #[must_use]
    pub fn is_named(&self) -> bool {
        self.is_named.load(Relaxed)
    }

    /// The number of the last durable commit.
    #[must_use]
    pub fn commits(&self) -> u64 {
        self.commits.load(Relaxed)
    }

    pub(super) fn is_counting(&self) -> bool {
        self.is_counting.load(Relaxed)
    }

    pub(super) fn set_commits(&self, commits: u64) {
        self.commits.store(commits, Relaxed);
    }

    fn reset(&self, is_on: bool) {
        let _replying = self.replying.lock();
        let waiting = {
            let mut state = self.state.lock();
            let copy = state.copy + 1;
            let phase = if is_on { Phase::Reading(Cursor { copy, ..Cursor::default() }) } else { Phase::Off };
            self.is_on.store(is_on, Relaxed);
            std::mem::replace(&mut *state, State::new(phase, copy)).waiting
        };
        self.has_room.notify_one();
        waiting.into_iter().for_each(|(_, reply)| reply(true));
    }

    #[must_use]
    pub fn progress(&self) -> Progress {
        let state = self.state.lock();
        match state.phase {
            Phase::Off => Progress::None,
            Phase::Whole if state.is_held => Progress::Whole,
            Phase::Reading(_) | Phase::Whole => Progress::Begun,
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
    pub async fn next(&self) -> Piece {
        loop {
            let (piece, has_room) = {
                let mut state = self.state.lock();
                (state.next(), state.has_room())
            };
            if has_room {
                self.wake();
            }
            match piece {
                Some(piece) => {
                    self.has_room.notify_one();
                    return piece;
                }
                None => self.changed.notified().await,
            }
        }
    }

    /// Records that the replica has everything up to this position. Returns the number of released replies.
    pub fn acked(&self, up_to: u64) -> usize {
        let _replying = self.replying.lock();
        let mut ready = Vec::new();
        {
            let mut state = self.state.lock();
            state.acked = state.acked.max(up_to.min(state.taken));
            let acked = state.acked;
            state.is_held |= state.has_said_whole && acked == state.taken;
            while let Some((_, reply)) = state.waiting.pop_front_if(|(at, _)| *at <= acked) {
                ready.push(reply);
            }
        }
        let count = ready.len();
        ready.into_iter().for_each(|reply| reply(true));
        count
    }

    /// Replies once the replica has everything committed so far, or at once if there is no complete replica.
    pub(crate) fn when_copied(&self, reply: Reply, is_local: impl FnOnce() -> bool) {
        let _replying = self.replying.lock();
        if self.is_suspended.load(Relaxed) {
            return reply(is_local());
        }
        {
            let mut state = self.state.lock();
            if matches!(state.phase, Phase::Whole) && state.acked < state.written {
                let at = state.written;
                return state.waiting.push_back((at, reply));
            }
        }
        reply(true);
    }

    /// Waits while the buffer is over its limit. The committer calls this, so a slow replica slows publishers like a
    /// slow disk. The replica node writes on a separate thread, so two nodes never wait for each other.
    pub(crate) async fn room(&self) {
        while self.state.lock().bytes() > LIMIT {
            self.has_room.notified().await;
        }
    }

    pub(crate) fn wake_by(&self, wake: impl Fn() + Send + Sync + 'static) {
        let _ = self.wake.set(Box::new(wake)); // a backend has one committer
    }

    fn wake(&self) {
        if let Some(wake) = self.wake.get() {
            wake();
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Adds the rows of a commit.
    pub(super) fn write(&self, rows: &[u8]) {
        self.state.lock().write(rows);
        self.changed.notify_one();
    }

    /// The next read position, if an initial sync is running and the buffer has capacity.
    pub(super) fn cursor(&self) -> Option<Cursor> {
        let state = self.state.lock();
        match &state.phase {
            Phase::Reading(cursor) if state.has_room() => Some(cursor.clone()),
            _ => None,
        }
    }

    /// Adds the rows read at `cursor`, and advances it to `next`. `None` ends the initial sync.
    pub(super) fn read(&self, cursor: &Cursor, rows: &[u8], next: Next) {
        let mut state = self.state.lock();
        if state.copy != cursor.copy {
            return; // another sync was started meanwhile
        }
        state.write(rows);
        state.phase = match next {
            Some((table, after)) => Phase::Reading(Cursor { copy: cursor.copy, table, after }),
            None => Phase::Whole,
        };
        drop(state);
        self.changed.notify_one();
    }
}

impl State {
    fn new(phase: Phase, copy: u64) -> Self {
        let (rows, cut, waiting) = (Vec::new(), (Bytes::new(), false), VecDeque::new());
        Self { phase, copy, rows, cut, has_said_whole: false, is_held: false, written: 0, taken: 0, acked: 0, waiting }
    }

    fn bytes(&self) -> usize {
        self.rows.len() + self.cut.0.len()
    }

    fn has_room(&self) -> bool {
        matches!(self.phase, Phase::Reading(_)) && self.bytes() < AHEAD
    }

    fn write(&mut self, rows: &[u8]) {
        if !matches!(self.phase, Phase::Off) {
            self.rows.extend_from_slice(rows);
            self.written += rows.len() as u64;
        }
    }

    fn next(&mut self) -> Option<Piece> {
        if self.cut.0.is_empty() {
            let is_whole = matches!(self.phase, Phase::Whole);
            if self.rows.is_empty() && (self.has_said_whole || !is_whole) {
                return None;
            }
            self.cut = (std::mem::take(&mut self.rows).into(), is_whole);
        }
        let at = self.taken;
        let rows = self.cut.0.split_to(self.cut.0.len().min(PIECE));
        self.taken += rows.len() as u64;
        let ends = self.cut.0.is_empty();
        let is_whole = ends && self.cut.1;
        self.has_said_whole |= is_whole;
        Some(Piece { at, rows, ends, is_whole })
    }
}
