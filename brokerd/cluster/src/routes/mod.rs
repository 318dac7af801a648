//! This node's own route rows, with their version, digest and log of changes. Nothing else in the cluster writes them.
//! Sends nothing itself: each peer's `RouteFeed` reads from here.

pub(super) mod barrier;
pub(super) mod coalesce;
mod exact;
pub(super) mod lease;
pub(super) mod lease_poll;
pub(super) mod peer_index;
pub(super) mod remote;
pub(super) mod sum;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use brokerd_base::router::{GroupFlags, MemberId, Weight};
use parking_lot::Mutex;
use platform::hash::HashMap;
use platform::watch;
use proto::peer::{Pull, Row, Rows};
use tokio::sync::Notify;

/// Limit for the log in bytes. A peer that is further behind gets a snapshot.
pub(super) const LOG_BYTES: usize = 64 << 20;
/// The log keeps this many changes even with few rows, for peers that are slightly behind.
const MIN_LOG_CHANGES: usize = 16_384;
const FRAME_ROWS: usize = 2_048;
/// Limit for the filters in a frame, in bytes.
const FRAME_BYTES: usize = 192 << 10;
const ENTRY_BYTES: usize = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TableHead {
    pub(super) version: u64,
    pub(super) hash: u128,
}

/// The contribution of a row to the digest of its table. The digest is their sum, so order does not matter.
pub(super) fn digest(filter: &str) -> u128 {
    let whole = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, filter.as_bytes());
    whole.as_ref().first_chunk::<16>().map_or(0, |bytes| u128::from_be_bytes(*bytes))
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Row { present: bool },
    Member(GroupFlags),
}

/// A shared group, and one of its members.
type MemberKey = (Arc<str>, MemberId);

/// The rows and their log. Versions count changes, so the last log entry has version `head.version`.
#[derive(Debug, Default)]
pub(super) struct LocalTable {
    head: TableHead,
    rows: BTreeSet<Arc<str>>,
    weights: HashMap<Arc<str>, (Weight, GroupFlags)>,
    /// With a hash strategy, each member has a further row of its group. These rows are not part of the digest.
    members: BTreeMap<MemberKey, GroupFlags>,
    log: VecDeque<(Arc<str>, Change)>,
    log_bytes: usize,
    log_limit: usize,
}

impl LocalTable {
    pub(super) fn new(log_limit: usize) -> Self {
        Self { log_limit, ..Self::default() }
    }

    pub(super) const fn head(&self) -> TableHead {
        self.head
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Adds or removes a row, unless that was done before. Returns a version that has the change.
    pub(super) fn change(&mut self, filter: &Arc<str>, present: bool) -> u64 {
        if self.set_row(filter, present) { self.append(filter, Change::Row { present }) } else { self.head.version }
    }

    /// Returns whether the rows have changed.
    fn set_row(&mut self, filter: &Arc<str>, present: bool) -> bool {
        let has_changed = if present { self.rows.insert(filter.clone()) } else { self.rows.remove(filter) };
        if has_changed {
            let (hash, digest) = (self.head.hash, digest(filter));
            self.head.hash = if present { hash.wrapping_add(digest) } else { hash.wrapping_sub(digest) };
        }
        has_changed
    }

    fn append(&mut self, filter: &Arc<str>, change: Change) -> u64 {
        self.head.version += 1;
        self.log_bytes += ENTRY_BYTES + filter.len();
        self.log.push_back((filter.clone(), change));
        // A peer that is behind by more changes than there are rows is better served by a snapshot.
        while self.log_bytes > self.log_limit
            || self.log.len() > (self.rows.len() + self.members.len()).max(MIN_LOG_CHANGES)
        {
            let Some((oldest, _)) = self.log.pop_front() else { break };
            self.log_bytes -= ENTRY_BYTES + oldest.len();
        }
        self.head.version
    }

    /// The changes after a version that fit a frame. `None` if the log does not go back that far.
    fn changes(&self, after: u64) -> Option<Vec<Row>> {
        let behind = usize::try_from(self.head.version.checked_sub(after)?).ok()?;
        let start = self.log.len().checked_sub(behind)?;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for (filter, change) in self.log.range(start..) {
            if rows.len() == FRAME_ROWS || bytes > FRAME_BYTES {
                break;
            }
            bytes += filter.len();
            rows.push(self.row(filter, *change));
        }
        Some(rows)
    }

    /// Sets the weight of a shared group, or the state of a member. This counts as a change even if the row stays.
    pub(super) fn change_group(&mut self, group: &Arc<str>, weight: Weight, flags: GroupFlags) -> u64 {
        if let Some((id, state)) = flags.member() {
            match state {
                Some(_) => self.members.insert((group.clone(), id), flags),
                None => self.members.remove(&(group.clone(), id)),
            };
            return self.append(group, Change::Member(flags));
        }
        let present = weight.total > 0;
        if present {
            self.weights.insert(group.clone(), (weight, flags));
        } else {
            self.weights.remove(group);
        }
        self.set_row(group, present);
        self.append(group, Change::Row { present })
    }

    /// A row as sent, with the current weight even for older changes.
    fn row(&self, filter: &Arc<str>, change: Change) -> Row {
        let (Weight { ready, online, total }, summary) = self.weights.get(filter).copied().unwrap_or_default();
        let (present, flags) = match change {
            Change::Row { present } => (present, summary),
            Change::Member(flags) => (true, flags),
        };
        Row { filter: String::from(&**filter), present, online, total, behind: online - ready, flags: flags.bits() }
    }

    /// The rows of the members from `start` on that fit a frame, and the start of the next frame.
    fn member_page(&self, start: &MemberKey) -> (Vec<Row>, Option<MemberKey>) {
        let mut rows = Vec::new();
        let mut bytes = 0;
        for (key, flags) in self.members.range(start..) {
            if rows.len() == FRAME_ROWS || bytes > FRAME_BYTES {
                return (rows, Some(key.clone()));
            }
            bytes += key.0.len();
            rows.push(self.row(&key.0, Change::Member(*flags)));
        }
        (rows, None)
    }

    /// The rows after a filter that fit a frame, in order, and whether more may follow.
    fn page(&self, after: Option<&Arc<str>>) -> (Vec<Arc<str>>, bool) {
        let from = after.map_or(Bound::Unbounded, |filter| Bound::Excluded(filter.clone()));
        let (mut page, mut bytes) = (Vec::new(), 0);
        for filter in self.rows.range((from, Bound::Unbounded)) {
            if page.len() == FRAME_ROWS || bytes > FRAME_BYTES {
                return (page, true);
            }
            bytes += filter.len();
            page.push(filter.clone());
        }
        (page, false)
    }
}

/// The table, shared by the workers that write it and the feeds that read it.
#[derive(Debug)]
pub(super) struct Routes {
    table: Mutex<LocalTable>,
    changed: Notify,
    flush_tx: watch::Sender<()>,
    /// The number of open [`coalesce::RouteBatch`]es.
    batches: AtomicUsize,
}

impl Routes {
    pub(super) fn new() -> Self {
        let table = Mutex::new(LocalTable::new(LOG_BYTES));
        Self { table, changed: Notify::new(), flush_tx: watch::Sender::default(), batches: AtomicUsize::new(0) }
    }

    pub(super) fn change(&self, filter: &Arc<str>, present: bool) -> u64 {
        let version = self.table.lock().change(filter, present);
        self.wake_flusher(version);
        version
    }

    pub(super) fn change_group(&self, group: &Arc<str>, weight: Weight, flags: GroupFlags) -> u64 {
        let version = self.table.lock().change_group(group, weight, flags);
        self.wake_flusher(version);
        version
    }

    pub(super) fn head(&self) -> TableHead {
        self.table.lock().head()
    }

    pub(super) fn len(&self) -> usize {
        self.table.lock().len()
    }

    pub(super) fn all(&self) -> Vec<Arc<str>> {
        self.table.lock().rows.iter().cloned().collect()
    }

    /// Signals when rows should be sent.
    pub(super) fn watch(&self) -> watch::Receiver<()> {
        self.flush_tx.subscribe()
    }

    pub(super) fn feed(&self, pull: &Pull, generation: u64) -> RouteFeed {
        RouteFeed::new(pull, generation, &self.table.lock())
    }

    /// The next frame of a feed. Locks the table for one frame only.
    pub(super) fn next(&self, feed: &mut RouteFeed) -> Option<Rows> {
        let table = self.table.lock();
        let is_short = matches!(feed, RouteFeed::Live(after) if table.head.version < *after + FRAME_ROWS as u64);
        if is_short && self.is_batching() { None } else { feed.next(&table) }
    }
}

#[derive(Debug)]
pub(super) enum RouteFeed {
    /// A snapshot in the order of the set. `end` is the version at its start. The changes after `end` correct rows that
    /// change meanwhile.
    Snapshot { end: u64, after: Option<Arc<str>> },
    /// The last part of a snapshot, with the members of shared groups.
    Members { end: u64, start: MemberKey },
    /// Changes after this version.
    Live(u64),
}

impl RouteFeed {
    fn new(pull: &Pull, generation: u64, table: &LocalTable) -> Self {
        let can_replay = !pull.snapshot && pull.generation == generation && table.changes(pull.version).is_some();
        if can_replay { Self::Live(pull.version) } else { Self::snapshot(table) }
    }

    const fn snapshot(table: &LocalTable) -> Self {
        Self::Snapshot { end: table.head.version, after: None }
    }

    fn next(&mut self, table: &LocalTable) -> Option<Rows> {
        if let Self::Live(after) = *self {
            if after == table.head.version {
                return None;
            }
            if let Some(rows) = table.changes(after) {
                let version = after + rows.len() as u64;
                *self = Self::Live(version);
                return Some(Rows { after, version, rows, ..Rows::default() });
            }
            *self = Self::snapshot(table);
        }
        let first = matches!(self, Self::Snapshot { after: None, .. });
        let members_from =
            |end, start: Option<MemberKey>| start.map_or(Self::Live(end), |start| Self::Members { end, start });
        let (version, rows, next) = match self {
            Self::Live(_) => return None,
            Self::Snapshot { end, after } => {
                let (page, more) = table.page(after.as_ref());
                let next = match page.last() {
                    Some(last) if more => Self::Snapshot { end: *end, after: Some(last.clone()) },
                    _ => members_from(*end, table.members.keys().next().cloned()),
                };
                (*end, page.iter().map(|filter| table.row(filter, Change::Row { present: true })).collect(), next)
            }
            Self::Members { end, start } => {
                let (rows, start) = table.member_page(start);
                (*end, rows, members_from(*end, start))
            }
        };
        *self = next;
        Some(Rows { snapshot: true, first, last: matches!(self, Self::Live(_)), after: 0, version, rows })
    }
}

#[cfg(test)]
mod tests {
    use brokerd_base::router::{Index, PeerSlot};

    use super::peer_index::PeerIndex;
    use super::remote::RemoteRoutes;
    use super::*;

    fn write(table: &mut LocalTable, filter: &str, present: bool) {
        table.change(&filter.into(), present);
    }
    fn pull(version: u64, snapshot: bool) -> Pull {
        Pull { generation: 1, version, snapshot }
    }
    fn drain(feed: &mut RouteFeed, table: &LocalTable, remote: &mut RemoteRoutes, index: &Index) {
        while let Some(rows) = feed.next(table) {
            let applied = remote.apply(rows, &PeerIndex { global: index, peer: PeerSlot(0) });
            applied.unwrap_or_else(|error| panic!("{error}"));
        }
    }

    #[test]
    fn peer_behind_gets_changes_or_snapshot() {
        let mut table = LocalTable::new(3 * (ENTRY_BYTES + 1));
        for filter in ["a", "b", "c", "d"] {
            write(&mut table, filter, true);
        }
        assert!(matches!(RouteFeed::new(&pull(1, false), 1, &table), RouteFeed::Live(1)));
        assert!(matches!(RouteFeed::new(&pull(0, false), 1, &table), RouteFeed::Snapshot { .. }));
        assert!(matches!(RouteFeed::new(&pull(1, true), 1, &table), RouteFeed::Snapshot { .. }));
        assert!(matches!(RouteFeed::new(&pull(1, false), 2, &table), RouteFeed::Snapshot { .. }), "another generation");
        assert!(matches!(RouteFeed::new(&pull(9, false), 1, &table), RouteFeed::Snapshot { .. }), "from the future");
    }

    #[test]
    fn snapshot_survives_concurrent_changes() {
        let mut table = LocalTable::new(LOG_BYTES);
        for i in 0..5_000 {
            write(&mut table, &format!("t/{i:05}"), true);
        }
        let (mut remote, index, mut feed) =
            (RemoteRoutes::default(), Index::default(), RouteFeed::new(&pull(0, true), 1, &table));
        remote.apply(feed.next(&table).unwrap_or_default(), &PeerIndex { global: &index, peer: PeerSlot(0) }).ok();
        write(&mut table, "t/00001", false); // already sent
        write(&mut table, "t/04999", false); // not yet sent
        write(&mut table, "t/00002", false);
        write(&mut table, "t/00002", true);
        write(&mut table, "t/99999", true);
        drain(&mut feed, &table, &mut remote, &index);
        assert_eq!(remote.head(), table.head());
        assert_eq!(remote.len(), 4_999);
        assert_eq!(remote.len(), table.len());
    }

    #[test]
    fn snapshot_replaces_the_members_of_a_group() {
        use brokerd_base::router::{MemberState, PeerSet, SelectionInput, Strategy, Subscriber, Target};

        let table = Mutex::new(LocalTable::new(LOG_BYTES));
        let group = Arc::from("$share/g/t");
        let [owner, peer] = [Strategy::HashClientId; 2].map(Index::new);
        let announce = |weight, flags| table.lock().change_group(&group, weight, flags);
        let join = |index: &Index, session: u32, announce: &dyn Fn(Weight, GroupFlags) -> u64| {
            let member =
                Subscriber { session, serial: 1, subscription_id: 0, worker: 0, qos: mqtt::Qos::AtLeastOnce, flags: 0 };
            index.groups().join(
                &group,
                member,
                MemberId::new(&session.to_string(), false),
                MemberState::Ready,
                announce,
            );
        };
        let mut remote = RemoteRoutes::default();
        let mut keys_sent_to_owner = || {
            let table = table.lock();
            drain(&mut RouteFeed::snapshot(&table), &table, &mut remote, &peer);
            assert_eq!(remote.head(), table.head());
            let terms = |key: u64| SelectionInput { topic: "t", key: 2 * key, peers: PeerSet(1), here: true };
            (0..200)
                .filter(|key| matches!(peer.groups().choose_in(&group, &terms(*key)), Some(Target::There(_))))
                .count()
        };
        // The owner's members need three frames.
        (0..6_000).for_each(|session| join(&owner, session, &announce));
        (6_000..12_000).for_each(|session| join(&peer, session, &|_, _| 0));
        assert!((85..115).contains(&keys_sent_to_owner()));
        (1..6_000).for_each(|session| assert!(owner.groups().leave(&group, (0, session), announce)));
        assert!(keys_sent_to_owner() < 2);
    }

    #[test]
    fn log_is_bounded_under_churn() {
        let mut table = LocalTable::new(LOG_BYTES);
        let (mut remote, index, mut feed) =
            (RemoteRoutes::default(), Index::default(), RouteFeed::new(&pull(0, false), 1, &table));
        for i in 0..2 * MIN_LOG_CHANGES {
            write(&mut table, &format!("t/{i}"), true);
        }
        assert_eq!(table.log.len(), table.len(), "as long as the set");
        for i in 1..2 * MIN_LOG_CHANGES {
            write(&mut table, &format!("t/{i}"), false);
        }
        assert_eq!(table.log.len(), MIN_LOG_CHANGES);
        drain(&mut feed, &table, &mut remote, &index);
        assert_eq!((remote.head(), remote.len()), (table.head(), 1));
    }

    #[test]
    fn digest_is_independent_of_history() {
        let (mut one, mut other) = (LocalTable::new(LOG_BYTES), LocalTable::new(LOG_BYTES));
        for filter in ["a", "b"] {
            write(&mut one, filter, true);
        }
        for (filter, present) in [("c", true), ("b", true), ("c", false), ("a", true)] {
            write(&mut other, filter, present);
        }
        assert_eq!(one.head().hash, other.head().hash);
        write(&mut other, "a", false);
        assert_ne!(one.head().hash, other.head().hash);
    }

    #[test]
    fn feed_behind_the_log_restarts_with_snapshot() {
        let mut table = LocalTable::new(2 * (ENTRY_BYTES + 1));
        let (mut remote, index, mut feed) =
            (RemoteRoutes::default(), Index::default(), RouteFeed::new(&pull(0, false), 1, &table));
        write(&mut table, "a", true);
        drain(&mut feed, &table, &mut remote, &index);
        for (filter, present) in [("a", false), ("b", true), ("c", true), ("d", true)] {
            write(&mut table, filter, present);
        }
        drain(&mut feed, &table, &mut remote, &index);
        assert_eq!(remote.head(), table.head());
        assert_eq!(remote.len(), 3);
    }
}
