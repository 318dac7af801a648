//! With a shared store: the wills of clean sessions that are lost unless the last commits of a stop succeed.

use std::time::Duration;

use parking_lot::Mutex;
use store::Delayed;
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_WAIT: Duration = Duration::from_secs(60);

/// One part for each worker and round of the stop.
#[derive(Debug, Default)]
pub(crate) struct UnconfirmedWills(Mutex<Vec<Vec<Delayed>>>);

impl UnconfirmedWills {
    pub(crate) fn add(&self, rows: Vec<Delayed>) {
        self.0.lock().push(rows);
    }

    /// A stalled store ends the stop's wait for the workers, which may still be closing connections.
    pub(crate) async fn take(&self, workers: usize) -> Vec<Delayed> {
        let reported = async {
            while self.0.lock().len() < workers {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(MAX_WAIT, reported).await.is_err() {
            tracing::error!("a worker has not closed its connections: their wills may be lost");
        }
        std::mem::take(&mut *self.0.lock()).into_iter().flatten().collect()
    }
}
