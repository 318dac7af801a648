//! The end of a turn: one write for each connection, and one batch for each worker and peer. Output that depends on a
//! commit is held back.

use std::collections::VecDeque;
use std::io::ErrorKind;

use brokerd_base::metrics::{Counter, Span};
use tokio::sync::oneshot;

use crate::worker::sessions::connection::Conn;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::Shard;

/// Connections written per turn, and as many again of those left over from earlier turns. Without this limit, a message
/// to ten thousand clients would delay everything else by as many writes.
const MAX_WRITES_PER_TURN: usize = 128;

impl Shard {
    pub(crate) fn flush(&mut self) {
        self.turn.flush_requests = 0; // later steps may need another flush
        self.indexing.changes = 0;
        self.count_steps();
        self.end_batch();
        self.bind_barriers();
        self.post_to_workers();
        (self.turn.is_urgent, self.turn.has_store_space) = (false, false);
        self.forward_to_peers();
        let mut dirty = std::mem::take(&mut self.turn.dirty);
        if dirty.len() > MAX_WRITES_PER_TURN {
            self.turn.write_backlog.extend(dirty.drain(MAX_WRITES_PER_TURN..));
        }
        if self.tracer.is_on() {
            self.flush_traced(&mut dirty);
        }
        for session in dirty.drain(..) {
            self.flush_dirty(session);
        }
        if self.turn.dirty.is_empty() {
            self.turn.dirty = dirty;
        }
        if !self.turn.write_backlog.is_empty() {
            self.flush_backlog(MAX_WRITES_PER_TURN);
        }
        if let Some(took) = self.turn.stopwatch.stop() {
            self.counters.took(Span::Turn, took);
        }
    }

    /// Whether anything waits for [`Self::flush`]. Too slow for each turn, which is why [`Self::flush_soon`] exists.
    pub(super) fn needs_flush(&self) -> bool {
        let (turn, journal) = (&self.turn, &self.journal);
        let has_changes = !(journal.ops.is_empty() && journal.unsaved.is_empty() && journal.joined.is_empty());
        (has_changes && self.shared.store.is_some())
            || !(journal.receipts.is_empty() && turn.receipts.iter().all(Vec::is_empty))
            || !(turn.peers_waiting.is_empty() && turn.to_workers.iter().all(Vec::is_empty))
            || !(turn.dirty.is_empty() && turn.write_backlog.is_empty() && turn.new_barriers.is_empty())
    }

    /// Reports whether everything that this worker has changed so far is committed, with replicas on both nodes.
    pub(crate) fn when_committed(&mut self) -> oneshot::Receiver<bool> {
        let (tell, told) = oneshot::channel();
        if self.journal.pending_batch().is_some() || self.journal.has_failed {
            self.push_noop();
        }
        self.flush();
        match self.journal.pending_batch() {
            Some(batch) => self.journal.commit_waiters.push_back((batch, tell)),
            None => drop(tell.send(true)),
        }
        told
    }

    /// Writes to connections left over from earlier turns, oldest first.
    fn flush_backlog(&mut self, most: usize) {
        let mut count = self.turn.write_backlog.len().min(most);
        if self.tracer.is_on() {
            self.flush_backlog_traced(std::mem::take(&mut count));
        }
        for _ in 0..count {
            if let Some(session) = self.turn.write_backlog.pop_front() {
                self.flush_dirty(session);
            }
        }
        if self.turn.write_backlog.is_empty() {
            self.turn.write_backlog = VecDeque::new();
        } else {
            self.flush_soon();
        }
    }

    pub(super) fn flush_all(&mut self) {
        self.flush();
        self.flush_backlog(usize::MAX);
    }

    fn flush_dirty(&mut self, session: SessionHandle) {
        if let Some(conn) = self.sessions.get_mut(session).and_then(|entry| entry.conn.as_mut()) {
            conn.is_dirty = false;
            self.flush_conn(session.slot);
        }
    }

    /// Writes a connection's buffer and refills it from the session's queue, for a few rounds while the kernel takes
    /// everything.
    pub(super) fn flush_conn(&mut self, slot: Slot) {
        const ROUNDS: usize = 4;
        for _ in 0..ROUNDS {
            if !self.write_conn(slot) {
                return;
            }
            let Some(entry) = self.sessions.at(slot) else {
                return;
            };
            if !entry.session.has_backlog() && entry.replays.is_empty() {
                return;
            }
            self.refill_output(slot);
            if self.tracer.is_on() {
                self.tracer.trace_refilled_output(&self.sessions, slot);
            }
            if self.sessions.conn(slot).is_none_or(Conn::is_drained) {
                return;
            }
        }
    }

    /// Makes the output behind this turn's barriers wait until the store has answered.
    fn bind_barriers(&mut self) {
        let was_dirty = std::mem::take(&mut self.journal.has_submitted);
        let pending = self.journal.pending_batch();
        let mut is_held = false;
        let mut promised = std::mem::take(&mut self.turn.new_barriers);
        for session in promised.drain(..) {
            let Some(entry) = self.sessions.get_mut(session) else { continue };
            let depends = was_dirty || entry.sid().is_some();
            let Some(conn) = &mut entry.conn else { continue };
            if let (Some(from), Some(batch)) = (conn.take_new_barrier(), pending.filter(|_| depends)) {
                conn.bind_barrier(batch, from);
                self.journal.hold_output(batch, session);
                is_held = true;
            }
        }
        self.turn.new_barriers = promised;
        // An urgent batch of this turn has ended the commit delay of the earlier ones already.
        if is_held && self.turn.is_urgent && !was_dirty {
            self.shared.store.iter().for_each(|store| store.hurry());
        }
    }

    /// Writes a connection's buffer. Returns whether all of it was written. A failed write does not close the
    /// connection, because input that arrived earlier must still be read.
    pub(super) fn write_conn(&mut self, slot: Slot) -> bool {
        let write_buffer = self.shared.settings.session.write_buffer;
        let Some(entry) = self.sessions.at_mut(slot) else { return false };
        let session = entry.handle(slot);
        let Some(conn) = &mut entry.conn else { return false };
        if conn.large.is_some() && !std::mem::replace(&mut conn.has_small_sndbuf, true) {
            conn.transport.hold_little();
        }
        let mut taken = 0;
        while !conn.is_broken {
            // TLS and WebSocket may have taken bytes without sending them, so flush those too.
            let outcome = match conn.next_chunk(taken) {
                [] => match conn.transport.flush() {
                    Ok(()) => break,
                    Err(error) => Err(error),
                },
                bytes => conn.transport.try_write(bytes),
            };
            match outcome {
                Ok(written) => {
                    taken += conn.record_written(taken, written);
                    conn.has_written |= written > 0;
                    self.counters.add(Counter::BytesSent, written as u64);
                    if !self.backpressure.is_idle() {
                        self.backpressure.record_written(slot, written);
                    }
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    conn.block(&self.registry, slot);
                    conn.drain(taken); // so that its length shows what still waits
                    return false;
                }
                Err(_) => {
                    conn.is_broken = true;
                    self.intake.schedule_read(conn, session);
                    break;
                }
            }
        }
        if taken > 0 && conn.wire.len() > 2 * write_buffer {
            self.intake.schedule_read(conn, session); // the client may have been paused because of this output
        }
        if conn.barriers.is_some() && !conn.is_broken && conn.sendable() < conn.wire.len() {
            conn.drain(taken);
            return false; // the rest waits for the store
        }
        let is_broken = conn.is_broken;
        if is_broken {
            conn.abandon_output(taken, &mut entry.session);
        }
        self.buffer_pool.put(conn.take_buffer());
        !is_broken
    }

    /// Traces and writes the output of traced connections, and removes them from `dirty`.
    #[cold]
    fn flush_traced(&mut self, dirty: &mut Vec<SessionHandle>) {
        if !self.tracer.is_any_traced(&self.sessions, dirty.iter().map(|session| session.slot)) {
            return;
        }
        dirty.retain(|session| {
            let is_traced =
                self.sessions.get(*session).is_some() && self.tracer.trace_output(&self.sessions, session.slot);
            if is_traced {
                self.flush_dirty(*session);
                self.tracer.after_write(&self.sessions, session.slot);
            }
            !is_traced
        });
    }

    /// Like [`Self::flush_traced`], for connections left over from earlier turns. Also writes to the untraced ones.
    #[cold]
    fn flush_backlog_traced(&mut self, count: usize) {
        let mut next: Vec<_> = self.turn.write_backlog.drain(..count).collect();
        self.flush_traced(&mut next);
        next.into_iter().for_each(|session| self.flush_dirty(session));
    }
}
