//! While many sessions move, their requests, answers and routes wait for a tick, and share one write to each peer. A write
//! wakes threads on both nodes, which costs more than the work for a move. Other frames end the wait.
//! docs/contributing/decisions/0077-moves-share-their-work-in-a-storm.md

use std::time::Duration;

use parking_lot::Mutex;
use proto::peer::Call;
use proto::peer::frame::Body;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// A storm lasts this long after its last sign.
const AFTERMATH: Duration = Duration::from_millis(200);
/// The writes of a tick go to all peers. So a node writes equally often in any cluster.
const TICK_PER_PEER: Duration = Duration::from_millis(2);
/// A peer needs the routes of a lease long before that ends.
const TICKS_PER_LEASE: u32 = 16;
/// This many frames are written at once. It is a third of the requests that a link allows for moves.
const FULL_WRITE_FRAMES: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Storm {
    until: Mutex<Option<Instant>>,
}

impl Storm {
    pub(crate) fn extend(&self, now: Instant) {
        *self.until.lock() = Some(now + AFTERMATH);
    }

    /// The time between two writes to a peer. `None` without a storm.
    pub(crate) fn tick(&self, peers: u32, lease: Duration) -> Option<Duration> {
        let mut until = self.until.lock();
        *until = until.filter(|until| Instant::now() < *until);
        until.map(|_| (TICK_PER_PEER * peers).min(lease / TICKS_PER_LEASE))
    }
}

/// Whether a call and its answer may wait for the tick.
pub(crate) const fn may_wait(call: &Call) -> bool {
    matches!(call, Call::Claims(_) | Call::SessionBatch(_) | Call::Wills(_) | Call::SharedBarrier(_))
}

/// Whether the writer must not wait for its tick, after a request or an answer was put into `outbox`.
pub(crate) fn is_urgent(may_wait: bool, outbox: &mpsc::Sender<Body>) -> bool {
    !may_wait || outbox.max_capacity() - outbox.capacity() >= FULL_WRITE_FRAMES
}

#[cfg(test)]
mod tests {
    use proto::peer::Probe;

    use super::*;

    const LEASE: Duration = Duration::from_millis(400);

    #[tokio::test(start_paused = true)]
    async fn tick_grows_with_the_cluster_and_ends_with_the_storm() {
        let storm = Storm::default();
        assert_eq!(storm.tick(4, LEASE), None);
        storm.extend(Instant::now());
        assert_eq!([4, 57].map(|peers| storm.tick(peers, LEASE)), [8, 25].map(|ms| Some(Duration::from_millis(ms))));
        tokio::time::advance(AFTERMATH).await;
        assert_eq!(storm.tick(4, LEASE), None);
    }

    #[test]
    fn only_a_few_frames_of_moves_wait() {
        let (outbox_tx, _outbox_rx) = mpsc::channel(2 * FULL_WRITE_FRAMES);
        assert!(is_urgent(may_wait(&Call::Raft(<_>::default())), &outbox_tx));
        for _ in 0..FULL_WRITE_FRAMES {
            assert!(!is_urgent(may_wait(&Call::Claims(<_>::default())), &outbox_tx));
            assert!(outbox_tx.try_send(Body::Probe(Probe::default())).is_ok());
        }
        assert!(is_urgent(may_wait(&Call::Claims(<_>::default())), &outbox_tx));
    }
}
