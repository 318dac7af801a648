//! What makes a node read its files again: SIGHUP, a rotated secret, and with `node.reload_on_change` a change of the
//! configuration.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tokio::signal::unix::Signal;

use super::Broker;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
pub enum ReloadStep {
    Begun,
    Done,
    Failed,
}

pub async fn reload_on_trigger(broker: &Broker, mut triggers: Triggers, report: impl Fn(ReloadStep)) {
    let mut failures = 0_u32;
    loop {
        triggers.next(failures, || broker.running_config().reloaded_files()).await;
        report(ReloadStep::Begun);
        let is_reloaded = broker.reload().await.is_ok();
        failures = if is_reloaded { 0 } else { failures.saturating_add(1) };
        if !is_reloaded {
            reload_files(broker).await;
        }
        report(if is_reloaded { ReloadStep::Done } else { ReloadStep::Failed });
    }
}

pub async fn watch_secret_files(broker: &Broker, mut files: WatchedFiles) {
    loop {
        files.changed(|| broker.running_config().secret_files()).await;
        broker.reload_secret_files().await;
    }
}

/// Reloads the files of the running configuration, each kind separately. An unrelated error in the configuration must
/// not keep an expiring certificate or a deleted user active.
async fn reload_files(broker: &Broker) {
    if let Err(why) = broker.reload_access().await {
        tracing::error!(%why, "cannot reload users and rules: keeping the old ones of each invalid file");
    }
    if let Err(why) = broker.reload_certificates().await {
        tracing::error!(%why, "cannot reload certificates: keeping the old ones of each invalid file");
    }
    if let Err(why) = broker.reload_secrets().await {
        tracing::error!(%why, "cannot reload the cluster secrets: keeping the old ones");
    }
}

pub struct Triggers {
    /// An embedded node handles no signals.
    pub hangups: Option<Signal>,
    pub files: Option<WatchedFiles>,
}

impl Triggers {
    /// `named` lists the files that the configuration names. After `failures` reloads that failed in a row, watched files
    /// are also tried again. The configuration may name a certificate that arrives later.
    async fn next(&mut self, failures: u32, named: impl Fn() -> Vec<PathBuf>) {
        let retry = POLL_INTERVAL.saturating_mul(2_u32.saturating_pow(failures)).min(MAX_RETRY_DELAY);
        let is_retried = failures > 0 && self.files.is_some();
        tokio::select! {
            Some(()) = async { self.hangups.as_mut()?.recv().await } => {}
            Some(()) = async { self.files.as_mut()?.changed(named).await; Some(()) } => {}
            () = tokio::time::sleep(retry), if is_retried => {}
            else => std::future::pending().await,
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
struct FileVersion {
    /// The inode and its creation, because a new file often gets the number of a deleted one.
    identity: (u64, Option<SystemTime>),
    size: u64,
    changed: (i64, i64),
}

/// `None` for a missing file.
type FileVersions = BTreeMap<PathBuf, Option<FileVersion>>;

pub struct WatchedFiles {
    /// The configuration, which names the other files.
    main: Option<PathBuf>,
    /// A half-written file of users or rules is valid, and would end the sessions of the missing users. Such a file
    /// therefore counts as changed only when another file replaces it.
    needs_replacement: bool,
    loaded: FileVersions,
}

impl WatchedFiles {
    /// Call the constructors and [`Self::with_files`] before the files are read, so that no change is missed.
    pub fn for_config(main: Option<PathBuf>) -> Self {
        Self { loaded: versions(main.clone()), main, needs_replacement: true }
    }

    pub fn for_secrets(named: Vec<PathBuf>) -> Self {
        Self { loaded: versions(named), main: None, needs_replacement: false }
    }

    pub fn with_files(mut self, named: Vec<PathBuf>) -> Self {
        self.loaded.extend(versions(named));
        self
    }

    /// Waits until a file has changed and then stayed the same for a poll, because a program may write it in pieces.
    /// A newly named file counts as changed.
    async fn changed(&mut self, named: impl Fn() -> Vec<PathBuf>) {
        let mut seen = self.loaded.clone();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let paths: Vec<PathBuf> = named().into_iter().chain(self.main.clone()).collect();
            if paths.is_empty() && self.loaded.is_empty() {
                continue;
            }
            let Ok(now) = brokerd_base::blocking(move || versions(paths)).await else { continue };
            if now == seen && self.differs(&now) {
                self.loaded = now;
                return;
            }
            seen = now;
        }
    }

    fn differs(&self, now: &FileVersions) -> bool {
        // A shell empties a file long before a slow program fills it.
        if self.main.as_ref().and_then(|main| *now.get(main)?).is_some_and(|main| main.size == 0) {
            return false;
        }
        now.iter().any(|(path, now)| match (self.loaded.get(path), now) {
            // An empty file has locked all clients out, so its first contents count.
            (Some(Some(old)), Some(now))
                if self.needs_replacement && self.main.as_ref() != Some(path) && old.size > 0 =>
            {
                old.identity != now.identity
            }
            (old, now) => old != Some(now),
        })
    }
}

fn versions(paths: impl IntoIterator<Item = PathBuf>) -> FileVersions {
    paths.into_iter().map(|path| (path.clone(), version(&path))).collect()
}

fn version(path: &Path) -> Option<FileVersion> {
    let file = path.metadata().ok()?;
    let identity = (file.ino(), file.created().ok());
    Some(FileVersion { identity, size: file.len(), changed: (file.ctime(), file.ctime_nsec()) })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn write(path: &Path, text: &str) {
        std::fs::write(path, text).unwrap();
    }

    fn replace(path: &Path, text: &str) {
        write(&path.with_extension("new"), text);
        std::fs::rename(path.with_extension("new"), path).unwrap();
    }

    async fn has_changed(watched: &mut WatchedFiles, named: &Path) -> bool {
        tokio::time::timeout(10 * POLL_INTERVAL, watched.changed(|| vec![named.to_owned()])).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn half_written_files_are_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let [main, users] = ["main", "users"].map(|name| directory.path().join(name));
        write(&main, "old");
        write(&users, "old");
        let mut watched = WatchedFiles::for_config(Some(main.clone())).with_files(vec![users.clone()]);
        for (change, file, text, is_change) in [
            (write as fn(&Path, &str), &users, "", false),
            (write, &users, "half", false),
            (replace, &users, "", true),
            (write, &users, "first", true),
            (write, &main, "", false),
            (replace, &users, "whole", false),
            (write, &main, "newer", true),
            (write, &main, "newest", true),
        ] {
            change(file, text);
            assert_eq!(has_changed(&mut watched, &users).await, is_change, "{} = {text:?}", file.display());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn every_change_of_a_secret_file_is_detected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        write(file.path(), "old");
        let mut watched = WatchedFiles::for_secrets(vec![file.path().to_owned()]);
        assert!(!has_changed(&mut watched, file.path()).await);
        for text in ["newer", ""] {
            write(file.path(), text);
            assert!(has_changed(&mut watched, file.path()).await, "{text:?}");
        }
    }
}
