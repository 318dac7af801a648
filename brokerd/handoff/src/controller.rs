//! Computes the next view from the reports of the nodes. Pure.

#[cfg(test)]
mod tests;

use super::proof::must_merge;
use super::view::{Departure, Former, MAX_FORMER_MEMBERS, Member, Replica, StoreEntry, View, new_id};
use super::wire::Status;

/// The view keeps only the most recent entries. An older store or cluster is merged or deleted like an unknown one.
const MAX_ABANDONED_STORES: usize = 256;
const MAX_ANCESTORS: usize = 256;

pub(super) struct PollResult<'a> {
    /// All nodes that have answered with this view, members or not.
    pub(super) statuses: &'a [Status],
    /// Whether links are still opening. No member is fenced for a missing link then.
    pub(super) awaits_links: bool,
    /// The member that holds up the others.
    pub(super) stalled: Option<&'a Member>,
}

/// The next view. `None` if nothing has to change, or if a member has neither answered nor failed.
pub(super) fn next_view(view: &View, survey: &PollResult<'_>) -> Option<View> {
    let mut next = View { number: view.number + 1, ..view.clone() };
    require_last_commits(&mut next, survey);
    remove_members(&mut next, survey)?;
    // A joiner would begin a round that pauses the cluster for the rest of the import.
    let is_importing = next.members.len() == view.members.len() && imports_before_flush(view, survey);
    let joiners = if is_importing { Vec::new() } else { joiners(&next, survey)? };
    let is_same = next.members.len() == view.members.len() && joiners.is_empty();
    let has_moved = assign_stores(&mut next, &joiners, survey);
    next.round += u64::from(!is_same || has_moved);
    choose_witnesses(&mut next, view, survey);
    if next.round != view.round || next.witnesses != view.witnesses {
        choose_voters(&mut next);
    }
    let needs_view = update_replicas(&mut next, survey);
    keep_newest(&mut next.former, MAX_FORMER_MEMBERS);
    keep_newest(&mut next.abandoned, MAX_ABANDONED_STORES);
    keep_newest(&mut next.ancestors, MAX_ANCESTORS);
    let has_changed = needs_view || View { number: view.number, ..next.clone() } != *view;
    Some(next).filter(|next| has_changed && !next.members.is_empty())
}

/// Whether the round has the steps before `Flush`.
pub(super) fn imports_before_flush(view: &View, survey: &PollResult<'_>) -> bool {
    let failed = view.simple_failover_store();
    let commits = failed.and_then(|store| replica_commits(store, survey.by_name(store.importer.as_ref()?)?));
    commits.is_some() && view.members.iter().all(|member| survey.status_of(member).is_some())
}

/// The view after the last step of a round.
pub(super) fn settled_view(view: &View) -> View {
    let mut next = View { number: view.number + 1, served_round: view.round, ..view.clone() };
    next.stores.retain(|store| store.importer.is_none());
    // The sessions of an offline store have not met those of the other cluster yet.
    next.is_merge &= view.offline().next().is_some();
    next.lost.clear();
    for store in &mut next.stores {
        store.is_new = false;
        // Its owner has restarted, and makes a new replica.
        if view.members.iter().any(|member| member.store == store.id && member.joined > view.served_round) {
            store.replica = None;
        }
    }
    next
}

/// The view from which nodes without a majority continue.
pub(super) fn forced_view(view: &View, cluster: u64) -> View {
    let mut forced = View { cluster, forced: view.forced + 1, witnesses: Vec::new(), ..view.clone() };
    forced.ancestors.push((view.cluster, view.round));
    forced
}

fn keep_newest<T>(list: &mut Vec<T>, most: usize) {
    list.drain(..list.len().saturating_sub(most));
}

impl PollResult<'_> {
    fn by_name(&self, name: &str) -> Option<&Status> {
        self.statuses.iter().find(|status| status.name == name)
    }

    fn status_of(&self, member: &Member) -> Option<&Status> {
        self.by_name(&member.name).filter(|status| status.generation == member.generation)
    }

    /// Whether a node is assigned to import this store, and still offers its replica.
    fn has_importer(&self, store: &StoreEntry) -> bool {
        let importer = store.importer.as_ref().and_then(|name| self.by_name(name));
        importer.is_some_and(|status| replica_commits(store, status).is_some())
    }

    fn is_removed(&self, name: &str) -> bool {
        self.by_name(name).is_none()
            && self.statuses.iter().any(|status| status.removed.iter().any(|removed| removed == name))
    }
}

fn remove(view: &mut View, name: &str, departure: Departure) {
    for Member { name, generation, store, .. } in view.members.extract_if(.., |member| member.name == name) {
        if matches!(departure, Departure::Left | Departure::Stopped { is_empty: true }) {
            view.stores.retain(|entry| entry.id != store);
        }
        view.stores.iter_mut().for_each(|entry| drop(entry.importer.take_if(|importer| *importer == name)));
        view.former.retain(|former| former.name != name);
        view.former.push(Former { name, generation, departure });
    }
}

/// Makes a store wait for its stopping owner, unless the replica catches up. After a failover, the owner would delete it.
fn require_last_commits(view: &mut View, survey: &PollResult<'_>) {
    let statuses = view.members.iter().filter_map(|member| survey.status_of(member));
    for status in statuses.filter(|status| status.is_replica_behind && status.is_durable) {
        if let Some(store) = view.stores.iter_mut().find(|store| store.id == status.store) {
            store.commits = status.commits;
        }
    }
}

/// A stalled node still has its data, even in memory. So its stores go offline instead of being given up.
fn remove_stalled(view: &mut View, member: &Member) {
    for store in &mut view.stores {
        store.is_durable |= store.id == member.store || store.importer.as_ref() == Some(&member.name);
    }
    remove(view, &member.name, Departure::Fenced);
}

/// Removes members until all remaining members have answered and have links to each other.
fn remove_members(view: &mut View, survey: &PollResult<'_>) -> Option<()> {
    for member in view.members.clone() {
        match (survey.status_of(&member), survey.by_name(&member.name)) {
            (Some(Status { departure: Some(departure), .. }), _) => remove(view, &member.name, *departure),
            (None, Some(_)) => remove(view, &member.name, Departure::Fenced), // it has restarted
            (None, None) if survey.is_removed(&member.name) => remove(view, &member.name, Departure::Fenced),
            _ => {}
        }
    }
    if let Some(member) = survey.stalled {
        remove_stalled(view, member);
    }
    while let Some(name) = worst_connected(view, survey) {
        if survey.awaits_links {
            return None;
        }
        remove(view, &name, Departure::Fenced);
    }
    view.members.iter().all(|member| survey.status_of(member).is_some()).then_some(())
}

/// The member with the most broken links. On a tie, a silent member goes first, then one with a replica.
fn worst_connected(view: &View, survey: &PollResult<'_>) -> Option<String> {
    let statuses: Vec<(&Member, Option<&Status>)> =
        view.members.iter().map(|member| (member, survey.status_of(member))).collect();
    let says_down =
        |status: Option<&Status>, member: &Member| status.is_some_and(|status| status.down.contains(&member.name));
    let rank = |(member, status): &(&Member, Option<&Status>)| {
        let is_broken =
            |(other, of_other): &&(&Member, Option<&Status>)| says_down(*status, other) || says_down(*of_other, member);
        // After a power failure, no member is left to report a broken link.
        let is_linked = || {
            let mut answers = statuses.iter().filter_map(|(_, status)| *status);
            answers.any(|status| is_linked(status, &member.name, member.generation))
        };
        let is_absent =
            status.is_none() && !is_linked() && survey.statuses.iter().any(|status| says_down(Some(status), member));
        let broken = if is_absent { usize::MAX } else { statuses.iter().filter(is_broken).count() };
        let has_replica = view.store(member.store).is_some_and(|store| store.replica.is_some());
        (broken, status.is_none(), has_replica, member.name.clone())
    };
    statuses.iter().map(rank).max().filter(|(broken, ..)| *broken > 0).map(|(.., name)| name)
}

fn is_linked(status: &Status, name: &str, generation: u64) -> bool {
    status.linked.iter().any(|(linked, its)| linked == name && *its == generation)
}

/// The nodes that have links to all members, and to each other.
fn joiners<'a>(view: &View, survey: &'a PollResult<'_>) -> Option<Vec<&'a Status>> {
    let mut all: Vec<&Status> = view.members.iter().filter_map(|member| survey.status_of(member)).collect();
    let was_member = |status: &Status| {
        view.former.iter().any(|former| former.name == status.name && former.generation >= status.generation)
    };
    // Such a node would delete its store when it joins, but the import can still fail.
    let is_being_imported = |status: &Status| view.store(status.store).is_some_and(|store| survey.has_importer(store));
    let wants_in = |status: &&Status| {
        let is_ready = status.departure.is_none() && !status.is_clearing && !is_being_imported(status);
        view.member(&status.name).is_none() && !was_member(status) && is_ready
    };
    let delayed: Vec<&String> = all.iter().flat_map(|&member| &member.delayed_joiners).collect();
    for status in survey.statuses.iter().filter(wants_in).filter(|status| !delayed.contains(&&status.name)) {
        let fits = |other: &&Status| {
            let are_linked =
                is_linked(status, &other.name, other.generation) && is_linked(other, &status.name, status.generation);
            are_linked && other.directory != status.directory
        };
        let has_copy = |store: &StoreEntry| {
            !view.is_owned(store) && (store.id == status.store || replica_commits(store, status).is_some())
        };
        if all.iter().all(fits) {
            all.push(status);
        } else if survey.awaits_links && view.stores.iter().any(has_copy) {
            return None; // its copy may be the best one
        }
    }
    Some(all.split_off(view.members.len()))
}

fn replica_commits(store: &StoreEntry, status: &Status) -> Option<u64> {
    let id = store.replica.as_ref()?.id;
    status.replicas.iter().find(|(replica, _)| *replica == id).map(|(_, commits)| *commits)
}

/// Whether a joiner has a copy that can be compared with the replica. Commits in another line of views say nothing about
/// those of this line, so such a store is merged instead.
fn may_continue(store: &StoreEntry, joiner: &Status) -> bool {
    joiner.store == store.id && (joiner.merged.is_none() || store.replica.is_none())
}

/// Admits the joiners, and gives each store without an owner to the node with its best copy. Returns whether an importer
/// has changed, or an offline store is gone.
fn assign_stores(view: &mut View, joiners: &[&Status], survey: &PollResult<'_>) -> bool {
    let members = view.members.iter().filter_map(|member| survey.status_of(member));
    let present: Vec<&Status> = members.chain(joiners.iter().copied()).collect();
    let (mut owners, mut has_moved) = (Vec::new(), false);
    for mut store in std::mem::take(&mut view.stores) {
        if view.is_owned(&store) || survey.has_importer(&store) {
            view.stores.push(store);
            continue;
        }
        has_moved |= store.importer.take().is_some();
        let own = joiners.iter().filter(|status| may_continue(&store, status));
        let own = own.map(|status| (status.commits, true, &status.name));
        let replicas =
            present.iter().filter_map(|status| Some((replica_commits(&store, status)?, false, &status.name)));
        let best = own.chain(replicas).max();
        let is_back = |name: &String| present.iter().any(|status| status.name == *name) || survey.is_removed(name);
        let is_withheld = |replica: &Replica| {
            let is_withheld_by = |status: &&Status| {
                status.withheld_replicas.contains(&replica.id) && replica_commits(&store, status).is_none()
            };
            present.iter().any(is_withheld_by)
        };
        let is_final = |replica: &Replica| is_back(&replica.node) && !is_withheld(replica);
        let is_hopeless = store.replica.as_ref().is_none_or(is_final) && is_back(&store.node);
        let is_expendable = store.is_new || !store.is_durable || survey.is_removed(&store.node);
        if is_hopeless && !is_expendable && best.is_none_or(|best| best.0 < store.commits) {
            view.lost.push(store.node.clone());
        }
        match best.filter(|best| best.0 >= store.commits || is_hopeless) {
            Some((commits, true, name)) => {
                owners.push((name.clone(), store.id));
                let is_durable = survey.by_name(name).is_some_and(|owner| owner.is_durable);
                view.stores.push(StoreEntry { node: name.clone(), commits, is_durable, ..store });
            }
            Some((_, false, name)) => {
                has_moved = true;
                view.stores.push(StoreEntry { importer: Some(name.clone()), ..store });
            }
            None if is_expendable || is_hopeless => {
                has_moved = true;
                view.abandoned.push(store.id);
            }
            None => view.stores.push(store),
        }
    }
    for status in joiners {
        keep_unproven_store(view, status, survey);
        admit(view, status, owners.iter().find(|(name, _)| *name == status.name).map(|(_, store)| *store));
    }
    has_moved
}

/// Has a joiner merge its store instead of deleting it, if the members may lack some of its data.
fn keep_unproven_store(view: &mut View, joiner: &Status, survey: &PollResult<'_>) {
    let is_gone = view.store(joiner.store).is_none() && !view.abandoned.contains(&joiner.store);
    if is_gone && joiner.acknowledged.is_some_and(|own| must_merge(own, joiner.commits, survey.statuses)) {
        view.abandoned.push(joiner.store);
        view.is_merge = true;
    }
}

fn admit(view: &mut View, status: &Status, store: Option<u64>) {
    let Status { name, generation, directory, origin, zone, is_durable, .. } = status.clone();
    let store = store.unwrap_or_else(|| {
        let id = new_id(&name, generation, format_args!("store/{}/{}", view.cluster, view.number));
        view.stores.push(StoreEntry { id, node: name.clone(), is_new: true, is_durable, ..StoreEntry::default() });
        id
    });
    if let Some(merged) = &status.merged {
        if merged.cluster != view.cluster {
            view.ancestors.retain(|(cluster, _)| *cluster != merged.cluster);
            view.ancestors.push((merged.cluster, merged.round));
        }
        let is_unowned = |id: &&u64| **id != store && view.members.iter().all(|member| member.store != **id);
        view.abandoned.retain(|id| !merged.stores.contains(id));
        view.abandoned.extend(merged.stores.iter().filter(is_unowned));
    }
    view.is_merge |= status.brings_sessions;
    let joined = view.round + 1;
    view.members.push(Member { name, generation, directory, origin, zone, is_voter: false, store, joined });
    view.members.sort_by(|one, next| one.name.cmp(&next.name));
}

/// Two members cannot tell a partition from a failure. If fences have left fewer than three, the fenced nodes keep their
/// votes until they return or are removed.
fn choose_witnesses(next: &mut View, before: &View, survey: &PollResult<'_>) {
    let is_fenced = |node: &&Member| {
        let has_returned = next.members.iter().any(|it| it.name == node.name || it.directory == node.directory);
        let has_left = next.former.iter().any(|it| it.name == node.name && it.departure != Departure::Fenced);
        !has_returned && !has_left && !survey.is_removed(&node.name)
    };
    let missing = 3_usize.saturating_sub(next.members.len());
    let fenced = before.witnesses.iter().chain(&before.members).filter(is_fenced).take(missing);
    next.witnesses = Some(fenced.cloned().collect::<Vec<_>>()).filter(|all| all.len() == missing).unwrap_or_default();
}

/// One voter for up to two members, three for up to four, and else five. They are spread over the zones.
fn choose_voters(view: &mut View) {
    let count = match view.members.len() {
        0..=2 if view.witnesses.is_empty() => 1,
        0..=4 => 3,
        _ => 5,
    };
    let were_voters: Vec<bool> = view.members.iter_mut().map(|member| std::mem::take(&mut member.is_voter)).collect();
    for _ in 0..count {
        let rank = |place: &usize| {
            (view.voters().filter(|voter| voter.zone == view.members[*place].zone).count(), !were_voters[*place])
        };
        if let Some(place) = (0..view.members.len()).filter(|place| !view.members[*place].is_voter).min_by_key(rank) {
            view.members[place].is_voter = true;
        }
    }
}

/// Names the replica for which each owner waits, if its node is a member. Returns whether an owner needs a view anyway.
fn update_replicas(view: &mut View, survey: &PollResult<'_>) -> bool {
    let mut needs_view = false;
    // The replica of an owner that has just restarted counts until the round has ended.
    for member in view.members.iter().filter(|member| member.joined <= view.served_round) {
        let (Some(status), Some(store)) =
            (survey.status_of(member), view.stores.iter_mut().find(|store| store.id == member.store))
        else {
            continue;
        };
        let is_held =
            |name: &str| view.members.iter().any(|holder| holder.name == name && holder.joined <= view.served_round);
        let replica = status.replica.clone().filter(|replica| is_held(&replica.node));
        needs_view |= status.needs_view;
        if store.replica != replica {
            // The last commit may not have reached a new replica yet.
            let held = replica.as_ref().and_then(|replica| survey.by_name(&replica.node));
            store.replica = replica;
            store.commits = held.and_then(|held| replica_commits(store, held)).unwrap_or(u64::MAX).min(status.commits);
        }
    }
    needs_view
}
