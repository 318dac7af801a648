//! Decides how much to read from a client, and when. Clients that send constantly share a turn. Clients above their
//! rate limit, and publishers under memory pressure, are paused. Never drops anything.

use std::time::Duration;

use brokerd_base::metrics::Metric;
use brokerd_base::overload::{Overload, Step};

use crate::worker::sessions::connection::Conn;
use crate::worker::shard::Shard;

/// The pause between reads from a publisher under memory pressure, and the bytes per read. It must be read, because its
/// input includes acknowledgements that free its own queue.
const HOLD: Duration = Duration::from_secs(1);
const HELD_READ: usize = 4096;
/// Bytes per turn from all clients that send constantly, because other clients wait for the end of the turn.
const TURN: usize = 256 * 1024;
const LEAST_SHARE: usize = 4096;
/// Minimum milliseconds between reports of clients that send without a pause. If there are many, each is reported too
/// rarely to raise an alarm.
const CHECK_INTERVAL: u64 = 50;

/// The maximum number of bytes for one read from a session's connection. `room` is the free space in the buffer.
pub(crate) fn at_once(conn: &Conn, overload: &Overload, room: usize) -> usize {
    let room = conn.connected.through().pace().map_or(room, |pace| room.min(pace.at_once()));
    let room = if conn.at_once == 0 { room } else { room.min(conn.at_once.into()) };
    if overload.sheds(Step::Publishers) { room.min(HELD_READ) } else { room }
}

impl Shard {
    /// The equal share per read of clients that send constantly.
    pub(crate) fn share(&self) -> usize {
        (TURN / self.intake.greedy.max(1)).max(LEAST_SHARE).min(self.intake.buffer.len())
    }

    /// Notes whether a read reached its limit, and returns the same value.
    pub(crate) fn note_greedy(&mut self, slot: u32, is_greedy: bool) -> bool {
        let conn = self.sessions.at_mut(slot).and_then(|entry| entry.conn.as_mut());
        if let Some(conn) = conn.filter(|conn| conn.is_greedy != is_greedy) {
            conn.is_greedy = is_greedy;
            self.intake.greedy = if is_greedy { self.intake.greedy + 1 } else { self.intake.greedy - 1 };
        }
        if is_greedy && self.turn.now >= self.turn.floods_from {
            self.turn.floods_from = self.turn.now.after_millis(CHECK_INTERVAL);
            self.report_flood(slot);
        }
        is_greedy
    }

    /// Applies the rate limits after a read with `messages` publications and `bytes` bytes.
    pub(crate) fn pace(&mut self, slot: u32, messages: u64, bytes: usize) {
        let is_held = messages > 0 && self.shared.overload.sheds(Step::Publishers);
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let session = entry.handle(slot);
        let Some(conn) = &mut entry.conn else { return };
        let (now, mut wait, mut is_over) = (self.turn.now, Duration::ZERO, false);
        if let Some(pace) = conn.connected.through().pace() {
            let sent = self.intake.paced.sent.entry(session).or_default();
            let pause = pace.count(sent, messages, bytes as u64, Duration::from_millis(now.0));
            self.counters.add(Metric::ClientPaced, u64::from(!pause.own.is_zero()));
            self.counters.add(Metric::ListenerPaced, u64::from(!pause.total.is_zero()));
            wait = pause.own.max(pause.total);
            is_over = !pause.own.is_zero();
        }
        if conn.at_once > 0
            && let Some((pace, sent)) = self.intake.paced.quotas.get_mut(&session)
        {
            let pause = pace.count(sent, messages, bytes as u64, Duration::from_millis(now.0)).own;
            self.counters.add(Metric::ClientPaced, u64::from(!pause.is_zero()));
            (wait, is_over) = (wait.max(pause), is_over || !pause.is_zero());
        }
        if is_held {
            self.counters.inc(Metric::PublishersHeld);
            wait = wait.max(HOLD);
        }
        if !wait.is_zero() {
            conn.is_paced = true;
            let millis = u64::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
            self.intake.paced.until.set(now.after_millis(millis), session);
        }
        if is_over {
            self.report_flood(slot);
        }
    }

    pub(crate) fn release_paced(&mut self) {
        let now = self.turn.now;
        while let Some((_, session)) = self.intake.paced.until.pop_due(now) {
            if let Some(entry) = self.sessions.get_mut(session)
                && let Some(conn) = &mut entry.conn
            {
                conn.is_paced = false;
                self.intake.look_again(conn, session);
                entry.session.heard(now);
            }
        }
    }
}
