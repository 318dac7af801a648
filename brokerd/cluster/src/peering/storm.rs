//! The wait of a control link's writer during [a storm](crate::links::storm).

use tokio::time::{Instant, timeout_at};

use crate::members::core::Core;

/// Completes at the next tick, or when `urgent` does. Without a storm, it completes at once.
pub(super) async fn await_tick(core: &Core, urgent: impl Future<Output = ()>) {
    if let Some(tick) = core.storm.tick(core.hot.up_peers().len(), core.lease) {
        let _ = timeout_at(core.hot.next_aligned_wakeup(Instant::now(), tick), urgent).await;
    }
}
