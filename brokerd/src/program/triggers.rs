//! What makes a node read its files again: SIGHUP, a rotated secret, and with `node.reload_on_change` a change of the
//! configuration.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::signal::unix::Signal;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

pub(super) struct Triggers {
    pub(super) hangups: Signal,
    pub(super) files: Option<WatchedFiles>,
}

impl Triggers {
    /// `named` lists the files that the configuration names. After `failures` reloads that failed in a row, watched files
    /// are also tried again. The configuration may name a certificate that arrives later.
    pub(super) async fn next(&mut self, failures: u32, named: impl Fn() -> Vec<PathBuf>) {
        let retry = POLL_INTERVAL.saturating_mul(2_u32.saturating_pow(failures)).min(MAX_RETRY_DELAY);
        let is_retried = failures > 0 && self.files.is_some();
        tokio::select! {
            Some(()) = self.hangups.recv() => {}
            Some(()) = async { self.files.as_mut()?.changed(named).await; Some(()) } => {}
            () = tokio::time::sleep(retry), if is_retried => {}
            else => std::future::pending().await,
        }
    }
}

/// Inode, size and time of a file.
type Version = Option<(u64, u64, i64, i64)>;

pub(super) struct WatchedFiles {
    /// The configuration, which names the other files.
    main: Option<PathBuf>,
    loaded: BTreeMap<PathBuf, Version>,
}

impl WatchedFiles {
    /// Call this and [`Self::with`] before the files are read, so that no change is missed.
    pub(super) fn new(main: Option<PathBuf>) -> Self {
        Self { loaded: versions(main.clone()), main }
    }

    pub(super) fn with(mut self, named: Vec<PathBuf>) -> Self {
        self.loaded.extend(versions(named));
        self
    }

    /// Waits until a file has changed and then stayed the same for a poll, because a program may write it in pieces.
    /// A shell empties a file long before a slow program fills it. A newly named file counts as changed.
    pub(super) async fn changed(&mut self, named: impl Fn() -> Vec<PathBuf>) {
        let mut seen = self.loaded.clone();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let paths: Vec<PathBuf> = named().into_iter().chain(self.main.clone()).collect();
            if paths.is_empty() && self.loaded.is_empty() {
                continue;
            }
            let Ok(now) = crate::blocking(move || versions(paths)).await else { continue };
            if now == seen && self.differs(&now) {
                self.loaded = now;
                return;
            }
            seen = now;
        }
    }

    fn differs(&self, now: &BTreeMap<PathBuf, Version>) -> bool {
        let is_empty = |path: &PathBuf| matches!(now.get(path), Some(Some((_, 0, ..))));
        let has_changed = |path: &PathBuf| now.get(path) != self.loaded.get(path) && !is_empty(path);
        now.keys().chain(self.loaded.keys()).any(has_changed) && !self.main.as_ref().is_some_and(is_empty)
    }
}

fn versions(paths: impl IntoIterator<Item = PathBuf>) -> BTreeMap<PathBuf, Version> {
    paths.into_iter().map(|path| (path.clone(), version(&path))).collect()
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
        let [main, named] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&main, "old").unwrap();
        std::fs::write(&named, "old").unwrap();
        let paths = || vec![named.path().to_owned()];
        let mut watched = WatchedFiles::new(Some(main.path().into())).with(paths());
        for (file, text, is_change) in [
            (&named, "", false),
            (&named, "newer", true),
            (&main, "", false),
            (&named, "newest", false),
            (&main, "newer", true),
        ] {
            std::fs::write(file, text).unwrap();
            assert_eq!(tokio::time::timeout(10 * POLL_INTERVAL, watched.changed(paths)).await.is_ok(), is_change);
        }
    }
}
