//! Ends control links whose peer is silent.

use std::io;
use std::pin::pin;
use std::time::{Duration, Instant};

use proto::peer::Frame;

use super::handshake::Reader;
use crate::cluster::members::core::Core;
use crate::cluster::members::peer::Peer;

/// After this node was late itself, signs of life may still be unread. It waits this much longer for them.
const UNREAD: Duration = Duration::from_millis(100);
/// The time between two common moments.
const COMMON: Duration = Duration::from_millis(500);

impl Core {
    /// The next frame on a control link. The link is lost if the peer gives no sign of life for `cluster.peer_timeout`, on
    /// any link or in a datagram (cluster-traps 12).
    pub(crate) async fn next_frame(&self, peer: &Peer, reader: &mut Reader) -> io::Result<Option<Frame>> {
        let (began, patience) = (Instant::now(), self.parts.settings.peer_timeout);
        let (mut next, mut is_over) = (pin!(reader.next()), false);
        loop {
            let silence = self.silence(peer).min(began.elapsed());
            let was_over = std::mem::replace(&mut is_over, silence >= patience);
            if was_over && is_over {
                return Err(io::ErrorKind::TimedOut.into());
            }
            let (now, left) = (Instant::now(), patience.saturating_sub(silence).max(UNREAD));
            // An earlier look does no harm, and at a common moment it wakes this node once for all links.
            let look = if left > COMMON { self.hot.together(now + (left - COMMON), COMMON) } else { now + left };
            if let Ok(frame) = tokio::time::timeout_at(look.into(), &mut next).await {
                return frame;
            }
        }
    }
}
