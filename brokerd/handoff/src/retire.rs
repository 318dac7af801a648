//! Deletes the replicas that the view no longer lists, or sets them aside if no node confirms that it has their data.

use std::collections::BTreeMap;
use std::sync::Arc;

use store::{Replicas, SetAsideReason, set_aside};
use tokio::time::{Instant, sleep};

use super::node::{Handoff, HeldReplica, Role, State};
use super::proof::{Lineage, Unlisted, Verdict, judge_replica};
use super::receiver::{directory_name, parse_name};
use super::timeouts;
use super::view::View;

/// Whether a view may still need a replica.
fn is_needed(view: &View, id: u64, replica: &HeldReplica) -> bool {
    let is_sent =
        view.members.iter().any(|member| member.store == replica.store && Some(member.generation) == replica.sender);
    match view.store(replica.store).map(|store| store.replica.as_ref()) {
        // The owner may have dropped the named replica in a view that this node has not seen yet.
        Some(Some(named)) => named.id == id || is_sent && replica.created_in >= view.number,
        Some(None) => is_sent,
        None => false,
    }
}

/// `None` if an unlisted replica can go without a report of the members.
fn doubt_about(view: &View, id: u64, held: &HeldReplica) -> Option<Unlisted> {
    // An import that has moved messages has left only a part.
    let commits = held.data.commits().filter(|_| held.data.moved().is_none())?;
    let replica = Unlisted { store: held.store, id, commits, lineage: held.lineage };
    (held.lineage != Lineage::Watched || judge_replica(replica, view, &[]) != Verdict::TakenOver).then_some(replica)
}

/// `kept` are the replicas that still have segments.
fn doubtful_replicas(state: &State, kept: &[u64]) -> Option<(View, Vec<Unlisted>)> {
    let view = state.saved.view.as_ref().filter(|view| state.role == Role::Member && view.is_settled())?;
    let unlisted = state.replicas.iter().filter(|(id, held)| !is_needed(view, **id, held) && !kept.contains(id));
    let readable = unlisted.filter_map(|(id, held)| doubt_about(view, *id, held));
    let all: Vec<Unlisted> = readable.chain(state.unreadable_replicas.iter().copied()).collect();
    (!all.is_empty()).then(|| (view.clone(), all))
}

impl Handoff {
    /// The complete replicas on this node whose data no other member is known to have.
    #[must_use]
    pub fn count_last_copies(&self) -> usize {
        let (state, kept) = (self.state.lock(), self.parts.store.kept_replicas().ids());
        let Some(view) = &state.saved.view else { return 0 };
        let is_last_copy = |(id, held): &(&u64, &HeldReplica)| match view.store(held.store) {
            Some(store) if is_needed(view, **id, held) => !view.is_owned(store) && held.data.commits().is_some(),
            _ => kept.contains(id) || doubt_about(view, **id, held).is_some(),
        };
        state.replicas.iter().filter(is_last_copy).count() + state.unreadable_replicas.len()
    }
}

/// Sets the replicas of a node aside that no longer takes part in views. May block.
pub fn set_replicas_aside(replicas: &dyn Replicas) {
    for name in replicas.names().into_iter().filter(|name| parse_name(name).is_some()) {
        retire_directory(replicas, &name, Some(SetAsideReason::Disabled));
    }
}

/// Deletes the directory unless there is a reason to keep it.
fn retire_directory(replicas: &dyn Replicas, name: &str, reason: Option<SetAsideReason>) {
    let result = match reason {
        Some(reason) => set_aside(replicas, name, reason, brokerd_base::time::wall_millis()),
        None => replicas.remove(name).map(|()| false),
    };
    match result {
        Ok(true) => tracing::warn!(name, "set a replica aside, because it may have the last copy of some messages"),
        Ok(false) => {}
        Err(error) => tracing::warn!(%error, "cannot remove the replica of another node's sessions"),
    }
}

impl State {
    /// Records that this node has missed views.
    pub(super) fn doubt_replicas(&mut self, lineage: Lineage) {
        let readable = self.replicas.values_mut().map(|held| &mut held.lineage);
        for known in readable.chain(self.unreadable_replicas.iter_mut().map(|replica| &mut replica.lineage)) {
            *known = lineage.max(*known);
        }
    }
}

impl Handoff {
    /// Deletes the replicas for which the view is proof enough.
    pub(super) fn delete_replicas(&self) {
        let unneeded: Vec<(u64, HeldReplica)> = {
            let State { saved, replicas, role, .. } = &mut *self.state.lock();
            let Some(view) = saved.view.as_ref().filter(|_| *role == Role::Member) else { return };
            let kept = self.parts.store.kept_replicas().ids();
            let is_unused = |id: u64, held: &HeldReplica| !is_needed(view, id, held) && !kept.contains(&id);
            replicas.extract_if(.., |id, held| is_unused(*id, held) && doubt_about(view, *id, held).is_none()).collect()
        };
        for (id, held) in unneeded {
            if let Some(moved) = held.data.moved() {
                self.delete_moved(held.store, moved, held.is_parked);
            }
            self.retire(directory_name(held.store, id), Some(held), None);
        }
    }

    /// Reports the progress of the sessions that take over segments of replicas, and retires these replicas afterwards.
    pub(super) async fn watch_kept_replicas(self: Arc<Self>) {
        let kept = self.parts.store.kept_replicas();
        loop {
            self.wait_for(|_| (!kept.ids().is_empty()).then_some(())).await;
            let (before, mut reported_at) = (kept.messages_read(), Instant::now());
            while !kept.ids().is_empty() {
                sleep(timeouts::TICK).await;
                if reported_at.elapsed() >= timeouts::PROGRESS_INTERVAL {
                    reported_at = Instant::now();
                    tracing::info!(copied = kept.messages_read() - before, "copying the long queues of a failed node");
                }
            }
            tracing::info!(
                copied = kept.messages_read() - before,
                "the long queues of a failed node have two copies again"
            );
            self.update(|_| ());
        }
    }

    /// Asks the members about the other replicas.
    pub(super) async fn retire_doubtful_replicas(self: Arc<Self>) {
        let mut unconfirmed_since = BTreeMap::new();
        loop {
            let (view, replicas) =
                self.wait_for(|state| doubtful_replicas(state, &self.parts.store.kept_replicas().ids())).await;
            unconfirmed_since.retain(|id, _| replicas.iter().any(|replica| replica.id == *id));
            let statuses = self.poll_members(&view).await;
            for replica in replicas.into_iter().filter(|_| statuses.len() == view.members.len()) {
                match judge_replica(replica, &view, &statuses) {
                    Verdict::TakenOver => self.retire_in(&view, replica, None),
                    Verdict::Newer => self.retire_in(&view, replica, Some(SetAsideReason::Newer)),
                    Verdict::Ahead => self.retire_in(&view, replica, Some(SetAsideReason::Ahead)),
                    Verdict::Unconfirmed => {
                        let since = unconfirmed_since.entry(replica.id).or_insert_with(Instant::now);
                        if since.elapsed() >= timeouts::CONFIRMATION_TIMEOUT {
                            self.retire_in(&view, replica, Some(SetAsideReason::Unconfirmed));
                        }
                    }
                    Verdict::Undecided => {}
                }
            }
            sleep(timeouts::CONFIRMATION_INTERVAL).await;
        }
    }

    /// Does nothing if the view has changed since the verdict.
    fn retire_in(&self, view: &View, replica: Unlisted, reason: Option<SetAsideReason>) {
        let mut state = self.state.lock();
        if state.saved.view.as_ref() != Some(view) {
            return;
        }
        state.unreadable_replicas.retain(|other| other.id != replica.id);
        let held = state.replicas.remove(&replica.id);
        drop(state);
        self.retire(directory_name(replica.store, replica.id), held, reason);
    }

    fn retire(&self, name: String, held: Option<HeldReplica>, reason: Option<SetAsideReason>) {
        let replicas = self.parts.replicas.clone();
        drop(brokerd_base::blocking(move || {
            if let Some(held) = held {
                let _ = held.data.seal(); // waits for a chunk that is being written
            }
            retire_directory(&*replicas, &name, reason);
        }));
    }
}
