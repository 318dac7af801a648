//! Replicas that may have the last copy of some messages. They wait for an operator under another name.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::held::{DiskReplicas, ReplicaStore, Replicas};
use crate::UnixMillis;
use crate::embedded::DiskSettings;
use crate::error::StoreError;

/// A directory is renamed to `STORE-REPLICA.set-aside.REASON.TIME`, which needs no space on a full disk.
pub const SET_ASIDE_MARK: &str = ".set-aside.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetAsideReason {
    /// The cluster has continued with an older copy.
    Newer,
    /// No node has confirmed that it has the data.
    Unconfirmed,
    /// This node no longer has replicas.
    Disabled,
    /// The cluster has continued without the last commits, which may have been unacknowledged.
    Ahead,
}

impl SetAsideReason {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Newer => "newer",
            Self::Unconfirmed => "unconfirmed",
            Self::Disabled => "disabled",
            Self::Ahead => "ahead",
        }
    }
}

#[derive(Clone, Debug)]
pub struct SetAsideStore {
    /// That of the replica.
    pub id: String,
    pub reason: String,
    pub since: UnixMillis,
    directory: PathBuf,
    name: String,
}

/// Sets a closed replica aside, or deletes it if it has no data. Returns whether it was set aside. May block.
///
/// # Errors
/// The disk has failed.
pub fn set_aside(
    replicas: &dyn Replicas,
    name: &str,
    reason: SetAsideReason,
    now: UnixMillis,
) -> Result<bool, StoreError> {
    if replicas.open(name).and_then(|replica| has_data(&*replica)) == Ok(false) {
        return replicas.remove(name).map(|()| false);
    }
    replicas.rename(name, &format!("{name}{SET_ASIDE_MARK}{}.{now}", reason.name())).map(|()| true)
}

fn has_data(replica: &dyn ReplicaStore) -> Result<bool, StoreError> {
    let is_complete = replica.commits().is_some();
    Ok(is_complete && !(replica.sessions(None, 1)?.items.is_empty() && replica.delayed(None, 1)?.items.is_empty()))
}

pub(super) fn rename(directory: &Path, from: &str, to: &str) -> Result<(), StoreError> {
    let from = directory.join(from);
    let renamed = fs::rename(&from, directory.join(to)).and_then(|()| File::open(directory)?.sync_all());
    renamed.map_err(|error| StoreError::Open(from.display().to_string(), error.to_string()))
}

fn replicas_in(directory: &Path) -> DiskReplicas {
    DiskReplicas { settings: DiskSettings { reserve: 0, ..DiskSettings::new(directory.to_owned()) }, is_durable: true }
}

/// All methods may block.
impl SetAsideStore {
    #[must_use]
    pub fn list(directory: &Path) -> Vec<Self> {
        let parse = |name: String| {
            let (ids, rest) = name.split_once(SET_ASIDE_MARK)?;
            let (_, id) = ids.split_once('-')?;
            let (reason, since) = rest.split_once('.')?;
            Some(Self {
                id: id.into(),
                reason: reason.into(),
                since: since.parse().ok()?,
                directory: directory.into(),
                name,
            })
        };
        replicas_in(directory).names().into_iter().filter_map(parse).collect()
    }

    #[must_use]
    pub fn bytes(&self) -> u64 {
        used_bytes(&self.directory.join(&self.name))
    }

    /// # Errors
    /// The files are damaged, or the disk is full.
    pub fn open(&self) -> Result<Box<dyn ReplicaStore>, StoreError> {
        replicas_in(&self.directory).open(&self.name)
    }

    /// # Errors
    /// The disk has failed.
    pub fn delete(&self) -> Result<(), StoreError> {
        replicas_in(&self.directory).remove(&self.name)
    }
}

/// Counts blocks, because a journal is a sparse file.
fn used_bytes(path: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    const BLOCK_SIZE: u64 = 512;
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => {
            fs::read_dir(path).into_iter().flatten().flatten().map(|entry| used_bytes(&entry.path())).sum()
        }
        Ok(metadata) => metadata.blocks() * BLOCK_SIZE,
        Err(_) => 0,
    }
}
