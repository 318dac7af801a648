//! The timeouts of a session: keep alive, will delay and session expiry.

use super::{Outputs, Session};
use crate::{Message, Time};

/// The action that a timeout requires.
#[derive(Debug)]
pub enum Due {
    /// No timeout has passed.
    Nothing,
    /// The client was silent for one and a half times the keep alive. Close the connection with 0x8D.
    KeepAlive,
    /// A re-authentication took too long. Close the connection with 0x87.
    Unauthenticated,
    /// The will delay is over. Publish this message.
    Will(Message),
    /// The session has expired. Publish its will, and delete the session.
    Expired,
}

impl Session {
    /// When to call [`Self::due`] next; `None` means never.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        if let Some(connection) = &self.connection {
            return [connection.keep_alive_deadline(), connection.auth_deadline()].into_iter().flatten().min();
        }
        [self.will_due_at(), self.expires_at()].into_iter().flatten().min()
    }

    /// Returns the action that is due at `now`.
    #[must_use]
    pub fn due(&mut self, now: Time) -> Due {
        if let Some(connection) = &self.connection {
            let is_over = |deadline: Option<Time>| deadline.is_some_and(|deadline| deadline <= now);
            return match (is_over(connection.auth_deadline()), is_over(connection.keep_alive_deadline())) {
                (true, _) => Due::Unauthenticated,
                (false, true) => Due::KeepAlive,
                (false, false) => Due::Nothing,
            };
        }
        if self.is_over(now) {
            return Due::Expired;
        }
        let will_is_due = self.will_due_at().is_some_and(|at| at <= now);
        will_is_due.then(|| self.take_will(now)).flatten().map_or(Due::Nothing, Due::Will)
    }

    fn will_due_at(&self) -> Option<Time> {
        self.will.as_ref().map(|will| self.detached_at.after_secs(u64::from(will.delay)))
    }

    /// Whether the session has expired.
    #[must_use]
    pub fn is_over(&self, now: Time) -> bool {
        self.expires_at().is_some_and(|at| at <= now)
    }

    /// When the session expires. `None` if it is connected or never expires.
    #[must_use]
    pub fn expires_at(&self) -> Option<Time> {
        let ends = self.connection.is_none() && self.expiry != u32::MAX;
        ends.then(|| self.detached_at.after_secs(u64::from(self.expiry)))
    }

    /// Lets a session without a connection last at least until `at`.
    pub fn postpone_expiry(&mut self, at: Time) {
        if let Some(expires_at) = self.expires_at().filter(|expires_at| *expires_at < at) {
            self.detached_at = self.detached_at.after_millis(at.since(expires_at));
        }
    }

    /// Corrects the times of a restored session that is `millis` older than assumed. This applies to its messages up to
    /// `last_seq`. It also applies to the offline time, if that still began at `detached_at`. Returns whether the
    /// offline time was corrected.
    pub fn age(&mut self, millis: u64, detached_at: Option<Time>, last_seq: u64) -> bool {
        self.outbound.shorten_expiry(millis, last_seq);
        let is_away = self.connection.is_none() && Some(self.detached_at) == detached_at;
        if is_away {
            self.detached_at = self.detached_at.before_millis(millis);
        }
        is_away
    }

    /// Drops expired messages in the queue.
    pub fn drop_expired(&mut self, now: Time, out: &mut Outputs) {
        self.outbound.drop_expired(now, out);
    }

    /// Restarts the keep alive, because the server did not read from the client for a while.
    pub fn heard(&mut self, now: Time) {
        if let Some(connection) = &mut self.connection {
            connection.heard_at = now;
        }
    }
}
