//! A file that only takes space. If another program fills the disk, the store gives it up.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

/// Space to start, to record deletions and to compact. The node empties it too, if another file of its data directory does
/// not fit.
pub(super) const FILE: &str = "ballast";

#[derive(Debug)]
pub(super) struct Ballast(PathBuf);

impl Ballast {
    pub(super) fn of(directory: &Path) -> Self {
        Self(directory.join(FILE))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.metadata().map_or(0, |file| file.len())
    }

    /// Grows to `bytes`, unless that takes more than `spare` bytes.
    pub(super) fn grow(&self, bytes: u64, spare: u64) {
        if !(1..=spare).contains(&bytes.saturating_sub(self.bytes())) {
            return;
        }
        let allocate = |mut file: File| match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
            // As on ext3 and exFAT. Some file systems would store zeros as a hole.
            Err(Errno::OPNOTSUPP) => {
                io::copy(&mut io::repeat(0xA5).take(bytes.saturating_sub(self.bytes())), &mut file)?;
                file.sync_data()
            }
            result => Ok(result?),
        };
        if let Err(error) = File::options().create(true).append(true).open(&self.0).and_then(allocate) {
            tracing::trace!(%error, file = %self.0.display(), "cannot preallocate disk space");
        }
    }

    pub(super) fn release(&self) {
        if self.bytes() == 0 {
            return;
        }
        // Some file systems reuse the blocks only after a sync. After a failure, the next write reports the problem.
        let _ = File::options().write(true).open(&self.0).and_then(|file| {
            file.set_len(0)?;
            file.sync_all()
        });
    }
}
