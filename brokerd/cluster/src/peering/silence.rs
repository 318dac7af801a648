//! Ends control links whose peer is silent. One task watches all peers, so that a link needs no timer while its peer talks.

use std::io;
use std::pin::pin;
use std::time::Duration;

use proto::peer::Frame;
use tokio::time::Instant;

use super::handshake::Reader;
use crate::members::core::Core;
use crate::members::peer::Peer;

/// After a stall of this node, signs of life may still be unread. It waits this much longer for them.
const READ_GRACE: Duration = Duration::from_millis(100);
/// The longest time between two calls of [`Core::wake_if_silent`].
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Core {
    pub(super) fn wake_if_silent(&self, peer: &Peer) {
        if self.silence(peer) + POLL_INTERVAL >= self.parts.settings.peer_timeout {
            peer.fell_silent.notify_waiters();
        }
    }

    /// The next frame on a control link. The link is lost if the peer gives no sign of life for `cluster.peer_timeout`, on
    /// any link or in a datagram (cluster-traps 12).
    pub(crate) async fn next_frame(&self, peer: &Peer, reader: &mut Reader) -> io::Result<Option<Frame>> {
        let (began, timeout) = (Instant::now(), self.parts.settings.peer_timeout);
        let (mut next, mut is_over) = (pin!(reader.next()), false);
        loop {
            let silence = self.silence(peer).min(began.elapsed());
            let patience = if silence >= timeout { timeout + self.grace() } else { timeout };
            let was_over = std::mem::replace(&mut is_over, silence >= patience);
            if was_over && is_over {
                return Err(io::ErrorKind::TimedOut.into());
            }
            let left = patience.saturating_sub(silence).max(READ_GRACE);
            tokio::select! {
                biased;
                frame = &mut next => return frame,
                () = peer.fell_silent.notified(), if left > POLL_INTERVAL => {}
                () = async { tokio::time::sleep(left).await }, if left <= POLL_INTERVAL => {}
            }
        }
    }
}
