//! Imports the user database and the stored rules from an archive. First writes the rows to disk, where they can still
//! be removed. Merges with existing rows and replaces none.

use std::path::Path;

use brokerd_access::identities::rules::is_rule;
use brokerd_access::identities::{BackupRow, Identities, Restoring, is_key};
use store::archive::{ArchiveError, identities};

use super::import::run_blocking;

const PAGE_SIZE: usize = 1000;

#[derive(Clone)]
pub(super) struct UserAndRuleTables {
    pub(super) users: Option<Identities>,
    pub(super) rules: Identities,
}

/// Rows on the disk that are not yet in effect.
#[derive(Default)]
pub(super) struct Restore(Vec<StagedRows>);

struct StagedRows {
    table: Identities,
    rows: Vec<BackupRow>,
    _restoring: Restoring,
}

/// The number of rows that are stored rules, deleted ones included.
pub(super) async fn count_rules(archive: &Path) -> Result<u64, ArchiveError> {
    let path = archive.to_owned();
    run_blocking(move || identities(&path)?.try_fold(0, |count, row| Ok(count + u64::from(is_rule(&row?.0))))).await
}

impl Restore {
    pub(super) async fn begin(tables: UserAndRuleTables, archive: &Path) -> Result<Self, ArchiveError> {
        let path = archive.to_owned();
        let rows = run_blocking(move || identities(&path)?.collect::<Result<Vec<BackupRow>, _>>()).await?;
        if rows.iter().any(|(key, _)| !is_key(key)) {
            return Err(ArchiveError::Refused("a row of its user database has no name"));
        }
        let (rules, users): (Vec<_>, Vec<_>) = rows.into_iter().partition(|(key, _)| is_rule(key));
        // Rules come first, because users can publish as soon as they are activated.
        let parts = [(tables.rules, rules)].into_iter().chain(tables.users.map(|table| (table, users)));
        let begun = |(table, rows): (Identities, _)| StagedRows { _restoring: table.restoring(), table, rows };
        let restore = Self(parts.filter(|(_, rows)| !rows.is_empty()).map(begun).collect());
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
        for StagedRows { table, rows, _restoring } in self.0 {
            let (restored, has_rules) = (table.clone(), rows.iter().any(|(key, _)| is_rule(key)));
            let taken = table.spawn(async move { restored.take_up(&rows).await }).await;
            taken.map_err(std::io::Error::other)??;
            if has_rules {
                table.review_everybody().await;
            }
        }
        Ok(())
    }

    pub(super) async fn roll_back(self) {
        for StagedRows { table, rows, _restoring } in self.0 {
            for rows in rows.chunks(PAGE_SIZE) {
                if let Err(error) = table.drop_by(rows).await {
                    tracing::error!(%error, "cannot remove the users or rules of a failed import from disk");
                    break;
                }
            }
        }
    }
}
