//! Limits how many slow tasks run at a time, and how many wait. Further ones are refused as busy.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Denied;

pub(super) struct PermitPool {
    permits: Arc<Semaphore>,
    waiting: AtomicUsize,
    max_waiting: usize,
}

/// A waiting task. It is counted until dropped, even if its connection gives up.
struct WaitGuard<'a>(&'a AtomicUsize);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl PermitPool {
    pub(super) fn new(places: usize, max_waiting: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(places)), waiting: AtomicUsize::new(0), max_waiting }
    }

    pub(super) async fn permit(&self) -> Result<OwnedSemaphorePermit, Denied> {
        if let Ok(permit) = self.permits.clone().try_acquire_owned() {
            return Ok(permit);
        }
        let is_room = |waiting| (waiting < self.max_waiting).then_some(waiting + 1);
        self.waiting.try_update(Ordering::AcqRel, Ordering::Acquire, is_room).map_err(|_| Denied::Busy)?;
        let _place = WaitGuard(&self.waiting);
        self.permits.clone().acquire_owned().await.map_err(|_| Denied::Busy)
    }
}
