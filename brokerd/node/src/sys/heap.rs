//! The allocated memory of this process, as jemalloc counts it.

use std::sync::atomic::{AtomicU64, Ordering};

static PEAK_BYTES: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heap {
    /// Allocated bytes that are not freed yet.
    pub current: u64,
    /// The largest value that a call of [`heap`] has found.
    pub maximum: u64,
}

/// `None` if the allocator does not count.
#[must_use]
pub fn heap() -> Option<Heap> {
    let current = allocated()?;
    let maximum = PEAK_BYTES.fetch_max(current, Ordering::Relaxed).max(current);
    Some(Heap { current, maximum })
}

#[cfg(not(target_env = "musl"))]
fn allocated() -> Option<u64> {
    use tikv_jemalloc_ctl::{epoch, stats};

    epoch::advance().ok()?; // otherwise jemalloc repeats its last answer
    stats::allocated::read().ok().map(|bytes| bytes as u64)
}

#[cfg(target_env = "musl")]
const fn allocated() -> Option<u64> {
    None
}
