//! An import during the start, before any bridge or client connects. `brokerd --restore` prepares one, and a crash during
//! `brokerctl data import` leaves one behind.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use brokerd_admin::grpc::Imported;
use brokerd_base::alarms::{AlarmCause, Board, Description};
use brokerd_base::metrics::Metrics;
use brokerd_config::Config;
use brokerd_engine::worker::Workers;
use store::archive::{ArchiveError, SkippedSessions, check};
use tokio::time::Instant;

use super::{CHECKED_FILE, Importer, PAGE_SIZE, PARTIAL_FILE, StagedImport, not_empty_error, run_blocking};
use crate::broker::{NodeParts, Origin, StartOptions, certificates, persistence};

/// An archive that could not be finished at a start.
const FAILED_FILE: &str = "import.failed";

/// Checks an archive, and copies it into the data directory of a node that is not running.
pub(crate) async fn prepare_restore(Origin { running, read }: Origin, archive: &Path) -> anyhow::Result<()> {
    let config = running.config();
    let wrong = |why: &dyn std::fmt::Display| anyhow!("cannot restore `{}`: {why}", archive.display());
    if !fs::metadata(archive).map_err(|error| wrong(&error))?.is_file() {
        return Err(wrong(&"it is not a regular file"));
    }
    let mut base = NodeParts::build(config, read, StartOptions::default(), <_>::default())?;
    base.open_store(config).await?;
    persistence::load_retained(&base).await?;
    let importer = Importer::new(config, &base, None);
    let delayed = match &base.store {
        Some(store) => store.scan_delayed(None, PAGE_SIZE).await?.items.len(),
        None => 0,
    };
    let stored =
        [importer.count_sessions_before(u64::MAX).await?, base.retained.counts().messages as u64, delayed as u64];
    if let Some(why) = not_empty_error(stored) {
        return Err(wrong(&why));
    }
    importer.check(archive).await.map_err(|why| wrong(&why))?;
    certificates::distrust_older(&base.data).map_err(|error| wrong(&error))?;
    let partial = importer.directory.join(PARTIAL_FILE);
    let copy = || {
        let mut file = File::create(&partial)?;
        std::io::copy(&mut File::open(archive)?, &mut file)?;
        file.sync_all()?;
        importer.accept(&partial)
    };
    copy().map_err(|error| {
        let _ = fs::remove_file(&partial); // if this fails, the next start removes it
        wrong(&format!("cannot write `{}`: {error}", partial.display()))
    })
}

/// An import that is in the stores. The start loads it with all other data.
pub(in crate::broker) struct PendingImport {
    skipped: Option<SkippedSessions>,
    delayed: Vec<store::Delayed>,
    imported: Imported,
    metrics: Metrics,
    alarms: Arc<Board>,
}

impl PendingImport {
    /// Writes a waiting archive into the stores. Call this before the store is read.
    pub(in crate::broker) async fn begin(config: &Config, base: &NodeParts) -> anyhow::Result<Option<Self>> {
        let directory = base.data.path();
        let _ = fs::remove_file(directory.join(PARTIAL_FILE)); // the upload was never completed
        let path = directory.join(CHECKED_FILE);
        if !path.exists() {
            return Ok(None);
        }
        tracing::info!("importing an archive before the node starts");
        match Self::write(&Importer::new(config, base, None), base).await {
            Ok(unfinished) => Ok(Some(unfinished)),
            Err(error @ (ArchiveError::Store(_) | ArchiveError::Refused(_))) => {
                Err(anyhow!("`{}`, an interrupted import: {error}", path.display()))
            }
            Err(error) => {
                let aside = directory.join(FAILED_FILE);
                fs::rename(&path, &aside)?;
                tracing::error!(%error, aside = %aside.display(), "cannot finish an interrupted import");
                Ok(None)
            }
        }
    }

    async fn write(importer: &Importer, base: &NodeParts) -> Result<Self, ArchiveError> {
        let path = importer.directory.join(CHECKED_FILE);
        let checked = run_blocking(move || check(&path)).await?;
        let StagedImport { applied, skipped, tables } = importer.write(checked, <_>::default()).await?;
        tables.commit().await?;
        // From a shared store, a start loads only the delayed messages with this node's name.
        let delayed = if base.shared_store().is_some() { applied.delayed } else { Vec::new() };
        let (metrics, alarms) = (base.metrics.clone(), base.alarms.clone());
        Ok(Self { metrics, alarms, skipped, delayed, imported: Imported { contents: applied.contents, skipped: 0 } })
    }

    /// Call this when the workers have the sessions, and before their timers run.
    pub(in crate::broker) async fn finish(mut self, importer: &Importer) -> anyhow::Result<()> {
        importer.load_delayed(self.delayed).await;
        let completed = importer.complete(self.skipped, &mut self.imported).await;
        completed.map_err(|error| anyhow!("cannot finish the import: {error}: start the node again"))?;
        tracing::info!(imported = ?self.imported, "imported an archive");
        let unmerged = count_unmerged(&importer.workers).await;
        let dropped = self.metrics.totals().into_iter().find(|(name, _)| *name == "delivery.dropped.superseded");
        let lost = unmerged + dropped.map_or(0, |(_, count)| count);
        let alarm = (lost > 0).then(|| incomplete_alarm(lost));
        self.alarms.report("restore", alarm.into_iter().collect(), Instant::now());
        Ok(())
    }
}

/// The archived messages that the sessions of other nodes have not taken within a moment.
async fn count_unmerged(workers: &Workers) -> u64 {
    const TIMEOUT: Duration = Duration::from_secs(2);
    const POLL_INTERVAL: Duration = Duration::from_millis(100);
    let until = Instant::now() + TIMEOUT;
    loop {
        let count = workers.superseded_sessions().await.iter().map(|session| session.messages).sum();
        if count == 0 || Instant::now() >= until {
            return count;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn incomplete_alarm(lost: u64) -> AlarmCause {
    let what = Description::new(
        format!(
            "{lost} archived messages were not restored, because other nodes already had sessions for their clients or bridges"
        ),
        "Keep the archive, which still has them. Restore it into a node that starts before all others. A restart ends this alarm.",
    );
    AlarmCause::warning("restore_incomplete", "", what, "brokerctl sessions list")
}
