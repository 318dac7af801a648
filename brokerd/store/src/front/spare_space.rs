//! Tells a history at once that the space of its store runs short, so that it gives way during a burst.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tokio::sync::Notify;

use super::Store;

/// The loss of this part of the spare space is announced.
const ANNOUNCED_PART: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct SpareSpace {
    /// The most spare bytes since the last announcement.
    most: AtomicU64,
    has_shrunk: Notify,
}

impl SpareSpace {
    pub(super) fn update(&self, bytes: u64) {
        let most = self.most.fetch_max(bytes, Relaxed);
        if bytes < most - most / ANNOUNCED_PART {
            self.most.store(bytes, Relaxed);
            self.has_shrunk.notify_one();
        }
    }
}

impl Store {
    /// See [`crate::Backend::spare_bytes`].
    #[must_use]
    pub fn spare_bytes(&self) -> u64 {
        self.backend.spare_bytes()
    }

    /// Completes when [`spare_bytes`] has fallen notably since the last call. Only one task may wait for that.
    pub async fn spare_space_shrinks(&self) {
        self.queue.spare_space.has_shrunk.notified().await;
    }
}
