//! Checks free disk space after every commit. The engine fails if a write finds no space, so the store counts as full
//! while enough is left for changes that free space.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

#[derive(Debug)]
pub(in crate::embedded) struct DiskSpace {
    directory: PathBuf,
    reserve: u64,
    is_available: AtomicBool,
}

impl DiskSpace {
    pub(in crate::embedded) fn new(directory: PathBuf, reserve: u64) -> Self {
        let room = Self { directory, reserve, is_available: AtomicBool::new(true) };
        room.refresh();
        room
    }

    pub(in crate::embedded) fn is_available(&self) -> bool {
        if !self.is_available.load(Relaxed) {
            self.refresh(); // space may have been freed
        }
        self.is_available.load(Relaxed)
    }

    /// The bytes that a compaction may write. It may use half of the reserve.
    pub(super) fn compaction_budget(&self) -> u64 {
        self.free_bytes().map_or(0, |free| free.saturating_sub(self.reserve / 2))
    }

    /// Whether this many bytes are free beyond the reserve.
    pub(super) fn fits(&self, bytes: u64) -> bool {
        self.free_bytes().is_none_or(|free| free.saturating_sub(self.reserve) >= bytes)
    }

    fn free_bytes(&self) -> Option<u64> {
        let stat = rustix::fs::statvfs(&self.directory).ok()?;
        Some(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    pub(super) fn refresh(&self) {
        let Some(free) = self.free_bytes() else { return };
        let (is_there, reserve) = (free >= self.reserve, self.reserve);
        if self.is_available.swap(is_there, Relaxed) != is_there {
            let directory = self.directory.display();
            if is_there {
                tracing::info!(%directory, "disk space is available again: storing messages");
            } else {
                tracing::error!(
                    %directory,
                    free,
                    reserve,
                    "not enough disk space: refusing messages; `persistence.disk.reserve` sets the space that stays \
                     free"
                );
            }
        }
    }
}
