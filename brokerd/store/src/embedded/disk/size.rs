//! Measures the size of the store's directory for the metrics. A measurement reads every subdirectory, so it runs on a
//! thread of its own, and neither a commit nor a caller waits for it. The engine also writes and deletes files between
//! commits.

use std::fs::DirEntry;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(in crate::embedded) struct DirectorySize {
    bytes: Arc<AtomicU64>,
    /// Dropping it ends the thread. Nobody joins the thread, because it only reads.
    _stop: SyncSender<()>,
}

impl DirectorySize {
    /// Takes the first measurement before it returns.
    pub(in crate::embedded) fn start(directory: PathBuf) -> std::io::Result<Self> {
        let bytes = Arc::new(AtomicU64::new(allocated_bytes(&directory)));
        let (stop, stopped) = sync_channel(0);
        if platform::simulation::is_active() {
            return Ok(Self { bytes, _stop: stop });
        }
        let latest = bytes.clone();
        std::thread::Builder::new().name("store-size".into()).spawn(move || {
            while stopped.recv_timeout(MEASURE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                latest.store(allocated_bytes(&directory), Relaxed);
            }
        })?;
        Ok(Self { bytes, _stop: stop })
    }

    pub(in crate::embedded) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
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
    let is_ballast = |name| name == super::ballast::FILE || name == super::ballast::OVERFLOW_FILE;
    files.flatten().filter(|file| !is_ballast(file.file_name())).map(size).sum()
}
