//! Measures the store's directory and the free space beside it. A measurement reads every subdirectory, so it runs on a
//! thread of its own, and neither a commit nor a caller waits for it. The engine also writes and deletes files between
//! commits.

use std::fs::DirEntry;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use parking_lot::Mutex;

use super::space::DiskSpace;

const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(in crate::embedded) struct DiskUsage {
    pub(in crate::embedded) disk_bytes: u64,
    pub(in crate::embedded) free_bytes: u64,
}

#[derive(Debug)]
pub(in crate::embedded) struct DirectorySize {
    usage: Arc<Mutex<DiskUsage>>,
    /// Dropping it ends the thread. Nobody joins the thread, because it only reads.
    _stop: SyncSender<()>,
}

impl DirectorySize {
    /// Takes the first measurement before it returns.
    pub(in crate::embedded) fn start(directory: PathBuf, space: Arc<DiskSpace>) -> std::io::Result<Self> {
        let measure = move || DiskUsage { disk_bytes: allocated_bytes(&directory), free_bytes: space.free_bytes() };
        let usage = Arc::new(Mutex::new(measure()));
        let (stop, stopped) = sync_channel(0);
        if platform::simulation::is_active() {
            return Ok(Self { usage, _stop: stop });
        }
        let latest = usage.clone();
        std::thread::Builder::new().name("store-size".into()).spawn(move || {
            while stopped.recv_timeout(MEASURE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let measured = measure();
                *latest.lock() = measured;
            }
        })?;
        Ok(Self { usage, _stop: stop })
    }

    pub(in crate::embedded) fn usage(&self) -> DiskUsage {
        *self.usage.lock()
    }
}

/// Counts blocks, because a new journal takes less space than its length. The ballast is no data.
pub(super) fn allocated_bytes(directory: &Path) -> u64 {
    let Ok(files) = std::fs::read_dir(directory) else { return 0 };
    let size = |file: DirEntry| match file.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated_bytes(&file.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0, // deleted meanwhile
    };
    files.flatten().filter(|file| file.file_name() != super::ballast::FILE).map(size).sum()
}
