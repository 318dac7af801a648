//! Writes an uploaded archive into a file and passes it on. Removes the file if the upload fails.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::Boxed;
use proto::admin::{ImportReply, Piece};
use tonic::{Status, Streaming};

use super::caller::Grant;
use super::export::contents;
use super::stored_config::ConfigAccess;

/// A stalled upload blocks all other imports.
const MAX_STALL: Duration = Duration::from_secs(300);

pub trait Import: Send + Sync {
    /// Returns the spool file for the archive, or `None` during another import. Dropping the result ends the import.
    fn begin(&self) -> Option<Spool>;
    fn refusal(&self) -> Boxed<'_, Option<String>>;
    /// Checks the archive and imports all of it or nothing.
    fn take(&self, archive: PathBuf) -> Boxed<'_, Result<Imported, String>>;
}

#[derive(Debug)]
pub struct Spool {
    pub path: PathBuf,
    pub permit: tokio::sync::OwnedSemaphorePermit,
}

impl Drop for Spool {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Imported {
    pub contents: store::archive::Contents,
    /// Sessions skipped because their clients have newer ones.
    pub skipped: u64,
}

pub(super) async fn import(
    to: &Arc<dyn Import>,
    mut pieces: Streaming<Piece>,
    access: ConfigAccess,
    grant: &Grant,
) -> Result<ImportReply, Status> {
    let spool = to.begin().ok_or_else(|| Status::failed_precondition("another import is running"))?;
    if let Some(why) = to.refusal().await {
        return Err(Status::failed_precondition(why));
    }
    let failed = |error: io::Error| Status::aborted(format!("cannot write `{}`: {error}", spool.path.display()));
    let mut file = create(&spool.path).map_err(failed)?;
    let stalled =
        |_| Status::aborted(format!("the upload has stalled for {} s: run the import again", MAX_STALL.as_secs()));
    while let Some(Piece { bytes, .. }) = tokio::time::timeout(MAX_STALL, pieces.message()).await.map_err(stalled)?? {
        grant.check()?;
        file = run_blocking(move || file.write_all(&bytes).map(|()| file)).await.map_err(failed)?;
    }
    run_blocking(move || file.sync_all()).await.map_err(failed)?;
    let path = spool.path.clone();
    let allowed = run_blocking(move || Ok(access.authorize_import(&path))).await.map_err(failed)?;
    allowed.map_err(Status::permission_denied)?;
    grant.check()?;
    // In a task of its own, so that a caller who hangs up does not leave half an import.
    let to = to.clone();
    let importing = tokio::spawn(brokerd_base::boxed(async move {
        let imported = to.take(spool.path.clone()).await;
        drop(spool);
        imported
    }));
    let imported =
        importing.await.map_err(|error| Status::aborted(error.to_string()))?.map_err(Status::invalid_argument)?;
    Ok(ImportReply { contents: Some(contents(imported.contents)), skipped: imported.skipped })
}

/// Only this user may read the file, because it contains messages.
fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
}

async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    brokerd_base::blocking(work).await.map_err(io::Error::other)?
}
