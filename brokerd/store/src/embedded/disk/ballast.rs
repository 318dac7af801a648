//! A file without content that only takes space. If another program fills the disk, the store gives it up. The store can
//! then still start, record deletions and compact.

use std::fs::File;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

/// The node empties it too, if another file of its data directory does not fit.
pub(super) const FILE: &str = "ballast";

#[derive(Debug)]
pub(super) struct Ballast(PathBuf);

impl Ballast {
    pub(super) fn of(directory: &Path) -> Self {
        Self(directory.join(FILE))
    }

    fn bytes(&self) -> u64 {
        self.0.metadata().map_or(0, |file| file.len())
    }

    /// Grows to `bytes`, unless that takes more than `spare` bytes.
    pub(super) fn grow(&self, bytes: u64, spare: u64) {
        if !(1..=spare).contains(&bytes.saturating_sub(self.bytes())) {
            return;
        }
        let file = File::options().create(true).append(true).open(&self.0);
        if let Err(error) = file.and_then(|file| Ok(fallocate(file, FallocateFlags::empty(), 0, bytes)?)) {
            tracing::trace!(%error, file = %self.0.display(), "cannot preallocate disk space");
        }
    }

    pub(super) fn release(&self) {
        if self.bytes() > 0 {
            // Some file systems reuse the blocks only after a sync. After a failure, the next write reports the problem.
            let _ = File::create(&self.0).and_then(|emptied| emptied.sync_all());
        }
    }
}
