//! Writes to connections, and holds back output that must wait for the store.

use std::io::ErrorKind;

use brokerd_base::metrics::Metric;

use crate::worker::sessions::connection::Conn;
use crate::worker::shard::Shard;

impl Shard {
    /// Holds back this turn's promises until the store has answered.
    pub(crate) fn hold_promises(&mut self) {
        let was_dirty = std::mem::take(&mut self.journal.has_submitted);
        let pending = self.journal.pending();
        let mut is_held = false;
        let mut promised = std::mem::take(&mut self.turn.promised);
        for session in promised.drain(..) {
            let Some(entry) = self.sessions.get_mut(session) else { continue };
            let depends = was_dirty || entry.sid().is_some();
            let from = entry.conn.as_mut().and_then(Conn::take_promised);
            if let (Some(from), Some(batch)) = (from, pending.filter(|_| depends)) {
                if let Some(conn) = &mut entry.conn {
                    conn.hold(batch, from);
                }
                self.journal.hold(batch, session);
                is_held = true;
            }
        }
        self.turn.promised = promised;
        // An urgent batch of this turn has ended the commit delay of the earlier ones already.
        if is_held && self.turn.is_urgent && !was_dirty {
            self.shared.store.iter().for_each(|store| store.hurry());
        }
    }

    /// Writes a connection's buffer. Returns whether all of it left. A failed write does not close the connection,
    /// because input that arrived earlier must still be read.
    pub(crate) fn write(&mut self, slot: u32) -> bool {
        let write_buffer = self.shared.settings.session.write_buffer;
        let Some(entry) = self.sessions.at_mut(slot) else { return false };
        let session = entry.handle(slot);
        let Some(conn) = &mut entry.conn else { return false };
        if conn.large.is_some() && !std::mem::replace(&mut conn.is_followed, true) {
            conn.transport.hold_little();
        }
        let mut taken = 0;
        while !conn.is_broken {
            // TLS and WebSocket may have taken bytes without sending them, so flush those too.
            let outcome = match conn.next(taken) {
                [] => match conn.transport.flush() {
                    Ok(()) => break,
                    Err(error) => Err(error),
                },
                bytes => conn.transport.try_write(bytes),
            };
            match outcome {
                Ok(written) => {
                    taken += conn.sent(taken, written);
                    conn.has_begun |= written > 0;
                    self.counters.add(Metric::BytesSent, written as u64);
                    if !self.backlog.is_empty() {
                        self.backlog.took(slot, written);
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
                    self.intake.look_again(conn, session);
                    break;
                }
            }
        }
        if taken > 0 && conn.wire.len() > 2 * write_buffer {
            self.intake.look_again(conn, session); // the client may have been paused because of this output
        }
        if conn.held.is_some() && !conn.is_broken && conn.free() < conn.wire.len() {
            conn.drain(taken);
            return false; // the rest waits for the store
        }
        (conn.held, conn.large) = (None, None);
        let is_broken = conn.is_broken;
        let buffer = std::mem::take(&mut conn.wire);
        self.buffer_pool.keep(buffer);
        !is_broken
    }

    /// Resumes reading a client once the broker no longer owes it too many answers.
    pub(crate) fn resume_reading(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let session = entry.handle(slot);
        let Some(conn) = entry.conn.as_mut().filter(|conn| conn.is_owed) else {
            return;
        };
        if !entry.session.owes_too_many() {
            conn.is_owed = false;
            self.intake.look_again(conn, session);
            entry.session.heard(self.turn.now);
        }
    }

    /// Resumes reading publishers that were paused because a queue was full.
    pub(crate) fn resume_paused(&mut self) {
        let now = self.turn.now;
        self.turn.feeders.retain(|session, peers| {
            self.turn.paused.contains(session) && self.shared.forward.is_any_congested(*peers)
        });
        for session in std::mem::take(&mut self.turn.paused) {
            if self.turn.feeders.contains_key(&session) {
                self.turn.paused.insert(session);
            } else if let Some(entry) = self.sessions.get_mut(session)
                && let Some(conn) = &mut entry.conn
            {
                conn.is_congested = false;
                self.intake.look_again(conn, session);
                entry.session.heard(now);
            }
        }
    }
}
