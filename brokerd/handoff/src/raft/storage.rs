//! Raft's vote, log and snapshot. They share the file `view` with the id of the directory. So a node that loses its vote
//! also loses the id under which it has voted.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Weak};

use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::{
    EntryOf, LeaderIdOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::{
    EntryPayload, LogId, LogIdOptionExt, LogState, Membership, OptionalSend, RaftLogReader, RaftSnapshotBuilder,
    Snapshot, SnapshotMeta, StoredMembership,
};
use serde::{Deserialize, Serialize};
use tokio_stream::{Stream, StreamExt};

use super::{Group, LogReport, NodeNames, Types, ViewDecision};
use crate::node::Handoff;

/// A leader keeps all entries that a silent voter lacks. With more than these, its instance ends, and the next one
/// sends a snapshot.
const MAX_APPLIED_ENTRIES: u64 = 32;

/// The last decision of the group. `None` before its first one.
pub(super) type LastDecision = Option<ViewDecision>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PersistentState {
    group: Group,
    vote: Option<VoteOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    log: Vec<EntryOf<Types>>,
    /// With `chosen`, this is both the state machine and its snapshot.
    applied: SnapshotMetaOf<Types>,
    chosen: LastDecision,
    /// What Raft has asked to purge. It may ask before it installs a snapshot, and the file keeps these entries until then.
    #[serde(skip)]
    hidden: Option<LogIdOf<Types>>,
    /// Names the only [`Storage`] that has access. The tasks of an earlier one may still run.
    #[serde(skip)]
    owner: Option<u64>,
}

impl PersistentState {
    /// `Raft::initialize` would refuse a node that has voted. If the first candidate then died, no founder could campaign.
    pub(crate) fn new(group: Group) -> Self {
        let first = Some(LogId::new(LeaderIdOf::<Types> { term: 0, node_id: 0 }, 0));
        let founders: NodeNames = group.founders.iter().cloned().collect();
        let last_membership = StoredMembership::new(first, Membership::from(founders));
        let applied = SnapshotMeta { last_log_id: first, last_membership };
        Self { group, vote: None, purged: first, log: Vec::new(), applied, chosen: None, hidden: None, owner: None }
    }

    /// Writes no applied entries, so that the file stays within its reserved size.
    pub(crate) fn serialize_purged<S: serde::Serializer>(stored: &Option<Self>, to: S) -> Result<S::Ok, S::Error> {
        let mut stored = stored.clone();
        stored.iter_mut().for_each(|stored| stored.purge(stored.applied.last_log_id));
        stored.serialize(to)
    }

    pub(crate) const fn group(&self) -> &Group {
        &self.group
    }

    /// Whether a node has a vote. During a change of the voters, the view may not have it yet.
    pub(crate) fn has_voter(&self, node: &str, view: u64) -> bool {
        self.newest_view() >= view && self.membership().nodes().any(|(_, name)| name == node)
    }

    pub(crate) fn report(&self, directory: u64, can_save: bool) -> LogReport {
        let membership = self.membership();
        let named = |id: &u64| (*id, membership.get_node(id).cloned().unwrap_or_default());
        LogReport {
            has_led: self.vote.is_some_and(|vote| vote.committed && vote.leader_id.node_id == directory),
            last_entry: self.last_entry().map(|id| (id.leader_id.term, id.leader_id.node_id, id.index)),
            newest_view: self.newest_view(),
            voters: membership.get_joint_config().iter().map(|ids| ids.iter().map(named).collect()).collect(),
            may_campaign: self.memberships().take(2).any(|it| it.voter_ids().any(|id| id == directory)),
            can_save,
        }
    }

    /// The newest comes first.
    fn memberships(&self) -> impl Iterator<Item = &Membership<u64, String>> {
        let pending = self.log.iter().rev().filter(|entry| Some(entry.log_id) > self.applied.last_log_id);
        let pending = pending.filter_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership),
            _ => None,
        });
        pending.chain([self.applied.last_membership.membership()])
    }

    fn membership(&self) -> &Membership<u64, String> {
        self.memberships().next().unwrap_or_else(|| self.applied.last_membership.membership())
    }

    fn chosen_view(&self) -> u64 {
        self.chosen.as_ref().map_or(self.group.first_view, |chosen| chosen.view.number)
    }

    fn newest_view(&self) -> u64 {
        self.log.iter().fold(self.chosen_view(), |newest, entry| match &entry.payload {
            EntryPayload::Normal(decision) => newest.max(decision.view.number),
            _ => newest,
        })
    }

    fn last_entry(&self) -> Option<LogIdOf<Types>> {
        self.log.last().map(|entry| entry.log_id).or(self.purged)
    }

    fn apply(&mut self, entry: EntryOf<Types>) {
        self.applied.last_log_id = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Normal(next) if next.view.number == self.chosen_view() + 1 => self.chosen = Some(next),
            EntryPayload::Membership(membership) => {
                self.applied.last_membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            _ => {}
        }
    }

    /// Purges only applied entries, because the file may be saved at any moment and must not lose an entry.
    fn purge(&mut self, up_to: Option<LogIdOf<Types>>) {
        self.purged = self.purged.max(up_to.min(self.applied.last_log_id));
        self.log.retain(|entry| Some(entry.log_id.index) > self.purged.map(|id| id.index));
    }
}

/// The access of one Raft instance to [`PersistentState`]. Only votes, new entries and received snapshots wait for the disk. Raft
/// repeats the other changes after a crash.
#[derive(Clone)]
pub(super) struct Storage {
    handoff: Weak<Handoff>,
    directory: u64,
    id: u64,
    /// Held until a write is confirmed, because Raft expects the confirmations in order.
    writing: Arc<tokio::sync::Mutex<()>>,
}

impl Storage {
    /// Ends the access of all earlier instances.
    pub(super) fn open(handoff: &Arc<Handoff>, group: u64, directory: u64) -> Option<Self> {
        let id = platform::random();
        let mut state = handoff.state.lock();
        let stored = state.saved.raft.as_mut().filter(|stored| stored.group.id == group)?;
        stored.owner = Some(id);
        stored.hidden = None;
        stored.purge(stored.applied.last_log_id);
        Some(Self { handoff: Arc::downgrade(handoff), directory, id, writing: Arc::default() })
    }

    pub(super) fn is_usable(&self) -> bool {
        self.with_state(|it| it.applied.last_log_id.next_index() <= it.purged.next_index() + MAX_APPLIED_ENTRIES)
            .unwrap_or(false)
    }

    pub(super) fn chosen(&self) -> LastDecision {
        self.with_state(|stored| stored.chosen.clone()).ok()?
    }

    /// Whether a snapshot is newer by its id, but not by its index, or the reverse. Only two lines of views cause that.
    pub(super) fn contradicts(&self, snapshot: &SnapshotMetaOf<Types>) -> bool {
        let applied = self.with_state(|stored| stored.applied.last_log_id).ok().flatten();
        snapshot.last_log_id.zip(applied).is_some_and(|(theirs, own)| (theirs > own) != (theirs.index > own.index))
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut PersistentState) -> T) -> io::Result<T> {
        let handoff = self.handoff.upgrade().ok_or_else(closed)?;
        let saved = &mut handoff.state.lock().saved;
        let is_own = saved.directory == self.directory;
        saved.raft.as_mut().filter(|stored| is_own && stored.owner == Some(self.id)).map(access).ok_or_else(closed)
    }

    pub(super) async fn save(&self) -> io::Result<()> {
        if !self.handoff.upgrade().ok_or_else(closed)?.save().await {
            return Err(io::Error::other("cannot save the file `view`"));
        }
        self.with_state(|_| ()) // the file may have got another group instead
    }
}

fn closed() -> io::Error {
    io::Error::other("this Raft instance has ended")
}

impl RaftLogReader<Types> for Storage {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        self.with_state(|stored| {
            let visible = stored.log.iter().filter(|entry| entry.log_id.index >= stored.hidden.next_index());
            visible.filter(|entry| range.contains(&entry.log_id.index)).cloned().collect()
        })
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        self.with_state(|stored| stored.vote)
    }
}

impl RaftLogStorage<Types> for Storage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        self.with_state(|stored| LogState {
            last_purged_log_id: stored.purged.max(stored.hidden),
            last_log_id: stored.last_entry().max(stored.hidden),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        let before = self.with_state(|stored| stored.vote.replace(*vote))?;
        // A candidate's victory is no new promise, so it can reach the disk with the first entry.
        if before.is_some_and(|before| before.leader_id == vote.leader_id) { Ok(()) } else { self.save().await }
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + OptionalSend,
    {
        let (this, writing) = (self.clone(), self.writing.clone().lock_owned().await);
        self.with_state(|stored| stored.log.extend(entries))?;
        // The leader and its followers write at the same time.
        tokio::spawn(brokerd_base::boxed(async move {
            flushed.io_completed(this.save().await);
            drop(writing);
        }));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        self.with_state(|stored| stored.log.retain(|entry| Some(entry.log_id.index) <= last.map(|id| id.index)))
    }

    async fn purge(&mut self, up_to: LogIdOf<Types>) -> io::Result<()> {
        self.with_state(|stored| {
            stored.hidden = stored.hidden.max(Some(up_to));
            stored.purge(Some(up_to));
        })
    }
}

impl RaftSnapshotBuilder<Types> for Storage {
    type SnapshotData = LastDecision;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, LastDecision>> {
        self.with_state(|stored| Snapshot { meta: stored.applied.clone(), snapshot: stored.chosen.clone() })
    }
}

impl RaftStateMachine<Types> for Storage {
    type SnapshotData = LastDecision;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        self.with_state(|stored| (stored.applied.last_log_id, stored.applied.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.with_state(|stored| stored.apply(entry))?;
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, chosen: LastDecision) -> io::Result<()> {
        self.with_state(|stored| {
            (stored.applied, stored.chosen) = (meta.clone(), chosen);
            stored.purge(meta.last_log_id);
        })?;
        self.save().await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, LastDecision>>> {
        let snapshot = self.build_snapshot().await?;
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use openraft::StorageError;
    use openraft::testing::log::{StoreBuilder, Suite};

    use super::*;
    use crate::View;

    /// The suite expects a log without the entry of the founders.
    struct EmptyStorage;

    type Guard = (Arc<Handoff>, tempfile::TempDir);

    impl StoreBuilder<Types, Storage, Storage, Guard> for EmptyStorage {
        async fn build(&self) -> Result<(Guard, Storage, Storage), StorageError<Types>> {
            let directory = tempfile::tempdir().unwrap();
            let handoff = crate::tests::idle_node(directory.path()).await;
            let founded = PersistentState::new(Group { id: 1, first_view: 1, founders: vec![(1, "a".into())] });
            let empty = PersistentState { purged: None, applied: SnapshotMeta::default(), ..founded };
            handoff.state.lock().saved.raft = Some(empty);
            let id = handoff.state.lock().saved.directory;
            let storage = Storage::open(&handoff, 1, id).unwrap();
            Ok(((handoff, directory), storage.clone(), storage))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn passes_the_test_suite_of_openraft() {
        Box::pin(Suite::test_all(EmptyStorage)).await.unwrap();
    }

    #[test]
    fn only_the_first_successor_of_a_view_is_chosen() {
        let mut stored = PersistentState::new(Group { id: 1, first_view: 4, founders: vec![(1, "a".into())] });
        for (index, number) in (1..).zip([6, 5, 5, 4]) {
            let decision = ViewDecision::first(View { number, round: index, ..View::default() });
            let log_id = LogId::new(LeaderIdOf::<Types> { term: 1, node_id: 1 }, index);
            stored.apply(openraft::Entry { log_id, payload: EntryPayload::Normal(decision) });
        }
        assert_eq!(stored.chosen.map(|it| (it.view.number, it.view.round)), Some((5, 2)));
    }
}
