//! Detects that many sessions are moving at once, so that they share their work. It counts open requests and not their rate, so a client that waits for each
//! move is never slowed down.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use proto::claims::request::What;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::Claims;

/// This many open requests of moves, sent or received, are a storm.
const STORM_REQUESTS: usize = 24;
/// How long the first move waits for others to share its drain.
const GATHER_TIME: Duration = Duration::from_millis(10);

pub(super) struct OpenRequest<'a>(&'a AtomicUsize);

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// The simulator has few sessions, and must test both ways.
pub(super) fn threshold() -> usize {
    let is_always_storm = platform::simulation::is_active() && platform::random().is_multiple_of(2);
    if is_always_storm { 0 } else { STORM_REQUESTS }
}

pub(super) const fn is_part_of_move(what: &What) -> bool {
    matches!(what, What::Fetch(_) | What::LetGo(_))
}

impl Claims {
    pub(super) fn begin_move_request(&self) -> OpenRequest<'_> {
        if self.move_requests.fetch_add(1, Relaxed) >= self.storm_requests {
            self.peers.note_storm();
        }
        OpenRequest(&self.move_requests)
    }

    /// Like [`Self::drain_peers`], for the last fetch of a move without replicas. It costs a request to every peer, so the moves
    /// of a storm share it. None of them waits for an earlier drain, which a slow peer may hold up.
    pub(super) async fn drain_peers_together(self: &Arc<Self>, patience: Duration) -> bool {
        if self.move_requests.load(Relaxed) <= self.storm_requests {
            return self.drain_peers(Instant::now() + patience).await;
        }
        let (drained_tx, drained_rx) = oneshot::channel();
        let is_first = {
            let mut gathered = self.gathered_drains.lock();
            gathered.push(drained_tx);
            gathered.len() == 1
        };
        if is_first {
            self.runtime.spawn(brokerd_base::boxed(self.clone().run_gathered_drain(patience)));
        }
        drained_rx.await.is_ok()
    }

    async fn run_gathered_drain(self: Arc<Self>, patience: Duration) {
        sleep(GATHER_TIME).await;
        let moves = std::mem::take(&mut *self.gathered_drains.lock());
        if self.drain_peers(Instant::now() + patience).await {
            moves.into_iter().for_each(|drained_tx| _ = drained_tx.send(())); // its request may have ended
        }
    }
}
