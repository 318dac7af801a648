//! Imports the user database, the stored rules and the stored configuration from an archive. First writes the rows to
//! disk, where they can still be removed. Merges with existing rows and replaces none.

use std::path::Path;

use brokerd_access::identities::rules::is_rule;
use brokerd_access::identities::{BackupRow, Identities, Restoring, is_key, settings};
use store::archive::{ArchiveError, identities};

use super::import::run_blocking;

const PAGE_SIZE: usize = 1000;

#[derive(Clone)]
pub(super) struct ReplicatedTables {
    pub(super) users: Option<Identities>,
    pub(super) rules: Identities,
    pub(super) settings: Identities,
}

/// Rows on the disk that are not yet in effect.
#[derive(Default)]
pub(super) struct Restore(Vec<StagedRows>);

struct StagedRows {
    table: Identities,
    rows: Vec<BackupRow>,
    needs_review: bool,
    _restoring: Restoring,
}

/// The rows that do not belong to the user database, deleted ones included.
#[derive(Clone, Copy, Default)]
pub(super) struct OtherRows {
    pub(super) rules: u64,
    pub(super) settings: u64,
}

pub(super) async fn count_other_rows(archive: &Path) -> Result<OtherRows, ArchiveError> {
    let path = archive.to_owned();
    run_blocking(move || {
        let mut count = OtherRows::default();
        for row in identities(&path)? {
            let (key, _) = row?;
            count.rules += u64::from(is_rule(&key));
            count.settings += u64::from(settings::from_archive_key(&key).is_some());
        }
        Ok(count)
    })
    .await
}

impl Restore {
    pub(super) async fn begin(tables: ReplicatedTables, archive: &Path) -> Result<Self, ArchiveError> {
        let path = archive.to_owned();
        let rows = run_blocking(move || identities(&path)?.collect::<Result<Vec<BackupRow>, _>>()).await?;
        let (mut units, mut rules, mut users) = (Vec::new(), Vec::new(), Vec::new());
        for (key, row) in rows {
            match settings::from_archive_key(&key) {
                Some(key) if is_key(&key) => units.push((key, row)),
                _ if !is_key(&key) => return Err(ArchiveError::Refused("a row of its user database has no name")),
                _ if is_rule(&key) => rules.push((key, row)),
                _ => users.push((key, row)),
            }
        }
        // Rules need their bridges, and users can publish as soon as they are activated.
        let parts = [(tables.settings, units, true), (tables.rules, rules, true)].into_iter();
        let parts = parts.chain(tables.users.map(|table| (table, users, false)));
        let begun = |(table, rows, needs_review): (Identities, _, _)| StagedRows {
            _restoring: table.restoring(),
            table,
            rows,
            needs_review,
        };
        let restore = Self(parts.filter(|(_, rows, _)| !rows.is_empty()).map(begun).collect());
        match restore.write().await {
            Ok(()) => Ok(restore),
            Err(error) => {
                restore.roll_back().await;
                Err(error)
            }
        }
    }

    async fn write(&self) -> Result<(), ArchiveError> {
        for StagedRows { table, rows, .. } in &self.0 {
            for rows in rows.chunks(PAGE_SIZE) {
                table.put_by(rows).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn commit(self) -> Result<(), ArchiveError> {
        for StagedRows { table, rows, needs_review, _restoring } in self.0 {
            let restored = table.clone();
            let taken = table.spawn(async move { restored.take_up(&rows).await }).await;
            taken.map_err(std::io::Error::other)??;
            if needs_review {
                table.review_everybody().await;
            }
        }
        Ok(())
    }

    pub(super) async fn roll_back(self) {
        for StagedRows { table, rows, _restoring, .. } in self.0 {
            for rows in rows.chunks(PAGE_SIZE) {
                if let Err(error) = table.drop_by(rows).await {
                    tracing::error!(%error, "cannot remove the users or rules of a failed import from disk");
                    break;
                }
            }
        }
    }
}
