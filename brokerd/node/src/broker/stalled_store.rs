//! The last writes of a stop take longer with each client that has a will. So only a stalled store ends them early.

use std::time::Duration;

use store::Store;
use tokio::time::{Instant, sleep, timeout};

use super::STOP_DEADLINE;

const MAX_WAIT: Duration = Duration::from_secs(600);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Cancels `work` if the store has neither committed nor answered for [`STOP_DEADLINE`].
pub(super) async fn unless_store_stalls<T>(store: Option<&Store>, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        result = work => Some(result),
        _ = timeout(MAX_WAIT, await_stall(store)) => None,
    }
}

async fn await_stall(store: Option<&Store>) {
    let mut progressed_at = Instant::now();
    let mut logged_at = progressed_at;
    let committed = || store.map(|store| store.stats().ops);
    while progressed_at.elapsed() < STOP_DEADLINE {
        if logged_at.elapsed() >= STOP_DEADLINE {
            logged_at = Instant::now();
            tracing::info!("the stop is still publishing and storing wills");
        }
        let before = committed();
        sleep(PROBE_INTERVAL).await;
        let has_answered = match store {
            Some(store) => matches!(timeout(PROBE_INTERVAL, store.flush()).await, Ok(Ok(()))),
            None => true,
        };
        if has_answered || committed() != before {
            progressed_at = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn long_work_goes_on_only_while_the_store_answers() {
        let store_on = |runtime| Store::remote(store::memory(), store::Settings::default(), &runtime);
        let healthy = store_on(tokio::runtime::Handle::current());
        assert!(unless_store_stalls(Some(&healthy), sleep(STOP_DEADLINE * 10)).await.is_some());

        let never_runs = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let stalled = store_on(never_runs.handle().clone());
        assert!(unless_store_stalls(Some(&stalled), sleep(STOP_DEADLINE * 2)).await.is_none());
        never_runs.shutdown_background();
    }
}
