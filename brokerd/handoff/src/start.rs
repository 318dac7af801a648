//! The start and the end of a node's membership, and the task that watches it in between.

use std::sync::Arc;

use brokerd_base::registry::Service;
use platform::watch;
use store::{Label, Note, Store, StoreError};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::join_backoff::JoinBackoff;
use super::node::{Handoff, Replication, RetryLogs, Role, Round, State, linked_peers};
use super::ports::Parts;
use super::progress::Progress;
use super::proof::{Acknowledged, Lineage};
use super::receiver::Opened;
use super::saved::ViewFile;
use super::service::Availability;
use super::timeouts;
use super::view::{Departure, new_id};

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("this kind of store cannot have a replica")]
    Unsupported,
}

async fn read_label(store: &Store) -> Result<Option<Label>, StoreError> {
    Ok(store.notes().await?.into_iter().find_map(|note| if let Note::Label(label) = note { Some(label) } else { None }))
}

fn new_view_file(parts: &Parts, label: Option<Label>) -> ViewFile {
    ViewFile {
        directory: new_id(&parts.node, parts.network.generation(), format_args!("directory")),
        acknowledged: label.filter(|it| it.store != 0).map(|it| Acknowledged { store: it.store, commits: None }),
        ..ViewFile::default()
    }
}

fn last_replica(saved: &ViewFile, label: Option<Label>) -> Option<u64> {
    Some(saved.view.as_ref()?.store(label?.store)?.replica.as_ref()?.id)
}

const fn lineage_of_replicas(saved: &ViewFile) -> Lineage {
    match (&saved.merged, &saved.view) {
        (Some(_), _) => Lineage::Diverged,
        (None, Some(_)) => Lineage::Missed,
        (None, None) => Lineage::Unknown,
    }
}

impl Handoff {
    /// Whether a text is a valid file `view`.
    #[must_use]
    pub fn can_read(text: &str) -> bool {
        ViewFile::decode(text).is_some()
    }

    /// Whether a store has been in a view. Its sessions may be outdated then, and only this crate may load them.
    ///
    /// # Errors
    /// The store failed.
    pub async fn is_labelled(store: &Store) -> Result<bool, StoreError> {
        Ok(read_label(store).await?.is_some())
    }

    /// `saved` is the text of the file `view`. Nothing happens before [`Self::run`].
    ///
    /// # Errors
    /// The store failed.
    pub async fn new(parts: Parts, saved: Option<String>) -> Result<Arc<Self>, StartError> {
        let opened = Opened::open(parts.replicas.clone()).await;
        Self::with_replicas(parts, saved, opened).await
    }

    /// Like [`Self::new`], with the replicas of `parts` open already.
    ///
    /// # Errors
    /// The store failed.
    pub async fn with_replicas(parts: Parts, saved: Option<String>, opened: Opened) -> Result<Arc<Self>, StartError> {
        let outgoing = parts.store.copies().cloned().ok_or(StartError::Unsupported)?;
        for (id, replica) in opened.held.iter().filter(|(id, _)| opened.with_segments.contains(id)) {
            parts.store.kept_replicas().insert(*id, replica.data.clone());
        }
        let label = read_label(&parts.store).await?;
        let has_sessions = !parts.store.scan_sessions(None, 1, false).await?.items.is_empty();
        let written = saved.unwrap_or_default();
        let saved = ViewFile::decode(&written).unwrap_or_else(|| new_view_file(&parts, label));
        // Former members that do not answer may have no replicas, so their sessions are in no view.
        let is_upgrade = saved.view.is_none() && label.is_none() && parts.network.misses_member();
        let (role, service) =
            if is_upgrade { (Role::Unreplicated, Service::Unreplicated) } else { (Role::Joining, Service::Paused) };
        parts.network.set_service(service);
        let mut state = State {
            last_replica: last_replica(&saved, label),
            saved,
            role,
            service,
            availability: Availability::NotMember,
            is_replica_suspended: false,
            since: Instant::now(),
            label,
            is_loaded: label.is_none(),
            has_sessions,
            round: Round::default(),
            is_importing: false,
            is_copying: false,
            intent: super::wire::StopIntent::Stays,
            is_replica_behind: false,
            replication: Replication::None,
            replicas: opened.held,
            unreadable_replicas: opened.unreadable,
            store_to_merge: None,
            read_ahead: None,
            removed: Vec::new(),
            diverged: Vec::new(),
            awaits_joint_stop: false,
            is_nudged: false,
            conflict_at: None,
            links: (Vec::new(), Instant::now()),
            link_lost_at: Instant::now(),
            lost: Vec::new(),
            last_saved: None,
            save_error: None,
            store_down_since: None,
            saving_since: None,
            needs_check: false,
            join_backoff: JoinBackoff::default(),
        };
        state.doubt_replicas(lineage_of_replicas(&state.saved));
        let (changed, step_lock) = (watch::Sender::new(()), tokio::sync::Mutex::default());
        Ok(Arc::new(Self {
            parts,
            outgoing,
            raft: super::raft::InstanceSlot::default(),
            state: state.into(),
            changed,
            saved_text: Arc::new(written.into()),
            step_lock,
            open_lock: ().into(),
            progress: Progress::default(),
            logs: RetryLogs::default(),
        }))
    }

    /// Runs until `stop`. The workers must have started.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        self.update(|state| state.since = Instant::now());
        let tasks = async {
            let work =
                [brokerd_base::boxed(self.clone().coordinate()), brokerd_base::boxed(self.clone().run_round_steps())];
            let upkeep = [
                brokerd_base::boxed(self.clone().replicate()),
                brokerd_base::boxed(self.clone().watch_links()),
                brokerd_base::boxed(self.clone().save_views()),
                brokerd_base::boxed(self.clone().read_ahead()),
                brokerd_base::boxed(self.clone().retire_doubtful_replicas()),
                brokerd_base::boxed(self.clone().watch_kept_replicas()),
                brokerd_base::boxed(self.clone().save_acknowledged()),
            ];
            work.into_iter().chain(upkeep).collect::<tokio::task::JoinSet<()>>().join_all().await;
        };
        stop.run_until_cancelled(tasks).await;
        self.outgoing.close(); // the rest of the stop waits for no replica
    }

    /// Completes when the node serves, or knows that it cannot.
    pub async fn ready(&self) {
        self.wait_for(|state| (state.service != Service::Paused).then_some(())).await;
    }

    /// Asks for a view without this node, and waits a moment for it. After [`Departure::Left`], call [`Self::start_alone`].
    pub async fn depart(self: &Arc<Self>, departure: Departure) {
        let has_others = self.update(|state| {
            let has_others =
                state.role == Role::Member && state.saved.view.as_ref().is_some_and(|view| view.members.len() > 1);
            if has_others {
                state.role = Role::Leaving(departure);
            }
            has_others
        });
        let is_gone = self.wait_for(|state| (!has_others || state.role == Role::Gone).then_some(()));
        if timeout(timeouts::LEAVE_TIMEOUT, is_gone).await.is_err() {
            tracing::info!("no majority has agreed that this node leaves the view");
        }
        self.save().await;
    }

    /// Leaves the view after the workers have ended. A store with anything in it fails over like that of a fenced node.
    pub async fn stop(self: &Arc<Self>, has_no_sessions: bool) {
        if self.state.lock().awaits_joint_stop {
            self.save().await;
            return;
        }
        let is_message = |note: &Note| matches!(note, Note::Outbox(_) | Note::Missed(_));
        let has_messages = self.parts.store.notes().await.map_or(true, |notes| notes.iter().any(is_message));
        let is_idle = {
            let round = &self.state.lock().round;
            round.loaded.is_empty() && round.in_doubt.is_empty()
        };
        let is_empty = has_no_sessions && !has_messages && is_idle && self.state.lock().is_loaded;
        self.depart(Departure::Stopped { is_empty }).await;
    }

    /// Founds a new cluster with the local store, after this node has left the others.
    pub async fn start_alone(self: &Arc<Self>, unacknowledged: Vec<brokerd_base::router::Outbound>) {
        let _stepping = self.step_lock.lock().await;
        let deletions = self.fail_in_doubt(unacknowledged);
        if let lost @ 1.. = deletions.len() {
            tracing::warn!(lost, "dropped the messages that waited on this node for an offline store");
            self.add_to_metric(brokerd_base::metrics::Counter::DroppedPeerDown, lost as u64);
            let _ = self.parts.store.write(deletions).await; // else the next load replays them
        }
        self.update(|state| {
            let directory = state.saved.directory;
            (state.saved, state.role, state.since) =
                (ViewFile { directory, ..ViewFile::default() }, Role::Joining, Instant::now());
            (state.round.pinned, state.round.served, state.has_sessions) = (None, 0, true);
        });
        self.parts.network.unpin();
        self.save().await;
    }

    /// Removes an absent node on request of an operator. Returns whether the view has a vote or a store of it.
    pub fn remove(&self, node: &str, is_trial: bool) -> bool {
        self.update(|state| {
            let is_known = state.saved.knows_node(node);
            if is_known && !is_trial && !state.removed.iter().any(|removed| removed == node) {
                state.removed.push(node.to_owned());
            }
            is_known
        })
    }

    /// Watches the links and the deadlines.
    async fn watch_links(self: Arc<Self>) {
        let (mut links, mut changes) = (self.parts.network.changes(), self.changed.subscribe());
        loop {
            self.check_links();
            if self.state.lock().role == Role::Fenced {
                self.rejoin().await;
            }
            self.raft.drop_outdated();
            self.report_alarms();
            self.delete_replicas();
            let is_calm = self.state.lock().service == Service::Serving;
            tokio::select! {
                biased;
                Ok(()) = links.changed() => {}
                _ = changes.changed() => {}
                () = tokio::time::sleep(timeouts::TICK), if !is_calm => {}
            }
        }
    }

    /// Runs in its own task, because the other tasks have to notice a hanging disk.
    async fn save_views(self: Arc<Self>) {
        let mut links = self.parts.network.changes();
        let mut changes = self.changed.subscribe();
        loop {
            if !self.save_is_current() {
                self.save().await;
            }
            tokio::select! { biased; Ok(()) = links.changed() => {} _ = changes.changed() => {} }
        }
    }

    fn save_is_current(&self) -> bool {
        let mut state = self.state.lock();
        let number = state.saved.view.as_ref().map(|view| (view.cluster, view.number));
        std::mem::replace(&mut state.last_saved, number) == number && state.save_error.is_none()
    }

    fn check_links(&self) {
        let (mut state, now) = (self.state.lock(), linked_peers(&self.parts.network.contacts()));
        let before = (state.service, state.role);
        let has_changed = state.links.0 != now;
        if now.iter().any(|link| !state.links.0.contains(link)) {
            state.links.1 = Instant::now();
        }
        let is_member = |name: &str| state.saved.view.as_ref().is_some_and(|view| view.member(name).is_some());
        if state.links.0.iter().any(|link| is_member(&link.0) && !now.contains(link)) {
            state.link_lost_at = Instant::now();
        }
        // A copy of a directory must not vote in place of the original.
        let is_original = |member: &super::view::Member| {
            member.name != self.name()
                && member.directory == state.saved.directory
                && now.contains(&(member.name.clone(), member.generation))
        };
        if state.saved.view.as_ref().is_some_and(|view| view.members.iter().any(is_original)) {
            state.saved.directory = new_id(self.name(), self.parts.network.generation(), format_args!("copy"));
            state.last_saved = None;
        }
        state.links.0 = now;
        // A process that never was a member needs a new generation too, if its clock was behind.
        if self.parts.network.is_outlived() {
            state.role = if matches!(state.role, Role::Leaving(_) | Role::Gone) { Role::Gone } else { Role::Fenced };
        }
        state.removed.retain(|removed| {
            self.parts.network.contacts().iter().all(|contact| contact.name != *removed || !contact.is_linked)
        });
        let is_store_down =
            matches!(self.parts.store.state(), store::State::Down(_)) || state.is_disk_hanging() && self.is_durable();
        state.store_down_since = is_store_down.then(|| state.store_down_since.unwrap_or_else(Instant::now));
        self.update_service(&mut state);
        if has_changed || before != (state.service, state.role) {
            self.changed.send_replace(());
        }
    }

    /// Discards everything that this process had as a member. The view decides again what becomes of its store.
    async fn rejoin(self: &Arc<Self>) {
        let _stepping = self.step_lock.lock().await;
        let is_outdated = self.state.lock().label.is_some();
        if is_outdated {
            tracing::warn!("this node is no longer in the view: it closes its connections, and joins again");
            self.parts.host.evict().await;
            let _ = self.parts.store.flush().await; // a failed store takes no further commits either
        }
        self.parts.network.unpin();
        let left = self.parts.network.renew().await;
        self.fail_in_doubt(left);
        self.update(|state| {
            state.doubt_replicas(Lineage::Missed);
            state.is_loaded &= !is_outdated;
            (state.role, state.since, state.round, state.has_sessions) =
                (Role::Joining, Instant::now(), Round::default(), true);
        });
    }
}
