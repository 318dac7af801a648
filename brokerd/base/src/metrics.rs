//! The counters of the node, named as in `emqx_ctl broker metrics`. Each thread counts in a block of its own, and a
//! reader adds the blocks up. So messages never wait for a lock here.

mod descriptions;
mod histograms;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use counters::Counter;
pub use descriptions::{all_metrics, help};
use histograms::SpanHistograms;
pub use histograms::{COMMIT, Histogram, Span, spans};
use parking_lot::Mutex;

#[derive(Debug)]
pub struct Counters {
    counts: [AtomicU64; Counter::ALL.len()],
    spans: SpanHistograms,
}

impl Counters {
    /// Each block has one writing thread, so a load and a store are enough, without an atomic addition.
    #[inline]
    pub fn add(&self, counter: Counter, events: u64) {
        let cell = &self.counts[counter as usize];
        cell.store(cell.load(Ordering::Relaxed).wrapping_add(events), Ordering::Relaxed);
    }

    #[inline]
    pub fn inc(&self, counter: Counter) {
        self.add(counter, 1);
    }

    #[inline]
    pub fn get(&self, counter: Counter) -> u64 {
        self.counts[counter as usize].load(Ordering::Relaxed)
    }

    pub fn took(&self, span: Span, time: Duration) {
        self.spans[span as usize].add(time);
    }
}

#[derive(Clone, Debug, Default)]
pub struct Metrics(Arc<Mutex<Vec<Arc<Counters>>>>);

impl Metrics {
    /// A new block, for one thread at a time. If threads share a block, counts are lost.
    #[must_use]
    pub fn block(&self) -> Arc<Counters> {
        let block =
            Arc::new(Counters { counts: std::array::from_fn(|_| AtomicU64::new(0)), spans: SpanHistograms::default() });
        self.0.lock().push(block.clone());
        block
    }
    /// The sum over all blocks, by name.
    #[must_use]
    pub fn totals(&self) -> Vec<(&'static str, u64)> {
        let blocks = self.0.lock();
        let sum = |counter: Counter| blocks.iter().map(|block| block.get(counter)).sum::<u64>();
        Counter::ALL.iter().map(|&counter| (counter.name(), sum(counter) + counter.total_of_process())).collect()
    }
    #[must_use]
    pub fn histograms(&self) -> Vec<Histogram> {
        histograms::totals(self.0.lock().iter().map(|block| &block.spans))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_sum_all_counter_blocks() {
        let metrics = Metrics::default();
        metrics.block().add(Counter::BytesSent, 3);
        metrics.block().add(Counter::BytesSent, 4);
        assert!(metrics.totals().contains(&("bytes.sent", 7)));
    }
}
