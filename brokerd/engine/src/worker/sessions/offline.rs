//! Counts sessions without a connection, for the worker and for the whole node. The limit applies to the node.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Debug)]
pub(crate) struct OfflineCount {
    local: usize,
    node_total: Arc<AtomicUsize>,
}

impl OfflineCount {
    pub(crate) const fn new(node_total: Arc<AtomicUsize>) -> Self {
        Self { local: 0, node_total }
    }

    pub(crate) const fn local(&self) -> usize {
        self.local
    }

    /// Adds a session. Returns the node's new total, which differs for simultaneous calls.
    pub(crate) fn add(&mut self) -> usize {
        self.local += 1;
        self.node_total.fetch_add(1, Relaxed) + 1
    }

    pub(crate) fn remove(&mut self) {
        if let Some(left) = self.local.checked_sub(1) {
            self.local = left;
            self.node_total.fetch_sub(1, Relaxed);
        }
    }
}
