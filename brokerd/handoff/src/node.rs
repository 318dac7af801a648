//! The state of this node, and what it does with a view that it learns.

use std::collections::BTreeMap;
use std::sync::Arc;

use brokerd_base::LogLimit;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::Service;
use parking_lot::Mutex;
use platform::watch;
use store::{Label, NoteKey, Outgoing, Receipts};
use tokio::time::Instant;

use super::in_doubt::InDoubt;
use super::join_backoff::JoinBackoff;
use super::ports::{Contact, Parts};
use super::progress::Progress;
use super::proof::{Lineage, Takeover, Unlisted};
use super::raft::{self, ViewDecision};
use super::saved::ViewFile;
use super::service::Availability;
use super::timeouts;
use super::view::{Departure, Member, Replica, StoreEntry, View, new_id};
use super::wire::{MergedCluster, Status, Step, StopIntent};

/// This node's part in the ownership of stores.
pub struct Handoff {
    pub(super) parts: Parts,
    pub(super) outgoing: Arc<Outgoing>,
    pub(super) raft: raft::InstanceSlot,
    pub(super) state: Mutex<State>,
    /// Signals every change of the state that a task may wait for.
    pub(super) changed: watch::Sender<()>,
    /// The text of the file `view`, locked while it is written.
    pub(super) saved_text: Arc<tokio::sync::Mutex<String>>,
    /// Held while the workers take a step, so that an eviction does not overlap it.
    pub(super) step_lock: tokio::sync::Mutex<()>,
    /// Held while a replica is created.
    pub(super) open_lock: Mutex<()>,
    pub(super) progress: Progress,
    pub(super) logs: RetryLogs,
}

/// One limit for each error that a retry loop can repeat.
#[derive(Default)]
pub(super) struct RetryLogs {
    pub(super) load: LogLimit,
    pub(super) prepare_join: LogLimit,
    pub(super) import: LogLimit,
    pub(super) send_replica: LogLimit,
    pub(super) store_replica: LogLimit,
    pub(super) start_raft: LogLimit,
    pub(super) stall: LogLimit,
}

pub(super) struct State {
    pub(super) saved: ViewFile,
    /// The cluster and the number of the last view that was handed to the disk.
    pub(super) last_saved: Option<(u64, u64)>,
    pub(super) role: Role,
    pub(super) service: Service,
    pub(super) availability: Availability,
    pub(super) is_replica_suspended: bool,
    /// When the node began to join, or when its pause began.
    pub(super) since: Instant,
    pub(super) label: Option<Label>,
    /// Whether the workers have the sessions of the local store.
    pub(super) is_loaded: bool,
    /// Whether the store may have sessions from before this node's membership.
    pub(super) has_sessions: bool,
    pub(super) store_down_since: Option<Instant>,
    /// Whether the last load of the local store has failed. This node then joins again only after its store has passed a check.
    pub(super) needs_check: bool,
    pub(super) join_backoff: JoinBackoff,
    pub(super) round: Round,
    /// Whether the network was told that an import runs.
    pub(super) is_importing: bool,
    pub(super) intent: StopIntent,
    /// See [`Status::awaits_joint_stop`].
    pub(super) awaits_joint_stop: bool,
    /// See [`Status::is_replica_behind`].
    pub(super) is_replica_behind: bool,
    pub(super) replication: Replication,
    /// Whether a new replica is being sent to a node that has not failed to write one.
    pub(super) is_copying: bool,
    /// The replicas on this node, by their ids.
    pub(super) replicas: BTreeMap<u64, HeldReplica>,
    pub(super) unreadable_replicas: Vec<Unlisted>,
    /// The replica that the local store had when this node was last a member.
    pub(super) last_replica: Option<u64>,
    /// The local store, if the members have reported that they may lack some of its data.
    pub(super) store_to_merge: Option<u64>,
    pub(super) read_ahead: Option<super::read_ahead::ReadAhead>,
    /// The nodes that an operator has removed, while the view still has them.
    pub(super) removed: Vec<String>,
    /// The nodes that have answered the last request with a view that has diverged from this node's.
    pub(super) diverged: Vec<DivergedNode>,
    pub(super) is_nudged: bool,
    /// When a peer last had another view with the same number.
    pub(super) conflict_at: Option<Instant>,
    /// The peers with links, and when the last of these opened.
    pub(super) links: (Vec<(String, u64)>, Instant),
    /// When the link to a member last closed.
    pub(super) link_lost_at: Instant,
    /// Nodes whose stores had no current copy, and when this node learned that.
    pub(super) lost: Vec<(String, Instant)>,
    /// Why the last save of the view has failed.
    pub(super) save_error: Option<String>,
    /// When the running save began.
    pub(super) saving_since: Option<Instant>,
}

pub(super) struct DivergedNode {
    pub(super) name: String,
    pub(super) is_serving: bool,
}

impl State {
    pub(super) fn raft_report(&self) -> Option<raft::LogReport> {
        Some(
            self.saved
                .raft
                .as_ref()?
                .report(self.saved.directory, self.save_error.is_none() && !self.is_disk_hanging()),
        )
    }

    /// Each view change tests the disk, even if the store is idle.
    pub(super) fn is_disk_hanging(&self) -> bool {
        self.saving_since.is_some_and(|since| since.elapsed() >= timeouts::SAVE_TIMEOUT)
    }

    /// Whether this node has to leave its view for one that has diverged from it. An import ends first, because the other
    /// line may have an old copy of that store, and the replica could then only be set aside.
    fn must_give_way(&self, own: &View, other: &View) -> bool {
        let is_importing = self.service != Service::Refusing && own.imports_from_member_of(other);
        self.role == Role::Member && other.outranks(own) && !is_importing
    }

    /// The view, while this node is a member or is waiting for a view without it.
    pub(super) fn view_as_member(&self) -> Option<&View> {
        self.saved.view.as_ref().filter(|_| matches!(self.role, Role::Member | Role::Leaving(_)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Some nodes have no replicas, so all work without a view.
    Unreplicated,
    Joining,
    Member,
    /// A member that has asked for a view without it.
    Leaving(Departure),
    /// It has to give up its sessions, and then joins with a new generation.
    Fenced,
    Gone,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Replication {
    #[default]
    None,
    /// The replica is complete, and acknowledgements wait for it. `reported` is the view of the last status report.
    InSync { replica: Replica, reported: Option<u64> },
    /// Acknowledgements wait until no view can name the replica any more.
    Dropping { replica: Replica, reported: Option<u64> },
}

pub(super) struct HeldReplica {
    pub(super) store: u64,
    pub(super) data: Arc<dyn store::ReplicaStore>,
    /// The generation of the owner that sends the replica. `None` once that owner has dropped it.
    pub(super) sender: Option<u64>,
    /// The number of this node's view when the replica was created.
    pub(super) created_in: u64,
    /// After a failed import: the time before which the replica is not offered, and the last delay.
    pub(super) backoff: Option<(Instant, std::time::Duration)>,
    /// Whether the last import has failed for a reason that can pass.
    pub(super) may_import_later: bool,
    /// Whether the sessions into which it has moved messages belong to an unfinished import.
    pub(super) is_parked: bool,
    /// Whether an earlier process has received it.
    pub(super) is_reopened: bool,
    pub(super) lineage: Lineage,
}

impl HeldReplica {
    pub(super) fn new(store: u64, data: Arc<dyn store::ReplicaStore>, sender: Option<u64>, created_in: u64) -> Self {
        Self {
            store,
            data,
            sender,
            created_in,
            backoff: None,
            may_import_later: false,
            is_parked: false,
            is_reopened: sender.is_none(),
            lineage: Lineage::Watched,
        }
    }

    /// False for some time after a failed import.
    pub(super) fn is_offered(&self) -> bool {
        self.backoff.is_none_or(|(until, _)| until <= Instant::now())
    }
}

/// The progress in a change of the view. All but `target` and `done` outlast a round that does not settle.
#[derive(Default)]
pub(super) struct Round {
    pub(super) target: Step,
    pub(super) done: Step,
    /// The last round that this node has ended as a member.
    pub(super) served: u64,
    /// The members of the round for which the registrars were set.
    pub(super) pinned: Option<(u64, Vec<Member>)>,
    /// The stores whose sessions were loaded, with their receipts.
    pub(super) loaded: BTreeMap<u64, Arc<Receipts>>,
    /// The receipts of earlier rounds, kept while an offline store may have an outbox. Each failover adds one entry.
    pub(super) old_receipts: Vec<Arc<Receipts>>,
    /// A replica that is in the local store, but not with the workers yet.
    pub(super) imported: Option<super::load::ImportedReplica>,
    /// The replicas whose sessions were loaded.
    pub(super) imports: Vec<Takeover>,
    /// The notes of the local store's last owner.
    pub(super) old_notes: Vec<NoteKey>,
    /// Messages for an offline store stay here until it is back.
    pub(super) in_doubt: Vec<InDoubt>,
}

impl Handoff {
    pub(super) fn name(&self) -> &str {
        &self.parts.node
    }

    /// The last view that this node knows.
    #[must_use]
    pub fn view(&self) -> Option<View> {
        self.state.lock().saved.view.clone()
    }

    /// This process in a view.
    pub(super) fn own_member<'v>(&self, view: &'v View) -> Option<&'v Member> {
        view.find_process(self.name(), self.parts.network.generation())
    }

    /// The store of this process in a view.
    pub(super) fn own_store<'v>(&self, view: &'v View) -> Option<&'v StoreEntry> {
        view.store(self.own_member(view)?.store)
    }

    pub(super) fn is_durable(&self) -> bool {
        self.parts.store.caps().survives != store::Survives::Nothing
    }

    pub(super) fn add_to_metric(&self, metric: Counter, count: u64) {
        let _one_thread = self.state.lock();
        self.parts.counters.add(metric, count);
    }

    /// Changes the state, updates the service, and wakes the waiting tasks.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        self.update_service(&mut state);
        drop(state);
        self.changed.send_replace(());
        result
    }

    /// Completes when `result` first returns a value. It is called after each change of the state.
    pub(super) async fn wait_for<T>(&self, mut result: impl FnMut(&State) -> Option<T>) -> T {
        let mut changes = self.changed.subscribe();
        loop {
            if let Some(result) = result(&self.state.lock()) {
                return result;
            }
            let _ = changes.changed().await; // `self` has the sender
        }
    }

    /// Writes the file `view` if it has changed. Returns false if that fails.
    pub(super) async fn save(self: &Arc<Self>) -> bool {
        let written = self.saved_text.clone().lock_owned().await;
        // The task keeps the lock, because the write goes on if the caller is cancelled.
        tokio::spawn(self.clone().write_view(written)).await.unwrap_or(false)
    }

    async fn write_view(self: Arc<Self>, mut written: tokio::sync::OwnedMutexGuard<String>) -> bool {
        let (text, reserve) = {
            let saved = &self.state.lock().saved;
            (saved.encode(), saved.reserved_size())
        };
        if *written == text {
            self.state.lock().save_error = None;
            return true;
        }
        let this = self.clone();
        let write = move || {
            let padded = text.clone() + &" ".repeat(reserve.saturating_sub(text.len()));
            this.parts.host.save(&padded).or_else(|_| this.parts.host.save(&text)).map(|()| text)
        };
        self.state.lock().saving_since = Some(Instant::now());
        let result = brokerd_base::blocking(write).await;
        self.state.lock().saving_since = None;
        match result {
            Ok(Ok(text)) => {
                *written = text;
                self.state.lock().save_error = None;
                return true;
            }
            Ok(Err(error)) if self.state.lock().save_error.replace(error.clone()).is_none() => {
                tracing::error!(error, "cannot save the view, so this node does not vote");
            }
            Ok(Err(_)) => {}
            Err(_) => {} // a panic was reported where it happened
        }
        false
    }

    /// Adopts a peer's view if it follows the local view, or if this node's cluster has to merge into the peer's.
    pub(super) fn learn_view(&self, decision: &ViewDecision, is_serving: bool) {
        let view = &decision.view;
        let gives_way = {
            let mut state = self.state.lock();
            match &state.saved.view {
                _ if !decision.is_valid() || state.role == Role::Gone => return,
                None => false,
                Some(own) if own == view => return,
                Some(own)
                    if (own.cluster, own.number) == (view.cluster, view.number)
                        && own.knows_members_of(view)
                        && view.knows_members_of(own) =>
                {
                    // One of the two has to stay, because nodes of different groups cannot vote together.
                    let stays = !view.outranks(own);
                    state.conflict_at = Some(Instant::now());
                    if stays {
                        return;
                    }
                    false
                }
                Some(own) if view.supersedes(own) => false,
                Some(own) if own.supersedes(view) => return,
                Some(own) if own.cluster == view.cluster => {
                    let gives_way = is_serving && state.must_give_way(own, view);
                    state.conflict_at = Some(Instant::now());
                    if !gives_way {
                        return;
                    }
                    true
                }
                Some(own) if is_serving && state.must_give_way(own, view) => true,
                Some(_) => return,
            }
        };
        self.update(|state| {
            if gives_way {
                self.give_way(state, view);
            } else if state.saved.view.as_ref().is_some_and(|own| view.has_absorbed(own, self.name())) {
                state.doubt_replicas(Lineage::Diverged);
            }
            self.install_view(state, decision.clone());
        });
    }

    /// Prepares this node to join another cluster, or another line of views, with its sessions.
    fn give_way(&self, state: &mut State, view: &View) {
        let Some(own) = &state.saved.view else { return };
        tracing::warn!(
            members = view.members.len(),
            "this node has met another cluster, and joins it with its sessions"
        );
        let stores = own.stores.iter().map(|store| store.id).collect();
        state.saved.merged = Some(MergedCluster { cluster: own.cluster, round: own.round, stores });
        // Other members would continue with this node's replica.
        state.role = if own.members.len() == 1 && own.is_settled() { Role::Joining } else { Role::Fenced };
        (state.since, state.round.pinned, state.round.served) = (Instant::now(), None, 0);
        state.has_sessions = true;
        self.parts.network.unpin();
        if own.cluster == view.cluster {
            // Both lines may have the same Raft group, with different entries under the same numbers.
            state.saved.directory = new_id(self.name(), state.saved.directory, format_args!("merge"));
            state.saved.raft = None;
            state.last_saved = None;
        }
        state.doubt_replicas(Lineage::Diverged);
    }

    pub(super) fn install_view(&self, state: &mut State, ViewDecision { view, group }: ViewDecision) {
        let before = state.saved.view.take();
        let is_member = self.own_member(&view).is_some();
        if let Some(store) = self.own_store(&view).filter(|_| view.is_settled()) {
            state.last_replica = store.replica.as_ref().map(|replica| replica.id);
        }
        if let Some(own) = self.own_member(&view) {
            state.saved.add_own_store(own.store, state.label.map(|label| label.store));
        }
        if let Some(before) = before.as_ref().filter(|_| state.role == Role::Member) {
            let was_pause_long = state.since.elapsed() >= self.parts.timeouts.stall();
            state.join_backoff.on_view(before, &view, was_pause_long, Instant::now());
        }
        if before.as_ref().is_none_or(|before| (before.cluster, before.round) != (view.cluster, view.round)) {
            (state.round.target, state.round.done) = (Step::None, Step::None);
            self.progress.set_awaited(Vec::new());
            log_round(before.as_ref(), &view);
        }
        state.role = match state.role {
            Role::Unreplicated | Role::Joining if is_member => Role::Member,
            Role::Unreplicated => Role::Joining,
            Role::Member if !is_member => Role::Fenced,
            Role::Leaving(_) if !is_member => Role::Gone,
            role => role,
        };
        let is_new = |node: &&String| before.as_ref().is_none_or(|before| !before.lost.contains(node));
        state.lost.extend(view.lost.iter().filter(is_new).map(|node| (node.clone(), Instant::now())));
        state.removed.retain(|name| view.has_vote_or_store(name));
        state.saved.set_decision(ViewDecision { view, group });
        self.update_service(state); // the workers pause before any route or queue goes
        if let Some(view) = &state.saved.view {
            let members = if is_member { &view.members[..] } else { &[] };
            self.parts.network.set_members(members, &view.former);
            self.parts.network.set_offline(view.offline().map(|store| store.node.clone()).collect());
        }
    }

    /// The members that this node considers down.
    pub(super) fn down_members<'v>(&self, state: &State, view: &'v View, contacts: &[Contact]) -> Vec<&'v Member> {
        let has_waited = state.role != Role::Joining || state.since.elapsed() >= self.parts.timeouts.join;
        let is_down = |member: &&Member| match contacts.iter().find(|contact| contact.name == member.name) {
            _ if member.name == self.name() => false,
            Some(contact) if contact.generation != member.generation => true,
            Some(contact) => contact.is_down && has_waited,
            None => has_waited,
        };
        view.members.iter().filter(is_down).collect()
    }

    /// Whether links are still opening.
    pub(super) fn awaits_links(&self, state: &State) -> bool {
        let limits = &self.parts.timeouts;
        let is_late = !state.service.is_serving()
            && state.service != Service::Refusing
            && state.since.elapsed() > limits.join + timeouts::MAX_FENCE_DELAY;
        // A poll can end before `check_links` has seen the link that it has used.
        let has_new_link = linked_peers(&self.parts.network.contacts()).iter().any(|it| !state.links.0.contains(it));
        (has_new_link || state.links.1.elapsed() < limits.links) && !is_late
    }

    /// Whether this node should leave as its store has failed: it cannot load sessions, or its replica can serve them.
    pub(super) fn must_leave_for_failed_store(&self, state: &State) -> bool {
        let Some(since) = state.store_down_since else { return false };
        let own = state.saved.view.as_ref().and_then(|view| self.own_store(view));
        let helps = !state.is_loaded || own.is_some_and(|store| store.replica.is_some());
        state.role == Role::Joining || helps && since.elapsed() >= timeouts::STORE_DOWN_TIMEOUT
    }

    /// Whether the local store is an outdated copy of sessions that other members of this cluster have.
    pub(super) fn is_superseded(state: &State, view: &View) -> bool {
        let Some(label) = state.label else { return false };
        let is_merged = state.saved.merged.is_some()
            || view.abandoned.contains(&label.store)
            || state.store_to_merge == Some(label.store)
            || state.saved.is_older_than(label.store);
        view.is_or_descends_from(label.cluster) && !is_merged || label.store == 0
    }

    pub(super) fn status(&self) -> Option<Status> {
        let (mut state, contacts) = (self.state.lock(), self.parts.network.contacts());
        if matches!(state.role, Role::Fenced | Role::Gone) {
            return None;
        }
        let view = state.saved.view.clone().unwrap_or_default();
        let (replica, needs_view) = match &mut state.replication {
            Replication::None => (None, false),
            Replication::InSync { replica, reported } => {
                *reported = Some(view.number);
                (Some(replica.clone()), false)
            }
            Replication::Dropping { reported, .. } => (None, *reported == Some(view.number)),
        };
        let offered = state.replicas.iter().filter(|(_, held)| held.is_offered());
        let withheld = state.replicas.iter().filter(|(_, held)| held.may_import_later && held.data.commits().is_some());
        let store = state.label.map_or(0, |label| label.store);
        Some(Status {
            name: self.name().to_owned(),
            generation: self.parts.network.generation(),
            directory: state.saved.directory,
            origin: self.parts.origin,
            zone: self.parts.zone.clone(),
            legacy: <_>::default(),
            raft: state.raft_report(),
            linked: linked_peers(&contacts),
            down: self.down_members(&state, &view, &contacts).iter().map(|member| member.name.clone()).collect(),
            store,
            commits: self.outgoing.commits(),
            is_durable: self.is_durable(),
            replicas: offered.filter_map(|(id, held)| Some((*id, held.data.commits()?))).collect(),
            withheld_replicas: withheld.map(|(id, _)| *id).collect(),
            replica,
            needs_view,
            step: state.round.done,
            progress: self.progress.report(),
            delayed_joiners: state.join_backoff.delayed(Instant::now()),
            is_clearing: state.needs_check || super::rejoin::must_clear_store(&state, &contacts),
            intent: state.intent,
            awaits_joint_stop: state.awaits_joint_stop,
            is_replica_behind: state.is_replica_behind,
            departure: match state.role {
                Role::Leaving(departure) => Some(departure),
                _ => self.must_leave_for_failed_store(&state).then_some(Departure::Fenced),
            },
            removed: state.removed.clone(),
            brings_sessions: state.has_sessions && !Self::is_superseded(&state, &view),
            merged: state.saved.merged.clone(),
            acknowledged: state.acknowledged(),
            takeovers: state.saved.takeovers.iter().chain(&state.round.imports).copied().collect(),
        })
    }
}

pub(super) fn linked_peers(contacts: &[Contact]) -> Vec<(String, u64)> {
    let linked = contacts.iter().filter(|contact| contact.is_linked);
    linked.map(|contact| (contact.name.clone(), contact.generation)).collect()
}

pub(super) fn names(members: &[Member]) -> Vec<String> {
    members.iter().map(|member| member.name.clone()).collect()
}

fn log_round(before: Option<&View>, view: &View) {
    let is_new = |former: &&super::view::Former| before.is_some_and(|before| !before.former.contains(former));
    for former in view.former.iter().filter(is_new) {
        match former.departure {
            Departure::Fenced if view.member(&former.name).is_some() => {
                tracing::info!(node = former.name, "a node has restarted")
            }
            Departure::Fenced => tracing::warn!(node = former.name, "the majority has fenced a node"),
            Departure::Stopped { .. } | Departure::Left => {
                tracing::info!(node = former.name, "a node has left the view")
            }
        }
    }
    let was_abandoned = |store: &&u64| !view.abandoned.contains(store);
    let forgotten = before.filter(|before| before.cluster == view.cluster).map(|before| &before.abandoned);
    if let count @ 1.. = forgotten.into_iter().flatten().filter(was_abandoned).count() {
        tracing::warn!(count, "forgot the oldest stores that were given up: if one returns, its sessions are deleted");
    }
    tracing::info!(round = view.round, members = names(&view.members).join(","), "the view has changed");
}
