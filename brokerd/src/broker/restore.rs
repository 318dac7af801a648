//! Imports the table of identities from an archive. First writes the rows to disk, where they can still be removed.
//! Merges with existing rows and replaces none.

use std::path::Path;

use store::archive::{ArchiveError, identities};

use super::import::blocking;
use crate::identities::{Identities, Kept, Restoring, is_key};

const PAGE: usize = 1000;

/// Rows on the disk that are not yet in effect.
pub(super) struct Restore(Option<Begun>);

struct Begun {
    table: Identities,
    rows: Vec<Kept>,
    _restoring: Restoring,
}

impl Restore {
    pub(super) async fn begin(table: Option<Identities>, archive: &Path) -> Result<Self, ArchiveError> {
        let Some(table) = table else { return Ok(Self(None)) };
        let path = archive.to_owned();
        let rows = blocking(move || identities(&path)?.collect::<Result<Vec<Kept>, _>>()).await?;
        if rows.iter().any(|(key, _)| !is_key(key)) {
            return Err(ArchiveError::Refused("a row of its user database has no name"));
        }
        let restore = Begun { _restoring: table.restoring(), table, rows };
        for rows in restore.rows.chunks(PAGE) {
            if let Err(error) = restore.table.put_by(rows).await {
                Self(Some(restore)).give_up().await;
                return Err(error.into());
            }
        }
        Ok(Self(Some(restore)))
    }

    pub(super) async fn take_up(self) -> Result<(), ArchiveError> {
        let Some(Begun { table, rows, _restoring }) = self.0 else { return Ok(()) };
        let restored = table.clone();
        let taken = table.spawn(async move { restored.take_up(&rows).await }).await;
        taken.map_err(std::io::Error::other)?.map_err(Into::into)
    }

    pub(super) async fn give_up(self) {
        let Some(Begun { table, rows, _restoring }) = self.0 else { return };
        for rows in rows.chunks(PAGE) {
            if let Err(error) = table.drop_by(rows).await {
                return tracing::error!(%error, "cannot remove the users of a failed import from disk");
            }
        }
    }
}
