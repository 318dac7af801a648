//! Imports an archive into this node, which must be empty and alone. A checked archive is kept until all its data is in
//! the stores. After a crash, the next start finishes the import.
//!
//! Users are activated last, after their sessions are restored. A user who logged in earlier would get a new session.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hashbrown::HashSet;
use store::archive::{Applied, ArchiveError, Checked, Contents, apply, check};
use store::{Sid, State, Store, StoreError};
use tokio::sync::Semaphore;

use super::restore::{Restore, Tables, count_rules};
use super::{Foundation, keep};
use crate::admin::{Import, Imported, Spool};
use crate::cluster::{Cluster, MemberState};
use crate::registry::Boxed;
use crate::retain::Retained;
use crate::time::NodeClock;
use crate::worker::{Restored, Workers};

/// An archive that is being uploaded.
const PARTIAL: &str = "import.partial";
/// A checked archive that is being imported.
const CHECKED: &str = "import.archive";
/// An archive that could not be finished at a start.
const FAILED: &str = "import.failed";
const NO_STORE: &str = "`persistence.backend = memory` stores nothing: configure a persistent store on this node";
const PAGE: usize = 1000;

pub(super) struct Importer {
    store: Option<Arc<Store>>,
    workers: Workers,
    retained: Arc<Retained>,
    cluster: Option<Cluster>,
    tables: Tables,
    node: String,
    directory: PathBuf,
    time: NodeClock,
    one: Arc<Semaphore>,
}

impl Importer {
    pub(super) fn new(base: &Foundation, cluster: Option<&Cluster>) -> Self {
        Self {
            store: base.store.clone(),
            workers: base.workers.clone(),
            retained: base.retained.clone(),
            cluster: cluster.cloned(),
            tables: tables(base),
            node: base.name.clone(),
            directory: base.data.path().to_owned(),
            time: base.time,
            one: Arc::new(Semaphore::new(1)),
        }
    }

    async fn obstacle(&self) -> Result<Option<String>, StoreError> {
        if self.store.as_ref().is_some_and(|store| store.state() != State::Ok) {
            return Ok(Some("the store accepts no changes now: see `brokerctl status`".into()));
        }
        let is_there = |state| matches!(state, MemberState::Up | MemberState::Joining | MemberState::Leaving);
        let members = self.cluster.as_ref().map(Cluster::members).unwrap_or_default();
        if let Some(other) = members.iter().find(|member| !member.is_self && is_there(member.state)) {
            // Other nodes would not know the sessions, and would create new ones for the same clients.
            return Ok(Some(format!("`{}` is up: import into a single node, then let the others join", other.name)));
        }
        let sessions = self.workers.count().await.total;
        let kept = match &self.store {
            Some(store) => !store.scan_sessions(None, 1, false).await?.items.is_empty(),
            None => false,
        };
        let (retained, delayed) = (self.retained.counts().messages, self.workers.delayed());
        if sessions > 0 || kept || retained > 0 || delayed > 0 {
            return Ok(Some(format!(
                "this node is not empty: {sessions} sessions, {retained} retained and {delayed} delayed messages. \
                 Start it with an empty `node.data_dir`, and without the sections of bridges and rules, whose queues are sessions"
            )));
        }
        Ok(None)
    }

    /// `rules` counts the rows of `contents.identities` that are stored rules.
    fn lacks(&self, contents: &Contents, rules: u64) -> Option<String> {
        let Contents { sessions, retained, delayed, identities, .. } = *contents;
        let has_use = self.tables.users.is_some() || rules > 0;
        if self.store.is_none() && (sessions + retained + delayed > 0 || !has_use) {
            return Some(NO_STORE.into());
        }
        if rules > 0 && !self.tables.rules.is_empty() {
            return Some(
                "this node is not empty: it has, or had, stored rules: start it with an empty `node.data_dir`".into(),
            );
        }
        match &self.tables.users {
            _ if identities == rules => None,
            None => {
                Some("the archive contains users, groups or bans: start this node with `auth.identities = true`".into())
            }
            Some(table) => {
                let names = table.names();
                let why = "this node is not empty: it has, or had, {} users, groups, administrators or rules: start it \
                           with an empty `node.data_dir`";
                (names > 0).then(|| why.replace("{}", &names.to_string()))
            }
        }
    }

    async fn import(&self, archive: PathBuf) -> Result<Imported, String> {
        let path = archive.clone();
        let checked = blocking(move || check(&path)).await.map_err(|error| error.to_string())?;
        let rules = match checked.contents.identities {
            0 => 0,
            _ => count_rules(&archive).await.map_err(|error| error.to_string())?,
        };
        if let Some(why) = self.lacks(&checked.contents, rules) {
            return Err(why);
        }
        self.import_checked(archive, checked).await.map_err(|error| error.to_string())
    }

    async fn import_checked(&self, archive: PathBuf, checked: Checked) -> Result<Imported, ArchiveError> {
        let identities = checked.contents.identities;
        let path = self.directory.join(CHECKED);
        fs::rename(&archive, &path)?;
        File::open(&self.directory)?.sync_all()?;
        let put = put(self.store.clone(), self.tables.clone(), self.node.clone(), path.clone(), checked).await;
        fs::remove_file(&path)?;
        let (applied, restore) = put?;
        let contents = Contents { identities, ..applied.contents };
        let imported = Imported { contents, skipped: applied.skipped };
        self.take_up(applied, restore).await?;
        tracing::info!(?imported, "imported an archive");
        Ok(imported)
    }

    async fn take_up(&self, applied: Applied, restore: Restore) -> Result<(), ArchiveError> {
        // Until their users are loaded, a review would end the sessions.
        let _reviews_wait = match &self.tables.users {
            Some(identities) => Some(identities.pause_reviews().await),
            None => None,
        };
        for kept in applied.retained {
            keep::retain(&self.retained, &self.time.read(), kept);
        }
        let none = || (0..self.workers.workers()).map(|_| Restored::default()).collect::<Vec<_>>();
        let sids: HashSet<Sid, foldhash::fast::RandomState> = applied.sids.into_iter().collect();
        let mut after = None;
        while let Some(store) = &self.store {
            let mut restored = none();
            let page = store.scan_sessions(after, PAGE, true).await?;
            for head in page.items.into_iter().filter(|head| sids.contains(&head.sid)) {
                restored[usize::from(self.workers.worker_of(&head.client_id))].sessions.push(head);
            }
            self.workers.take_up(restored).await;
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        restore.take_up().await?;
        // Delayed messages come last, because due ones are published at once. By then, their publishers and all
        // subscriptions must be there.
        let mut restored = none();
        for kept in applied.delayed {
            let worker = usize::from(self.workers.worker_of(&kept.client_id));
            restored[worker].delayed.push(kept);
        }
        self.workers.take_up(restored).await;
        Ok(())
    }
}

impl Import for Importer {
    fn begin(&self) -> Option<Spool> {
        let permit = self.one.clone().try_acquire_owned().ok()?;
        Some(Spool { path: self.directory.join(PARTIAL), permit })
    }

    fn refusal(&self) -> Boxed<'_, Option<String>> {
        Box::pin(async { self.obstacle().await.unwrap_or_else(|error| Some(error.to_string())) })
    }

    fn take(&self, archive: PathBuf) -> Boxed<'_, Result<Imported, String>> {
        Box::pin(async move {
            if let Some(why) = self.refusal().await {
                return Err(why); // a client has connected during the upload
            }
            self.import(archive).await
        })
    }
}

/// Finishes an import that a crash has interrupted, before the store is read.
pub(super) async fn finish(base: &Foundation) -> anyhow::Result<()> {
    let directory = base.data.path();
    let _ = fs::remove_file(directory.join(PARTIAL)); // the upload was never completed
    let path = directory.join(CHECKED);
    if !path.exists() {
        return Ok(());
    }
    match finish_one(base, path.clone()).await {
        Ok(applied) => {
            tracing::warn!(contents = ?applied.contents, "finished an interrupted import");
            fs::remove_file(&path)?;
        }
        Err(error @ (ArchiveError::Store(_) | ArchiveError::Refused(_))) => {
            return Err(anyhow::anyhow!("`{}`, an interrupted import: {error}", path.display()));
        }
        Err(error) => {
            let aside = directory.join(FAILED);
            fs::rename(&path, &aside)?;
            tracing::error!(%error, aside = %aside.display(), "cannot finish an interrupted import");
        }
    }
    Ok(())
}

fn tables(base: &Foundation) -> Tables {
    Tables { users: base.identities.clone(), rules: base.stored_rules.clone() }
}

async fn finish_one(base: &Foundation, path: PathBuf) -> Result<Applied, ArchiveError> {
    let archive = path.clone();
    let checked = blocking(move || check(&archive)).await?;
    let (applied, restore) = put(base.store.clone(), tables(base), base.name.clone(), path, checked).await?;
    restore.take_up().await?;
    Ok(applied)
}

/// Writes everything into the stores, or nothing. Uses a separate thread, because it reads the archive meanwhile.
async fn put(
    store: Option<Arc<Store>>,
    tables: Tables,
    node: String,
    path: PathBuf,
    checked: Checked,
) -> Result<(Applied, Restore), ArchiveError> {
    let restore = match checked.contents.identities {
        0 => Restore::default(),
        _ => Restore::begin(tables, &path).await?,
    };
    let Some(store) = store else { return Ok((Applied::default(), restore)) };
    let runtime = tokio::runtime::Handle::current();
    match blocking(move || runtime.block_on(apply(&store, &node, Path::new(&path), &checked))).await {
        Ok(applied) => Ok((applied, restore)),
        Err(error) => {
            restore.give_up().await;
            Err(error)
        }
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ArchiveError> + Send + 'static,
) -> Result<T, ArchiveError> {
    crate::blocking(work).await.map_err(io::Error::other)?
}
