//! The number of connected clients of the node, and its maximum since the start.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Debug, Default)]
pub(crate) struct ConnectedClients {
    current: AtomicU64,
    peak: AtomicU64,
}

impl ConnectedClients {
    pub(crate) fn add(&self) {
        let now = self.current.fetch_add(1, Relaxed) + 1;
        self.peak.fetch_max(now, Relaxed);
    }

    pub(crate) fn remove(&self) {
        self.current.fetch_sub(1, Relaxed);
    }

    pub(crate) fn peak(&self) -> u64 {
        self.peak.load(Relaxed)
    }
}
