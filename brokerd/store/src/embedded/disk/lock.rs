//! The lock of a store's directory.

use std::fs::{File, TryLockError};
use std::path::Path;

/// Held until it is dropped.
#[derive(Debug)]
pub(super) struct DirectoryLock(File);

impl DirectoryLock {
    pub(super) fn acquire(directory: &Path) -> Result<Self, TryLockError> {
        let file = File::options().create(true).append(true).open(directory.join("owner.lock"));
        let file = file.map_err(TryLockError::Error)?;
        file.try_lock()?;
        Ok(Self(file))
    }
}

impl Drop for DirectoryLock {
    /// Closing the file is not enough. A child process shares it between `fork` and `exec`, and so keeps the lock.
    fn drop(&mut self) {
        let _ = self.0.unlock(); // the lock still ends with the last descriptor
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn inherited_descriptor_does_not_keep_the_lock() {
        let directory = tempfile::tempdir().unwrap();
        let lock = DirectoryLock::acquire(directory.path()).unwrap();
        let _inherited = lock.0.try_clone().unwrap();
        assert!(matches!(DirectoryLock::acquire(directory.path()), Err(TryLockError::WouldBlock)));
        drop(lock);
        DirectoryLock::acquire(directory.path()).unwrap();
    }
}
