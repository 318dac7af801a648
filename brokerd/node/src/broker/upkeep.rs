//! Periodic maintenance: saves the clock's high-water mark and the calendar, removes expired retained messages, and
//! forgets old deletions.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::datadir::{self, DataDir};
use brokerd_base::registry::Clock;
use brokerd_base::retain::{Change, Retained, RetainedWriter};
use brokerd_base::time::{self, ClockGap, NodeClock};
use brokerd_cluster::Cluster;
use tokio_util::sync::CancellationToken;

use super::NodeParts;

const PERIOD: Duration = Duration::from_secs(5);

/// When a process has ended at the latest, if it has last saved this time of its calendar.
pub(super) const fn latest_end(calendar: u64) -> u64 {
    calendar.saturating_add(datadir::CALENDAR_INTERVAL + PERIOD.as_millis() as u64)
}

pub(super) struct PeriodicMaintenance {
    data: Arc<DataDir>,
    clock: Arc<Clock>,
    retained: Arc<Retained>,
    keeper: Option<Arc<dyn RetainedWriter>>,
    cluster: Option<Cluster>,
    time: NodeClock,
    has_calendar: bool,
    gap: Option<Arc<ClockGap>>,
}

impl PeriodicMaintenance {
    pub(super) fn new(base: &NodeParts, cluster: Option<Cluster>) -> Self {
        Self {
            data: base.data.clone(),
            clock: base.clock.clone(),
            retained: base.retained.clone(),
            keeper: base.retained_writer(),
            cluster,
            time: base.time,
            has_calendar: base.store.is_some(),
            gap: base.gap.clone(),
        }
    }

    fn store_changes(&self, changes: Vec<Change>) {
        if let Some(keeper) = &self.keeper {
            keeper.keep(changes, Box::new(|_| ()));
        }
    }

    /// Corrects the stamps of messages that were retained while the clock was far ahead.
    fn correct_stamps(&self) {
        if let Some((time, excess)) = self.clock.take_excess() {
            self.retained.lower(time, excess, |changes| self.store_changes(changes));
        }
    }

    fn run_once(&self) -> Result<(), datadir::Error> {
        self.correct_stamps();
        let now = self.time.now();
        let keep = |changes| self.store_changes(changes); // a failed change is repeated after the next start
        self.retained.expire(now, self.clock.now(), keep);
        self.retained.forget_deletions(self.clock.now(), keep);
        if let (Some(cluster), Some(_)) = (&self.cluster, &self.keeper) {
            self.data.save_retained(cluster.retained_since(), self.retained.horizon())?;
        }
        if self.has_calendar {
            let wall = self.gap.as_ref().map_or_else(time::wall_millis, |gap| gap.wall());
            self.data.save_calendar(self.time.read().wall, wall)?;
        }
        self.data.save_high_water(self.clock.high_water())
    }
}

/// Runs until `stop`, and once more after it.
pub(super) async fn run(upkeep: PeriodicMaintenance, stop: CancellationToken) {
    let upkeep = Arc::new(upkeep);
    let save_log = brokerd_base::LogLimit::default();
    let mut is_stopping = false;
    while !is_stopping {
        tokio::select! {
            biased;
            () = stop.cancelled() => is_stopping = true,
            () = upkeep.clock.set_back() => {}
            () = tokio::time::sleep(PERIOD) => {}
        }
        let upkeep = upkeep.clone();
        match brokerd_base::blocking(move || upkeep.run_once()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                if let Some(count) = save_log.record() {
                    tracing::error!(count, %error, "cannot save the node's clock");
                }
            }
            Err(error) => tracing::error!(%error, "upkeep failed"),
        }
    }
}
