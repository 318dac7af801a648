//! Persists the cache of correct passwords across a restart. Without it, a fleet would wait for one hash per device.
//! The file contains keyed digests. Only the kernel's key ring has the key, until ten minutes after the process ends or
//! until the machine restarts. So a copy of the files does not help to test passwords: an attacker still has to break
//! the hashes.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use linux_keyutils::{Key, KeyPermissionsBuilder, KeyRing, KeyRingIdentifier, Permission};

use super::login_cache::CacheTag;

/// How long the kernel keeps the key after the process has ended, in seconds.
const KEY_TTL_SECS: usize = 600;
/// In `node.data_dir`.
const FILE: &str = "passwords.brokerd";
/// The former name of the file, from which the key name is still derived. It is only read, because the operator
/// may own it.
const OLD_FILE: &str = "passwords";

pub(super) struct CacheFile {
    path: PathBuf,
    /// Each data directory has its own key.
    key_name: String,
    key: [u8; 32],
    /// The number of digests to keep. The file is emptied at twice as many.
    capacity: usize,
    is_in_keyring: AtomicBool,
}

impl CacheFile {
    /// Opens the file of the previous process, if the kernel still has its key. `None` if the system gives no random
    /// numbers.
    pub(super) fn open(directory: &Path, capacity: usize) -> Option<(Self, Vec<CacheTag>)> {
        let (path, old_path) = (directory.join(FILE), directory.join(OLD_FILE));
        let place = std::path::absolute(&old_path).unwrap_or_else(|_| old_path.clone());
        let hashed = digest(&SHA256, place.as_os_str().as_encoded_bytes());
        let key_name =
            hashed.as_ref().iter().take(8).fold("brokerd:".to_owned(), |name, byte| name + &format!("{byte:02x}"));
        if let Some(key) = find_key(&key_name).and_then(|key| key.read_to_vec().ok()?.try_into().ok()) {
            if !path.exists() && old_path.is_file() {
                let _ = std::fs::copy(&old_path, &path); // without it, passwords are checked again
            }
            let bytes = std::fs::read(&path).unwrap_or_default();
            let tags = bytes.as_chunks().0.to_vec();
            return Some((Self { path, key_name, key, capacity, is_in_keyring: true.into() }, tags));
        }
        let _ = std::fs::remove_file(&path); // unreadable without its key
        let mut key = [0; 32];
        SystemRandom::new().fill(&mut key).ok()?;
        Some((Self { path, key_name, key, capacity, is_in_keyring: false.into() }, Vec::new()))
    }

    pub(super) const fn key(&self) -> &[u8] {
        &self.key
    }

    /// Appends digests. If the kernel keeps no keys, as in most containers, nothing is written.
    pub(super) fn add(&self, tags: &[CacheTag]) {
        if tags.is_empty() || self.capacity == 0 || !self.is_in_keyring.load(Ordering::Relaxed) && !self.store_key() {
            return;
        }
        if let Err(error) = self.write(tags) {
            tracing::debug!(%error, "cannot save the cache of checked passwords");
        }
    }

    fn write(&self, tags: &[CacheTag]) -> io::Result<()> {
        let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(&self.path)?;
        if file.metadata()?.len() >= (2 * self.capacity * size_of::<CacheTag>()) as u64 {
            file.set_len(0)?; // it fills again with digests in use
        }
        file.write_all(tags.as_flattened())
    }

    fn store_key(&self) -> bool {
        let given = || {
            let ring = KeyRing::from_special_id(KeyRingIdentifier::User, true)?;
            let key = ring.add_key(&self.key_name, &self.key)?;
            // The next process may be in another session, but has the same user.
            let all = KeyPermissionsBuilder::builder().posessor(Permission::ALL).user(Permission::ALL);
            key.set_perms(all.build())?;
            key.set_timeout(KEY_TTL_SECS)
        };
        let is_given = given().is_ok();
        self.is_in_keyring.store(is_given, Ordering::Relaxed);
        is_given
    }

    /// Makes the kernel keep the key for longer. Call this while the process runs.
    pub(super) fn renew_key(&self) {
        if self.is_in_keyring.load(Ordering::Relaxed) {
            let is_held = find_key(&self.key_name).is_some_and(|key| key.set_timeout(KEY_TTL_SECS).is_ok());
            self.is_in_keyring.store(is_held, Ordering::Relaxed);
        }
    }
}

fn find_key(name: &str) -> Option<Key> {
    KeyRing::from_special_id(KeyRingIdentifier::User, false).ok()?.search(name).ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn cache_survives_restart_only_with_kernel_key() {
        let directory = tempfile::tempdir().unwrap();
        let (kept, before) = CacheFile::open(directory.path(), 10).unwrap();
        assert!(before.is_empty());
        kept.add(&[[1; 32], [2; 32]]);
        kept.add(&[[3; 32]]);
        if !kept.is_in_keyring.load(Ordering::Relaxed) {
            assert!(!kept.path.exists(), "this kernel keeps no keys");
            return println!("SKIPPED: the kernel has no key rings");
        }
        let written = std::fs::read(&kept.path).unwrap();
        assert!(!written.windows(32).any(|bytes| bytes == kept.key), "the key is in the file");
        let (next, found) = CacheFile::open(directory.path(), 10).unwrap();
        assert_eq!((next.key, found), (kept.key, vec![[1; 32], [2; 32], [3; 32]]));
        let old_path = directory.path().join(OLD_FILE);
        std::fs::rename(&kept.path, &old_path).unwrap();
        assert_eq!(CacheFile::open(directory.path(), 10).unwrap().1.len(), 3, "an upgrade keeps the digests");
        find_key(&kept.key_name).unwrap().invalidate().unwrap(); // as after ten minutes
        let (later, found) = CacheFile::open(directory.path(), 10).unwrap();
        assert!(later.key != kept.key && found.is_empty() && !kept.path.exists() && old_path.exists());
    }

    #[test]
    fn file_size_is_bounded() {
        let directory = tempfile::tempdir().unwrap();
        let (kept, _) = CacheFile::open(directory.path(), 4).unwrap();
        (0..100).for_each(|number| kept.write(&[[number; 32]]).unwrap());
        assert!(std::fs::metadata(&kept.path).unwrap().len() <= 8 * 32);
    }
}
