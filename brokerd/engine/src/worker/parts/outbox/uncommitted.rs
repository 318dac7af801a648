//! The size of the rows that are on their way to the store. The free space of its disk does not show them yet, and a
//! store never refuses a row, because the same commit may delete the message's only other copy.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

#[derive(Default)]
pub(crate) struct UncommittedRows {
    /// The bytes of all workers.
    node_bytes: Arc<AtomicUsize>,
    /// The batches of this worker's rows, and their bytes.
    rows: VecDeque<(u64, usize)>,
}

impl UncommittedRows {
    pub(crate) const fn new(node_bytes: Arc<AtomicUsize>) -> Self {
        Self { node_bytes, rows: VecDeque::new() }
    }

    pub(crate) fn node_bytes(&self) -> usize {
        self.node_bytes.load(Relaxed)
    }

    pub(crate) fn add(&mut self, batch: u64, bytes: usize) {
        self.node_bytes.fetch_add(bytes, Relaxed);
        self.rows.push_back((batch, bytes));
    }

    pub(crate) fn forget(&mut self, is_committed: impl Fn(u64) -> bool) {
        while let Some((_, bytes)) = self.rows.pop_front_if(|(batch, _)| is_committed(*batch)) {
            self.node_bytes.fetch_sub(bytes, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_all_workers_count_until_their_commit() {
        let node_bytes = Arc::new(AtomicUsize::new(0));
        let mut first = UncommittedRows::new(node_bytes.clone());
        let mut second = UncommittedRows::new(node_bytes);
        first.add(1, 100);
        first.add(2, 20);
        second.add(1, 3);
        assert_eq!(second.node_bytes(), 123);
        first.forget(|batch| batch <= 1);
        assert_eq!(second.node_bytes(), 23);
    }
}
