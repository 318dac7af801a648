//! What a member reports about its work in a round, so that the [watchdog](crate::watchdog) can tell slow from stalled.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ProgressReport {
    /// Rises with each piece of work.
    pub(super) advances: u64,
    /// Rises with each failed attempt at a step.
    pub(super) failures: u64,
    /// The members that owe this one an answer.
    pub(super) awaited: Vec<String>,
}

#[derive(Default)]
pub(super) struct Progress(Mutex<ProgressReport>);

impl Progress {
    pub(super) fn report(&self) -> ProgressReport {
        self.0.lock().clone()
    }

    pub(super) fn advance(&self) {
        self.0.lock().advances += 1;
    }

    pub(super) fn fail(&self) {
        self.0.lock().failures += 1;
    }

    pub(super) fn set_awaited(&self, members: Vec<String>) {
        self.0.lock().awaited = members;
    }

    /// Counts each wakeup of `work` as an advance: a disk or a worker has answered it. So `work` must not poll without a
    /// deadline, and must not share its task with another future.
    pub(super) async fn track<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        std::future::poll_fn(|context| {
            self.advance();
            work.as_mut().poll(context)
        })
        .await
    }
}
