//! Decides what a store may add to its disk. The engine fails if a write finds no space, so the store counts as full
//! while enough is left for the changes that free space.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// A store that is not full has at least this much beyond its working space.
const MIN_SPARE_BYTES: u64 = 4 << 20;
/// The part of the working space that new sessions, deletion messages and wills may take.
const ALLOWANCE_BYTES: u64 = 512 << 10;
/// Twice the changes that may wait for a commit.
const NEARLY_FULL_BYTES: u64 = 128 << 20;

#[derive(Debug)]
pub(crate) struct DiskSpace {
    directory: PathBuf,
    reserve: u64,
    /// The free bytes that the store needs to compact and to start, whatever the reserve is.
    working: AtomicU64,
    /// The output of a running compaction. It counts as free, because the input is deleted soon.
    borrowed: AtomicU64,
    /// The free bytes at the last refresh.
    free: AtomicU64,
    allowance: AtomicU64,
    is_available: AtomicBool,
}

impl DiskSpace {
    pub(in crate::embedded) fn new(directory: PathBuf, reserve: u64) -> Self {
        let space = Self {
            directory,
            reserve,
            working: 0.into(),
            borrowed: 0.into(),
            free: u64::MAX.into(),
            allowance: ALLOWANCE_BYTES.into(),
            is_available: true.into(),
        };
        space.refresh();
        space
    }

    pub(in crate::embedded) fn is_available(&self) -> bool {
        if !self.is_available.load(Relaxed) {
            self.refresh(); // space may have been freed
        }
        self.is_available.load(Relaxed)
    }

    /// The bytes that the next commit may add. Each of them is in the journal and in a table for a moment.
    pub(in crate::embedded) fn commit_budget(&self) -> u64 {
        self.last_free_bytes().saturating_sub(self.needed_bytes()) / 2
    }

    /// A running compaction may have taken more than the working space.
    fn needed_bytes(&self) -> u64 {
        self.working_bytes().max(self.borrowed_bytes() + ALLOWANCE_BYTES)
    }

    /// Whether a small addition fits that a full store should not refuse. It may use the reserve.
    pub(in crate::embedded) fn admit_to_reserve(&self, bytes: u64) -> bool {
        bytes <= self.commit_budget() || self.use_allowance(bytes)
    }

    pub(in crate::embedded) fn use_allowance(&self, bytes: u64) -> bool {
        self.allowance.try_update(Relaxed, Relaxed, |left| left.checked_sub(bytes)).is_ok()
    }

    /// Like [`Self::commit_budget`], but half of the reserve beyond the working space stays free.
    pub(in crate::embedded) fn budget_with_half_of_reserve(&self) -> u64 {
        let kept = self.working_bytes().midpoint(self.threshold()).max(self.needed_bytes());
        self.last_free_bytes().saturating_sub(kept) / 2
    }

    /// A flush or a compaction can take the working space at any time.
    pub(in crate::embedded) fn is_nearly_full(&self) -> bool {
        self.last_free_bytes() < self.threshold().saturating_add(self.working_bytes().max(NEARLY_FULL_BYTES))
    }

    pub(in crate::embedded) fn spare_bytes(&self) -> u64 {
        self.last_free_bytes().saturating_sub(self.threshold())
    }

    /// With fewer free bytes, the store is full.
    pub(in crate::embedded) fn threshold(&self) -> u64 {
        self.reserve.max(self.working_bytes() + MIN_SPARE_BYTES)
    }

    pub(super) fn working_bytes(&self) -> u64 {
        self.working.load(Relaxed)
    }

    pub(super) fn set_working_bytes(&self, bytes: u64) {
        self.working.store(bytes, Relaxed);
    }

    pub(super) fn borrow_bytes(&self, bytes: u64) {
        self.borrowed.fetch_add(bytes, Relaxed);
    }

    pub(super) fn borrowed_bytes(&self) -> u64 {
        self.borrowed.load(Relaxed)
    }

    pub(super) fn return_borrowed(&self) {
        self.borrowed.store(0, Relaxed);
    }

    /// Whether this many bytes are free beyond the reserve.
    pub(super) fn fits(&self, bytes: u64) -> bool {
        self.free_bytes().saturating_sub(self.threshold()) >= bytes
    }

    /// A file system that cannot tell counts as unlimited.
    pub(super) fn free_bytes(&self) -> u64 {
        rustix::fs::statvfs(&self.directory).map_or(u64::MAX, |stat| stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    pub(super) fn total_bytes(&self) -> u64 {
        rustix::fs::statvfs(&self.directory).map_or(u64::MAX, |stat| stat.f_blocks.saturating_mul(stat.f_frsize))
    }

    pub(super) fn last_free_bytes(&self) -> u64 {
        self.free.load(Relaxed)
    }

    pub(in crate::embedded) fn refresh(&self) {
        let free = self.free_bytes().saturating_add(self.borrowed_bytes());
        self.free.store(free, Relaxed);
        let reserve = self.threshold();
        let is_available = free >= reserve;
        if self.is_available.swap(is_available, Relaxed) == is_available {
            return;
        }
        let directory = self.directory.display();
        if is_available {
            self.allowance.store(ALLOWANCE_BYTES, Relaxed);
            tracing::info!(%directory, "disk space is available again: storing messages");
        } else {
            tracing::error!(
                %directory,
                free,
                reserve,
                "not enough disk space: refusing messages; `persistence.disk.reserve` sets the space that stays free"
            );
        }
    }
}
