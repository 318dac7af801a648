//! Handles a wall clock that was behind at the start, as on a board without a battery. It is then unknown how long the
//! node was off, so stored data does not expire. Once the clock is corrected, the data gets its true age.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::retain::{Retained, RetainedWriter};
use brokerd_base::time::ClockGap;
use brokerd_engine::worker::{Restored, RestoredSession, Workers};
use tokio_util::sync::CancellationToken;

use super::NodeParts;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After this time, the clock counts as correct, and must have been ahead before.
const TIMEOUT: Duration = Duration::from_secs(86_400);

pub(super) struct LateClock {
    gap: Arc<ClockGap>,
    retained: Arc<Retained>,
    /// `None` if other nodes read the same store.
    keeper: Option<Arc<dyn RetainedWriter>>,
    workers: Workers,
    /// The change number of the last restored retained message.
    serial: u64,
    sessions: Vec<Vec<RestoredSession>>,
}

impl LateClock {
    /// Call this before any client connects.
    pub(super) fn new(base: &NodeParts, gap: Arc<ClockGap>, restored: &[Restored], serial: u64) -> Self {
        let clock = base.time.read();
        let one = |head: &store::SessionHead| {
            let record = head.record.as_ref()?;
            let detached_at = record.detached_at.map(|at| clock.to_time(at));
            // The record may be older than the queue.
            Some(RestoredSession { sid: head.sid, detached_at, last_seq: head.last_seq() })
        };
        let restored_sessions = |of: &Restored| of.sessions.iter().filter_map(one).collect();
        Self {
            gap,
            retained: base.retained.clone(),
            keeper: base.retained_writer().filter(|_| base.has_private_store()),
            workers: base.workers.clone(),
            serial,
            sessions: restored.iter().map(restored_sessions).collect(),
        }
    }

    /// Ends when the clock is correct, or with `stop`.
    pub(super) async fn run(self, stop: CancellationToken) {
        tracing::warn!("the clock is behind: stored data does not expire until the clock is corrected");
        while self.gap.age() < TIMEOUT {
            if let Some(millis) = self.gap.length() {
                self.gap.close();
                return self.catch_up(millis);
            }
            if tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await.is_ok() {
                return;
            }
        }
        self.gap.close();
    }

    fn catch_up(self, millis: u64) {
        tracing::info!(seconds = millis / 1000, "the clock was corrected: stored data is older by this time");
        self.retained.age(millis, self.serial, |changes| {
            if let Some(keeper) = &self.keeper {
                keeper.keep(changes, Box::new(|_| ())); // a lost change only delays the expiry after the next start
            }
        });
        self.workers.age(millis, self.sessions);
        if self.keeper.is_none() {
            self.workers.save_all(); // earlier records have wrong times, which other nodes would believe
        }
    }
}
