//! Histograms of durations. Each thread counts in a block of its own, as for other metrics.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The upper bounds of the buckets, in microseconds. One more bucket counts everything above.
const BUCKET_BOUNDS: [u64; 13] =
    [100, 250, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum Span {
    /// One turn of a worker in 64.
    Turn,
    /// From a publish until all nodes with subscribers have acknowledged it.
    Forward,
}

/// Names and descriptions, in the order of [`Span`].
const HISTOGRAM_DESCRIPTIONS: [(&str, &str); 2] = [
    (
        "worker.turn.seconds",
        "Time from receiving packets to writing the resulting responses and deliveries, sampled in one of every 64 worker iterations: all of a worker's clients wait this long",
    ),
    (
        "messages.forward.seconds",
        "Time from a QoS 1 or 2 publish to the last acknowledgement from nodes with subscribers",
    ),
];

#[derive(Debug, Default)]
pub(super) struct Buckets {
    counts: [AtomicU64; BUCKET_BOUNDS.len() + 1],
    micros: AtomicU64,
}

pub(super) type SpanHistograms = [Buckets; HISTOGRAM_DESCRIPTIONS.len()];

impl Buckets {
    pub(super) fn add(&self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = BUCKET_BOUNDS.iter().position(|bound| micros <= *bound).unwrap_or(BUCKET_BOUNDS.len());
        for (cell, n) in [(&self.counts[bucket], 1), (&self.micros, micros)] {
            cell.store(cell.load(Relaxed).wrapping_add(n), Relaxed);
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram {
    pub name: &'static str,
    pub help: &'static str,
    /// The upper bounds of the buckets, in microseconds.
    pub bounds: &'static [u64],
    /// One count for each bucket, and one for everything above.
    pub counts: Vec<u64>,
    /// The sum of all durations, in microseconds.
    pub micros: u64,
}

/// The duration of a commit, which the store measures itself.
pub const COMMIT: (&str, &str) = ("store.commit.seconds", "Time from submitting changes to the store's response");

pub fn spans() -> impl Iterator<Item = (&'static str, &'static str)> {
    HISTOGRAM_DESCRIPTIONS.into_iter().chain([COMMIT])
}

pub(super) fn totals<'a>(blocks: impl Iterator<Item = &'a SpanHistograms> + Clone) -> Vec<Histogram> {
    let histogram = |(index, (name, help)): (usize, (&'static str, &'static str))| {
        let of = || blocks.clone().map(|block| &block[index]);
        let counts =
            (0..=BUCKET_BOUNDS.len()).map(|bucket| of().map(|it| it.counts[bucket].load(Relaxed)).sum()).collect();
        Histogram { name, help, bounds: &BUCKET_BOUNDS, counts, micros: of().map(|it| it.micros.load(Relaxed)).sum() }
    };
    HISTOGRAM_DESCRIPTIONS.into_iter().enumerate().map(histogram).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_buckets_include_their_bound() {
        let (one, other) = (SpanHistograms::default(), SpanHistograms::default());
        one[Span::Forward as usize].add(Duration::from_micros(250));
        other[Span::Forward as usize].add(Duration::from_micros(251));
        other[Span::Forward as usize].add(Duration::from_secs(60));
        let [turn, forward] = &totals([&one, &other].into_iter())[..] else { panic!("there are two") };
        assert_eq!(turn.counts.iter().sum::<u64>(), 0);
        assert_eq!((forward.counts[1], forward.counts[2], forward.counts[BUCKET_BOUNDS.len()]), (1, 1, 1));
        assert_eq!(forward.micros, 60_000_501);
    }
}
