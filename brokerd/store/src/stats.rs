use crate::error::State;

/// Upper bounds of the histogram of commit times. Longer times go into an additional bucket.
pub const SYNC_BOUNDS_MICROS: [u64; 12] =
    [250, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackendStats {
    /// Bytes on disk, measured once a second; 0 if unknown.
    pub disk_bytes: u64,
    /// The free bytes of that disk at the same moment.
    pub free_bytes: u64,
    /// With fewer free bytes, the store is full. 0 without a disk.
    pub reserve_bytes: u64,
    /// The number of shared messages, as far as they have been counted.
    pub shared_messages: u64,
    pub corrupt: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub state: State,
    pub queued_ops: u64,
    pub queued_bytes: u64,
    pub commits: u64,
    pub batches: u64,
    pub ops: u64,
    pub refused: u64,
    pub fenced: u64,
    pub full: u64,
    pub failed: u64,
    pub retries: u64,
    /// The number of commits by duration: see [`SYNC_BOUNDS_MICROS`].
    pub commit_micros: [u64; SYNC_BOUNDS_MICROS.len() + 1],
    pub commit_micros_sum: u64,
    pub backend: BackendStats,
}
