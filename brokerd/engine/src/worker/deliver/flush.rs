//! The end of a turn, which sends everything in batches: one write per connection, one batch per worker and peer.

use std::collections::VecDeque;

use brokerd_base::metrics::Span;
use tokio::sync::oneshot;

use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;

/// Connections written per turn, and as many again of those left over from earlier turns. Without this limit, a message
/// to ten thousand clients would delay everything else by as many writes.
const AT_ONCE: usize = 128;

impl Shard {
    pub(crate) fn flush(&mut self) {
        self.turn.steps = 0; // later steps may need another flush
        self.indexing.made = 0;
        self.count_steps();
        self.end_batch();
        self.hold_promises();
        self.post_to_workers();
        self.turn.is_urgent = false;
        self.forward_to_peers();
        let mut dirty = std::mem::take(&mut self.turn.dirty);
        if dirty.len() > AT_ONCE {
            self.turn.late.extend(dirty.drain(AT_ONCE..));
        }
        if self.watching.traces.are_on() {
            self.flush_traced(&mut dirty);
        }
        for session in dirty.drain(..) {
            self.flush_dirty(session);
        }
        if self.turn.dirty.is_empty() {
            self.turn.dirty = dirty;
        }
        if !self.turn.late.is_empty() {
            self.flush_late(AT_ONCE);
        }
        if let Some(took) = self.turn.watch.stop() {
            self.counters.took(Span::Turn, took);
        }
    }

    /// Whether anything waits for [`Self::flush`]. Too slow for each turn, which is why [`Self::flush_soon`] exists.
    pub(crate) fn needs_flush(&self) -> bool {
        let (turn, journal) = (&self.turn, &self.journal);
        let has_changes = !(journal.ops.is_empty() && journal.unsaved.is_empty() && journal.joined.is_empty());
        (has_changes && self.shared.store.is_some())
            || !(journal.receipts.is_empty() && turn.receipts.iter().all(Vec::is_empty))
            || !(turn.peers_waiting.is_empty() && turn.to_workers.iter().all(Vec::is_empty))
            || !(turn.dirty.is_empty() && turn.late.is_empty() && turn.promised.is_empty())
    }

    /// Reports whether everything that this worker has changed so far is committed, with replicas on both nodes.
    pub(crate) fn when_committed(&mut self) -> oneshot::Receiver<bool> {
        let (tell, told) = oneshot::channel();
        if self.journal.pending().is_some() || self.journal.has_failed {
            self.note_empty_change();
        }
        self.flush();
        match self.journal.pending() {
            Some(batch) => self.journal.awaited.push_back((batch, tell)),
            None => drop(tell.send(true)),
        }
        told
    }

    /// Writes to connections left over from earlier turns, oldest first.
    fn flush_late(&mut self, most: usize) {
        let mut count = self.turn.late.len().min(most);
        if self.watching.traces.are_on() {
            self.flush_late_traced(std::mem::take(&mut count));
        }
        for _ in 0..count {
            if let Some(session) = self.turn.late.pop_front() {
                self.flush_dirty(session);
            }
        }
        if self.turn.late.is_empty() {
            self.turn.late = VecDeque::new();
        } else {
            self.flush_soon();
        }
    }

    pub(crate) fn flush_all(&mut self) {
        self.flush();
        self.flush_late(usize::MAX);
    }

    pub(crate) fn flush_dirty(&mut self, session: SessionHandle) {
        if let Some(conn) = self.sessions.get_mut(session).and_then(|entry| entry.conn.as_mut()) {
            conn.is_dirty = false;
            self.flush_one(session.slot);
        }
    }

    /// Writes a connection's buffer and refills it from the session's queue, for a few rounds while the kernel takes
    /// everything.
    pub(crate) fn flush_one(&mut self, slot: u32) {
        const ROUNDS: usize = 4;
        for _ in 0..ROUNDS {
            if !self.write(slot) {
                return;
            }
            let Some(entry) = self.sessions.at(slot) else {
                return;
            };
            if !entry.session.has_backlog() && entry.replays.is_empty() {
                return;
            }
            self.refill(slot);
            if self.watching.traces.are_on() {
                self.show_refilled(slot);
            }
            let is_filled =
                self.sessions.at(slot).is_some_and(|entry| entry.conn.as_ref().is_some_and(|conn| !conn.is_drained()));
            if !is_filled {
                return;
            }
        }
    }
}
