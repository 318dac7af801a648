//! Two servers, of which one replicates the other, behind one address. The address is a symbolic link to the socket of
//! the primary. After a failover, open connections stay with the old primary, as with a virtual IP address. The new
//! primary has all acknowledged changes.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demoted {
    /// The old primary neither receives nor accepts changes, but still answers reads with stale data.
    IsCutOff,
    IsKilled,
}

pub trait Replicated: Sized {
    fn primary() -> Self;

    /// Starts a replica with all data. From now on, every acknowledged change is on both servers.
    fn replica(&self) -> Self;

    /// Promotes this replica. It must have all changes that `before` acknowledged.
    fn take_over(&self, before: &Self);

    fn demote(&mut self, to: Demoted);

    fn socket(&self) -> PathBuf;
}

#[derive(Debug)]
pub struct Pair<S> {
    directory: TempDir,
    primary: S,
    /// The replica, or the old primary.
    other: S,
}

impl<S: Replicated> Pair<S> {
    #[must_use]
    pub fn start() -> Self {
        let primary = S::primary();
        let pair = Self { directory: tempfile::tempdir().unwrap(), other: primary.replica(), primary };
        pair.link_to_primary();
        pair
    }

    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.directory.path().join("primary")
    }

    #[must_use]
    pub const fn primary(&self) -> &S {
        &self.primary
    }

    pub fn fail_over(&mut self, demoted: Demoted) {
        self.other.take_over(&self.primary);
        self.primary.demote(demoted);
        std::mem::swap(&mut self.primary, &mut self.other);
        self.link_to_primary();
    }

    /// Starts a new replica to replace the old primary.
    pub fn renew(&mut self) {
        self.other = self.primary.replica();
    }

    pub fn lose_replica(&mut self) {
        self.other.demote(Demoted::IsKilled);
    }

    fn link_to_primary(&self) {
        let next = self.directory.path().join("next");
        symlink(self.primary.socket(), &next).unwrap();
        std::fs::rename(next, self.socket()).unwrap();
    }
}

#[expect(clippy::disallowed_methods, reason = "what is waited for is another process")]
pub(super) fn wait_until(what: &str, is_so: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_so() {
        assert!(Instant::now() < deadline, "waited {TIMEOUT:?} for: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
