//! Imports an archive into this node, which must be new and alone. A checked archive is kept until all its data is in
//! the stores. After a crash, the next start finishes the import.
//! docs/contributing/decisions/0050-pause-the-node-during-an-archive-import.md

pub(super) mod at_start;
mod merge;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use brokerd_access::auth::{Access, Principal};
use brokerd_admin::grpc::{Import, Imported, Spool};
use brokerd_base::registry::{Boxed, Clock, LocalSessions};
use brokerd_base::retain::Retained;
use brokerd_base::time::NodeClock;
use brokerd_cluster::{Cluster, MemberState};
use brokerd_config::{Bridge, Config};
use brokerd_engine::worker::Workers;
use parking_lot::Mutex;
use platform::hash::HashSet;
use store::archive::{Applied, ArchiveError, Checked, Contents, SkippedSessions, apply_except, check};
use store::{SessionRecord, Sid, State, Store, StoreError};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::restore::{OtherRows, ReplicatedTables, Restore, count_other_rows};
use super::tenants::unisolated;
use super::{NodeParts, persistence};

/// An archive that is being uploaded.
const PARTIAL_FILE: &str = "import.partial";
/// A checked archive that is being imported.
const CHECKED_FILE: &str = "import.archive";
const NO_STORE: &str = "`persistence.backend = memory` stores nothing: configure a persistent store on this node";
const PAGE_SIZE: usize = 1000;
/// How long an import waits for the end of the node's start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Clients and timers resume after this time, even if the archive is not completely stored yet.
const MAX_PAUSE: Duration = Duration::from_secs(3600);

pub(super) struct Importer {
    store: Option<Arc<Store>>,
    access: Access,
    workers: Workers,
    retained: Arc<Retained>,
    cluster: Option<Cluster>,
    tables: ReplicatedTables,
    node: String,
    directory: PathBuf,
    time: NodeClock,
    permit: Arc<Semaphore>,
    clock: Arc<Clock>,
    has_presence: bool,
    has_started: CancellationToken,
    /// The stamp of the node's start, if it had no client data then, and has imported none since.
    empty_since: Mutex<Option<u64>>,
    is_pausing: AtomicBool,
}

/// An archive that is in the stores, but not yet in effect.
struct StagedImport {
    applied: Applied,
    skipped: Option<SkippedSessions>,
    tables: Restore,
}

impl Importer {
    pub(super) fn new(config: &Config, base: &NodeParts, cluster: Option<&Cluster>) -> Self {
        Self {
            store: base.store.clone(),
            access: base.access.clone(),
            workers: base.workers.clone(),
            retained: base.retained.clone(),
            cluster: cluster.cloned(),
            tables: ReplicatedTables {
                users: base.identities.clone(),
                rules: base.stored_rules.clone(),
                settings: base.stored_settings.clone(),
            },
            node: base.name.clone(),
            directory: base.data.path().to_owned(),
            time: base.time,
            permit: Arc::new(Semaphore::new(1)),
            clock: base.clock.clone(),
            has_presence: config.mqtt.presence,
            has_started: CancellationToken::new(),
            empty_since: Mutex::default(),
            is_pausing: AtomicBool::new(false),
        }
    }

    /// Call this when the node has loaded its store, and before bridges or clients can add to it.
    pub(super) async fn record_empty_since(&self) {
        let is_empty = self.count_loaded().await == [0; 3];
        *self.empty_since.lock() = is_empty.then(|| self.clock.now());
    }

    /// Lets imports begin. The bridges and rules must be in force.
    pub(super) fn open(&self) {
        self.has_started.cancel();
    }

    pub(super) fn is_pausing(&self) -> bool {
        self.is_pausing.load(Ordering::Relaxed)
    }

    /// Counts the sessions of clients, and the retained and delayed messages.
    async fn count_loaded(&self) -> [u64; 3] {
        let sessions = self.workers.count_clients().await.total;
        [sessions, self.retained.counts().messages as u64, self.workers.delayed() as u64]
    }

    /// `latest_stamp` is that of the archive, or 0 before its upload.
    async fn why_refused(&self, latest_stamp: u64) -> Result<Option<String>, StoreError> {
        if timeout(START_TIMEOUT, self.has_started.cancelled()).await.is_err() {
            return Ok(Some("the node is still starting: see `brokerctl status`".into()));
        }
        if self.directory.join(CHECKED_FILE).exists() {
            return Ok(Some("an earlier import is not complete: restart the node to finish it".into()));
        }
        if self.store.as_ref().is_some_and(|store| store.state() != State::Ok) {
            return Ok(Some("the store accepts no changes now: see `brokerctl status`".into()));
        }
        let is_there = |state| matches!(state, MemberState::Up | MemberState::Joining | MemberState::Leaving);
        let members = self.cluster.as_ref().map(Cluster::members).unwrap_or_default();
        if let Some(other) = members.iter().find(|member| !member.is_self && is_there(member.state)) {
            // Other nodes would not know the sessions, and would create new ones for the same clients.
            return Ok(Some(format!("`{}` is up: import into a single node, then let the others join", other.name)));
        }
        // Devices reconnect to a new node before anybody can import. But a node that is older than the backup is in use.
        let new_since = self.empty_since.lock().filter(|since| *since > latest_stamp);
        let [sessions, retained, delayed] = if new_since.is_some() { [0; 3] } else { self.count_loaded().await };
        let sessions =
            if sessions > 0 { sessions } else { self.count_sessions_before(new_since.unwrap_or(u64::MAX)).await? };
        Ok(not_empty_error([sessions, retained, delayed]))
    }

    /// Counts the stored sessions of clients with an earlier epoch. In a shared store, these may belong to other nodes.
    async fn count_sessions_before(&self, stamp: u64) -> Result<u64, StoreError> {
        let (mut count, mut after) = (0, None);
        while let Some(store) = &self.store {
            let page = store.scan_sessions(after, PAGE_SIZE, false).await?;
            let records = page.items.iter().filter(|head| head.epoch < stamp).filter_map(|head| head.record.as_ref());
            count += records.filter(|record| !is_bridge_session(record)).count() as u64;
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(count)
    }

    /// `contents.identities` includes the other rows.
    fn why_unsupported(&self, contents: &Contents, OtherRows { rules, settings }: OtherRows) -> Option<String> {
        let Contents { sessions, retained, delayed, identities, .. } = *contents;
        let has_use = self.tables.users.is_some() || rules + settings > 0;
        if self.store.is_none() && (sessions + retained + delayed > 0 || !has_use) {
            return Some(NO_STORE.into());
        }
        if rules > 0 && !self.tables.rules.is_empty() {
            let why = "this node is not empty: it has, or had, stored rules: start it with an empty `node.data_dir`";
            return Some(why.into());
        }
        if settings > 0 && !self.tables.settings.is_empty() {
            let why = "this node is not empty: it has, or had, a stored configuration: start it with an empty `node.data_dir`";
            return Some(why.into());
        }
        match &self.tables.users {
            _ if identities == rules + settings => None,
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

    /// Reads the whole archive, and checks that this node can store each of its parts.
    async fn check(&self, archive: &Path) -> Result<Checked, String> {
        let path = archive.to_owned();
        let checked = run_blocking(move || check(&path)).await.map_err(|error| error.to_string())?;
        let others = match checked.contents.identities {
            0 => OtherRows::default(),
            _ => count_other_rows(archive).await.map_err(|error| error.to_string())?,
        };
        self.why_unsupported(&checked.contents, others).map_or(Ok(checked), Err)
    }

    /// From now on, a start finishes the import of this archive.
    fn accept(&self, archive: &Path) -> io::Result<()> {
        fs::rename(archive, self.directory.join(CHECKED_FILE))?;
        File::open(&self.directory)?.sync_all()
    }

    async fn import(&self, archive: PathBuf) -> Result<Imported, String> {
        let checked = self.check(&archive).await?;
        if let Some(why) = self.why_refused(checked.latest_stamp()).await.map_err(|error| error.to_string())? {
            return Err(why);
        }
        let (policy, path) = (self.access.rules(), archive.clone());
        let found = run_blocking(move || unisolated::in_archive(policy.listeners(), policy.tenants(), &path)).await;
        if let Some(why) = found.map_err(|error| error.to_string())? {
            return Err(why);
        }
        self.accept(&archive).map_err(|error| error.to_string())?;
        tracing::info!("importing an archive: clients, wills and delayed messages wait");
        self.is_pausing.store(true, Ordering::Relaxed);
        let (pause, present) = self.workers.pause_for_import().await;
        let mut importing = Box::pin(self.import_paused(checked, present.into_iter().collect()));
        let in_time = timeout(MAX_PAUSE, &mut importing).await;
        drop(pause);
        self.is_pausing.store(false, Ordering::Relaxed);
        let result = match in_time {
            Ok(result) => result,
            Err(_) => {
                tracing::error!(limit = ?MAX_PAUSE, "the import takes too long: serving clients without the rest of it");
                importing.await
            }
        };
        result.inspect_err(|why| tracing::error!(why, "cannot import an archive"))
    }

    async fn import_paused(&self, checked: Checked, present: HashSet<Arc<str>>) -> Result<Imported, String> {
        let identities = checked.contents.identities;
        self.workers.commit().await; // a session that has just ended would keep its archived version out of the store
        let written = self.write(checked, present).await.map_err(|error| {
            if !self.workers.is_stopping() {
                let _ = fs::remove_file(self.directory.join(CHECKED_FILE)); // or else the next start tries again
            }
            error.to_string()
        })?;
        *self.empty_since.lock() = None;
        let mut imported =
            self.load(written).await.map_err(|error| format!("{error}: restart the node to finish the import"))?;
        imported.contents.identities = identities;
        tracing::info!(?imported, "imported an archive");
        Ok(imported)
    }

    /// Writes everything into the stores, or nothing. Uses a separate thread, because it reads the archive meanwhile.
    async fn write(&self, checked: Checked, present: HashSet<Arc<str>>) -> Result<StagedImport, ArchiveError> {
        let path = self.directory.join(CHECKED_FILE);
        let tables = match checked.contents.identities {
            0 => Restore::default(),
            _ => Restore::begin(self.tables.clone(), &path).await?,
        };
        let Some(store) = self.store.clone() else {
            return Ok(StagedImport { applied: Applied::default(), skipped: None, tables });
        };
        let node = self.node.clone();
        let apply = async move { apply_except(&store, &node, &path, &checked, &|id| present.contains(id)).await };
        let applied = brokerd_base::blocking_future(Box::pin(apply)).await;
        match applied.unwrap_or_else(|aborted| Err(io::Error::other(aborted).into())) {
            Ok((applied, skipped)) => Ok(StagedImport { applied, skipped: Some(skipped), tables }),
            Err(error) => {
                tables.roll_back().await;
                Err(error)
            }
        }
    }

    async fn load(&self, StagedImport { applied, skipped, tables }: StagedImport) -> Result<Imported, ArchiveError> {
        let has_clients = self.workers.count_clients().await.total > 0;
        // Until their users are loaded, a review would end the sessions.
        let reviews_wait = match &self.tables.users {
            Some(identities) => Some(identities.pause_reviews().await),
            None => None,
        };
        for kept in applied.retained {
            persistence::retain(&self.retained, &self.time.read(), kept);
        }
        let sessions = self.load_sessions(applied.sids.into_iter().collect()).await?;
        tables.commit().await?;
        drop(reviews_wait);
        self.load_delayed(applied.delayed).await;
        if let Some(identities) = self.tables.users.as_ref().filter(|_| has_clients) {
            identities.review_everybody().await; // they have connected without the bans and access rules of the archive
        }
        self.cluster.iter().for_each(|cluster| cluster.claims().announce_all_again()); // a node may have joined meanwhile
        let mut imported = Imported { contents: Contents { sessions, ..applied.contents }, skipped: 0 };
        self.complete(skipped, &mut imported).await?;
        Ok(imported)
    }

    /// Returns how many of the sessions belong to clients.
    async fn load_sessions(&self, sids: HashSet<Sid>) -> Result<u64, StoreError> {
        let (mut count, mut after) = (0, None);
        while let Some(store) = &self.store {
            let mut restored = persistence::empty_restored_per_worker(&self.workers);
            let page = store.scan_sessions(after, PAGE_SIZE, true).await?;
            for head in page.items.into_iter().filter(|head| sids.contains(&head.sid)) {
                count += u64::from(!head.record.as_ref().is_some_and(is_bridge_session));
                restored[usize::from(self.workers.worker_of(&head.client_id))].sessions.push(head);
            }
            self.workers.take_up(restored).await;
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(count)
    }

    async fn load_delayed(&self, delayed: Vec<store::Delayed>) {
        let mut restored = persistence::empty_restored_per_worker(&self.workers);
        for kept in delayed {
            restored[usize::from(self.workers.worker_of(&kept.client_id))].delayed.push(kept);
        }
        self.workers.take_up(restored).await;
    }

    /// The last steps, which need all sessions in the workers. No timer may have run yet.
    async fn complete(&self, skipped: Option<SkippedSessions>, imported: &mut Imported) -> Result<(), ArchiveError> {
        self.workers.mark_archived_ids().await;
        let histories = merge::history_ends(&self.workers).await;
        if let Some(skipped) = skipped {
            merge::merge(&self.workers, skipped, imported).await?;
        }
        merge::finish_histories(&self.workers, histories).await?;
        // The queue of the event rules keeps the events, even if this configuration lacks the rules.
        if self.has_presence || self.workers.has_session(&Bridge::of_events(false).session()).await {
            self.workers.publish_missed_disconnects().await;
        }
        commit(&self.workers).await?;
        fs::remove_file(self.directory.join(CHECKED_FILE))?;
        Ok(File::open(&self.directory)?.sync_all()?)
    }
}

impl Import for Importer {
    fn begin(&self) -> Option<Spool> {
        let permit = self.permit.clone().try_acquire_owned().ok()?;
        Some(Spool { path: self.directory.join(PARTIAL_FILE), permit })
    }

    fn refusal(&self) -> Boxed<'_, Option<String>> {
        Box::pin(async { self.why_refused(0).await.unwrap_or_else(|error| Some(error.to_string())) })
    }

    fn take(&self, archive: PathBuf) -> Boxed<'_, Result<Imported, String>> {
        Box::pin(self.import(archive))
    }
}

fn not_empty_error([sessions, retained, delayed]: [u64; 3]) -> Option<String> {
    (sessions + retained + delayed > 0).then(|| {
        format!(
            "this node is not empty: {sessions} sessions, {retained} retained and {delayed} delayed messages. \
             Use an empty `node.data_dir`, and an empty database if the sessions are in one"
        )
    })
}

pub(super) fn is_bridge_session(record: &SessionRecord) -> bool {
    record.principal.as_deref().is_some_and(|name| Principal::User(name.into()).is_bridge())
}

async fn commit(workers: &Workers) -> Result<(), ArchiveError> {
    let is_committed = workers.commit().await && !workers.is_stopping();
    if is_committed { Ok(()) } else { Err(ArchiveError::Refused("a change was not stored")) }
}

pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ArchiveError> + Send + 'static,
) -> Result<T, ArchiveError> {
    brokerd_base::blocking(work).await.map_err(io::Error::other)?
}
