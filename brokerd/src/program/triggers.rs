//! What causes a reload of the configuration: SIGHUP, and with `node.reload_on_change` a change of its file.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::signal::unix::Signal;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

pub(super) struct Triggers {
    pub(super) hangups: Signal,
    pub(super) file: Option<WatchedFile>,
}

impl Triggers {
    /// After `failures` reloads that failed in a row, the watched file is also tried again. It may name a certificate that
    /// arrives later.
    pub(super) async fn next(&mut self, failures: u32) {
        let retry = POLL_INTERVAL.saturating_mul(2_u32.saturating_pow(failures)).min(MAX_RETRY_DELAY);
        let is_retried = failures > 0 && self.file.is_some();
        tokio::select! {
            Some(()) = self.hangups.recv() => {}
            Some(()) = async { self.file.as_mut()?.changed().await; Some(()) } => {}
            () = tokio::time::sleep(retry), if is_retried => {}
            else => std::future::pending().await,
        }
    }
}

/// Inode, size and time of a file. Kubernetes replaces all files of a volume at once, so this also covers those beside it.
type Version = Option<(u64, u64, i64, i64)>;

pub(super) struct WatchedFile {
    path: PathBuf,
    loaded: Version,
}

impl WatchedFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { loaded: version(&path), path }
    }

    /// Waits until the file has changed and then stayed the same for a poll, because a program may write it in pieces.
    /// A shell empties the file long before a slow program fills it.
    async fn changed(&mut self) {
        let mut seen = self.loaded;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let path = self.path.clone();
            let now = crate::blocking(move || version(&path)).await.unwrap_or(seen);
            let is_empty = matches!(now, Some((_, 0, ..)));
            if std::mem::replace(&mut seen, now) == now && now != self.loaded && !is_empty {
                self.loaded = now;
                return;
            }
        }
    }
}

fn version(path: &Path) -> Version {
    path.metadata().ok().map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn empty_file_is_not_a_change() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "old").unwrap();
        let mut watched = WatchedFile::new(file.path().into());
        for (text, is_change) in [("", false), ("newer", true)] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(tokio::time::timeout(10 * POLL_INTERVAL, watched.changed()).await.is_ok(), is_change);
        }
    }
}
