//! Saves the active revocation lists, so that a restart does not go back to older ones. All functions block.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use files::pem::{CrlError, Revocations};

use super::Listener;
use super::tls_files::TlsFiles;

/// A directory with a PEM file for each listener that has `crl`.
pub(super) struct SavedCrls(PathBuf);

impl SavedCrls {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self(data_dir.join("revocations.brokerd"))
    }

    fn file(&self, listener: &Listener) -> PathBuf {
        self.0.join(format!("{}.{}.crl", listener.config.kind.name(), listener.config.name))
    }

    /// The listener's files with the lists of the last run, if those differ.
    pub(super) fn read(&self, listener: &Listener) -> Option<TlsFiles> {
        let (file, current) = (self.file(listener), listener.crl().and(listener.tls_files())?);
        let file = if file.exists() { file } else { self.find_by_ca(&current)? };
        if has_content(&file, &current.revocations.to_pem()) {
            return None;
        }
        let (saved, error) = Revocations::read_saved(&file, &current.authorities);
        // The other errors mean that a CA was removed or replaced.
        if let Some(why) = error.filter(|it| !matches!(it, CrlError::UnknownIssuer(_) | CrlError::BadSignature(_))) {
            tracing::warn!(file = %file.display(), %why, "ignored saved revocation lists");
        }
        Some(TlsFiles { revocations: Arc::new(saved), ..current })
    }

    /// The newest file with a list of these CAs, because a listener may have been renamed.
    fn find_by_ca(&self, current: &TlsFiles) -> Option<PathBuf> {
        let files = fs::read_dir(&self.0).ok()?.flatten().map(|entry| entry.path());
        let usable = files.filter(|file| !Revocations::read_usable(file, &current.authorities).0.to_pem().is_empty());
        usable.max_by_key(|file| file.metadata().and_then(|it| it.modified()).ok())
    }

    /// A full disk must not delay a revocation, so errors are only logged.
    pub(super) fn write(&self, listeners: impl Iterator<Item = Arc<Listener>>) {
        for listener in listeners {
            let (file, Some(contents)) = (self.file(&listener), listener.tls_files()) else { continue };
            if let Err(error) = self.replace(&file, &contents.revocations.to_pem()) {
                tracing::warn!(file = %file.display(), %error, "cannot save revocation lists: a restart accepts older ones");
            }
        }
    }

    fn replace(&self, file: &Path, text: &str) -> io::Result<()> {
        if text.is_empty() {
            return if file.exists() { fs::remove_file(file) } else { Ok(()) };
        }
        if has_content(file, text) {
            return Ok(());
        }
        fs::create_dir_all(&self.0)?;
        let temporary = file.with_extension("new");
        let mut new = File::create(&temporary)?;
        new.write_all(text.as_bytes())?;
        new.sync_all()?;
        fs::rename(temporary, file)?;
        File::open(&self.0)?.sync_all()
    }
}

fn has_content(file: &Path, text: &str) -> bool {
    files::read(file, text.len() as u64, files::Others::ReadAndWrite).is_ok_and(|saved| saved == text.as_bytes())
}
