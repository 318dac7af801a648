//! Reasons for not reading a connection: exceeded rates, full queues, or too much unsent output.

use crate::worker::sessions::connection::Conn;

impl Conn {
    pub(crate) const fn is_paused(&self) -> bool {
        self.is_congested || self.owes_acks || self.is_rate_limited || self.awaits_authz
    }

    /// Whether too much output waits for the kernel or the store to add further responses. Messages stop at
    /// `write_buffer`. Output above twice that size consists of acknowledgements that the client does not read, or that
    /// wait for a commit.
    pub(crate) const fn is_output_full(&self, write_buffer: usize) -> bool {
        (self.is_blocked || self.barriers.is_some()) && self.wire.len() > 2 * write_buffer
    }

    /// Whether unread input is the broker's fault rather than the client's silence. This also covers input that arrived
    /// while the process was suspended or busy.
    pub(crate) fn is_stalled_by_broker(&self, write_buffer: usize) -> bool {
        let is_stuffed = self.is_output_full(write_buffer);
        self.is_paused() || if is_stuffed { !self.is_blocked } else { self.transport.has_unread() }
    }
}
