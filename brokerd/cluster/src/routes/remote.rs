//! The rows of one peer that are applied here. Only that peer's stream writes them. The lease decides whether they are
//! complete. This node knows the text of filters with a wildcard and of shared groups, but not that of [`ExactFilters`] ones.

use std::time::Duration;

use brokerd_base::router::{Fingerprint, GroupFlags, MemberId, Weight};
use hashbrown::hash_map::Entry;
use mqtt::topic;
use platform::hash::HashMap;
use proto::peer::{Row, Rows};
use tokio::time::Instant;

use super::exact::ExactFilters;
use super::peer_index::PeerIndex;
use super::sum::RouteSum;
use super::{TableHead, digest};

/// A stream that is behind for longer without any new rows needs a snapshot. On busy machines, rows take seconds, and snapshots
/// would delay them further.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A frame of rows that does not fit the applied ones.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadRows {
    #[error("changes after version {after}, but version {applied} is applied")]
    Gap { after: u64, applied: u64 },
    #[error("a snapshot without its beginning, or a change within a snapshot")]
    OutOfOrder,
    #[error("`{0}` is not a topic filter")]
    BadFilter(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Live,
    /// A snapshot was requested. Earlier frames that still arrive are ignored.
    Awaiting,
    Filling,
}

#[derive(Debug, Default)]
pub(crate) struct RemoteRoutes {
    version: u64,
    exact: ExactFilters,
    /// The other rows, each with the number of the snapshot that last contained it.
    texts: HashMap<Box<str>, u32>,
    /// The same for the members of shared groups.
    members: HashMap<(Box<str>, MemberId), u32>,
    /// The sum of the digests of `texts`.
    hash: u128,
    snapshot_id: u32,
    phase: Phase,
    /// The owner's head at a version that is not applied yet.
    awaited: Option<TableHead>,
    behind_since: Option<Instant>,
}

impl RemoteRoutes {
    pub(crate) const fn head(&self) -> TableHead {
        TableHead { version: self.version, hash: self.hash.wrapping_add(self.exact.hash()) }
    }
    pub(crate) fn len(&self) -> usize {
        self.texts.len() + self.exact.len()
    }
    pub(crate) fn groups(&self) -> Vec<Box<str>> {
        self.texts.keys().filter(|text| topic::is_shared(text)).cloned().collect()
    }
    pub(crate) const fn applied(&self) -> Option<u64> {
        if matches!(self.phase, Phase::Live) { Some(self.version) } else { None }
    }
    /// Invalidates the rows until the next complete snapshot.
    pub(crate) const fn invalidate(&mut self) {
        self.phase = Phase::Awaiting;
        self.behind_since = None;
    }
    /// Forgets everything. The caller must clear the index.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Applies a frame to the index.
    pub(crate) fn apply(&mut self, frame: Rows, index: &PeerIndex<'_>) -> Result<(), BadRows> {
        if let Some(bad) = frame.rows.iter().find(|row| !topic::valid_filter(&row.filter)) {
            return Err(BadRows::BadFilter(bad.filter.chars().take(64).collect()));
        }
        self.behind_since = None;
        if self.phase == Phase::Awaiting && !(frame.snapshot && frame.first) {
            return Ok(());
        }
        if frame.snapshot { self.apply_snapshot(frame, index) } else { self.apply_changes(frame, index) }
    }

    fn apply_snapshot(&mut self, frame: Rows, index: &PeerIndex<'_>) -> Result<(), BadRows> {
        if frame.first {
            self.phase = Phase::Filling;
            self.snapshot_id = self.snapshot_id.wrapping_add(1);
            self.awaited = None;
            self.exact.begin_snapshot();
        } else if self.phase != Phase::Filling {
            return Err(BadRows::OutOfOrder);
        }
        for row in frame.rows {
            if let Some(fingerprint) = index.fingerprint(&row.filter) {
                self.exact.add_from_snapshot(&row.filter, fingerprint, index);
            } else {
                self.insert_filter(row, index);
            }
        }
        if frame.last {
            self.exact.end_snapshot(index);
            self.remove_stale_filters(index);
            self.version = frame.version;
            self.phase = Phase::Live;
        }
        Ok(())
    }

    fn remove_stale_filters(&mut self, index: &PeerIndex<'_>) {
        let (mark, hash) = (self.snapshot_id, &mut self.hash);
        for ((group, id), _) in self.members.extract_if(|_, seen| *seen != mark) {
            index.set_group(&group, Weight::default(), GroupFlags::for_member(id, None));
        }
        self.texts.retain(|filter, seen| {
            let is_current = *seen == mark;
            if !is_current {
                *hash = hash.wrapping_sub(digest(filter));
                index.set(filter, None);
            }
            is_current
        });
    }

    fn apply_changes(&mut self, frame: Rows, index: &PeerIndex<'_>) -> Result<(), BadRows> {
        if self.phase == Phase::Filling {
            return Err(BadRows::OutOfOrder);
        }
        let end = frame.after.checked_add(frame.rows.len() as u64); // the peer controls both values
        let is_next = frame.after == self.version && end == Some(frame.version);
        if !is_next {
            return Err(BadRows::Gap { after: frame.after, applied: self.version });
        }
        let mut added = Vec::with_capacity(frame.rows.len());
        for row in frame.rows {
            self.apply_row(row, &mut added, index);
            self.version += 1;
            if let Some(theirs) = self.awaited.take_if(|theirs| theirs.version == self.version) {
                self.exact.add_all(&mut added, index);
                self.confirm(theirs, index);
            }
        }
        self.exact.add_all(&mut added, index);
        Ok(())
    }

    /// New filters without a wildcard collect in `added`, because the index adds many at once faster.
    fn apply_row(&mut self, row: Row, added: &mut Vec<(String, Fingerprint)>, index: &PeerIndex<'_>) {
        match (index.fingerprint(&row.filter), row.present) {
            (Some(fingerprint), true) => added.push((row.filter, fingerprint)),
            (Some(fingerprint), false) => {
                self.exact.add_all(added, index);
                self.exact.remove(&row.filter, fingerprint, index);
            }
            (None, true) => self.insert_filter(row, index),
            (None, false) if self.texts.remove(row.filter.as_str()).is_some() => {
                self.hash = self.hash.wrapping_sub(digest(&row.filter));
                index.set(&row.filter, None);
            }
            (None, false) => {}
        }
    }

    fn insert_filter(&mut self, row: Row, index: &PeerIndex<'_>) {
        let online = row.online.min(row.total);
        let weight = Weight { ready: online.saturating_sub(row.behind), online, total: row.total };
        let flags = GroupFlags::from_bits(row.flags);
        let filter = row.filter.into_boxed_str();
        let is_shared = topic::is_shared(&filter);
        if is_shared {
            index.set_group(&filter, weight, flags);
        }
        if is_shared && let Some((id, state)) = flags.member() {
            match state {
                Some(_) => self.members.insert((filter, id), self.snapshot_id),
                None => self.members.remove(&(filter, id)),
            };
            return;
        }
        match self.texts.entry(filter) {
            Entry::Occupied(mut known) => *known.get_mut() = self.snapshot_id,
            Entry::Vacant(new) => {
                self.hash = self.hash.wrapping_add(digest(new.key()));
                if !is_shared {
                    index.set(new.key(), Some(weight));
                }
                new.insert(self.snapshot_id);
            }
        }
    }

    /// Compares the rows with the owner's head from a lease answer or from gossip. A snapshot is needed if the digests
    /// differ at the same version, or if the stream is stuck.
    pub(crate) fn needs_snapshot(&mut self, theirs: TableHead, now: Instant, index: &PeerIndex<'_>) -> bool {
        if self.phase != Phase::Live || theirs.version < self.version {
            return false;
        }
        if theirs.version == self.version {
            self.behind_since = None;
            return !self.confirm(theirs, index);
        }
        self.awaited.get_or_insert(theirs);
        let since = *self.behind_since.get_or_insert(now);
        now.saturating_duration_since(since) > STALL_TIMEOUT || self.exact.is_full()
    }

    /// Returns whether the digests are the same.
    fn confirm(&mut self, theirs: TableHead, index: &PeerIndex<'_>) -> bool {
        let is_same = theirs.hash == self.head().hash;
        if is_same {
            self.exact.apply_removals(index);
        }
        is_same
    }

    /// The peer's filters without a wildcard, as the index has them.
    pub(crate) fn exact_filter_sum(&self, index: &PeerIndex<'_>) -> RouteSum {
        self.exact.index_sum(index)
    }
}

#[cfg(test)]
mod tests {
    use brokerd_base::router::{Index, PeerSlot};

    use super::*;

    fn rows(filters: &[(&str, bool)]) -> Vec<Row> {
        let row = |(filter, present): &(&str, bool)| Row {
            filter: (*filter).to_owned(),
            present: *present,
            ..Row::default()
        };
        filters.iter().map(row).collect()
    }
    fn changes(after: u64, filters: &[(&str, bool)]) -> Rows {
        Rows { after, version: after + filters.len() as u64, rows: rows(filters), ..Rows::default() }
    }
    fn snapshot(first: bool, last: bool, version: u64, filters: &[(&str, bool)]) -> Rows {
        Rows { snapshot: true, first, last, version, rows: rows(filters), ..Rows::default() }
    }

    fn has(whole: &Index, filter: &str) -> bool {
        whole.holders(filter).1.contains(PeerSlot(3))
    }
    fn of_peer(global: &Index) -> PeerIndex<'_> {
        PeerIndex { global, peer: PeerSlot(3) }
    }

    #[test]
    fn snapshot_applies_only_when_complete() {
        let (mut remote, whole) = (RemoteRoutes::default(), Index::default());
        let index = of_peer(&whole);
        let old = [("a", true), ("a/+", true), ("b", true), ("b/+", true)];
        assert_eq!(remote.apply(changes(0, &old), &index), Ok(()));
        assert_eq!(remote.apply(snapshot(true, false, 9, &[("b", true), ("b/+", true)]), &index), Ok(()));
        assert_eq!(remote.applied(), None);
        assert_eq!(remote.apply(changes(2, &[("x", true)]), &index), Err(BadRows::OutOfOrder));
        assert!(has(&whole, "a") && has(&whole, "a/+"), "the snapshot is not complete");
        assert_eq!(remote.apply(snapshot(false, true, 9, &[("c", true)]), &index), Ok(()));
        let held = ["a", "a/+", "b", "b/+", "c"].map(|filter| has(&whole, filter));
        assert_eq!(held, [false, false, true, true, true]);
        assert_eq!((remote.applied(), remote.len()), (Some(9), 3));
        assert_eq!(remote.head().hash, RouteSum::of(&["b", "b/+", "c"].map(Into::into)).hash);
    }

    #[test]
    fn invalid_changes_are_refused() {
        let (mut remote, whole) = (RemoteRoutes::default(), Index::default());
        let index = of_peer(&whole);
        assert_eq!(remote.apply(changes(1, &[("a", true)]), &index), Err(BadRows::Gap { after: 1, applied: 0 }));
        assert_eq!(remote.apply(snapshot(false, true, 1, &[]), &index), Err(BadRows::OutOfOrder));
        let beyond = Rows { after: u64::MAX, version: 1, rows: rows(&[("a", true), ("b", true)]), ..Rows::default() };
        assert_eq!(remote.apply(beyond, &index), Err(BadRows::Gap { after: u64::MAX, applied: 0 }));
        assert!(remote.apply(changes(0, &[("a", true), ("a#", true)]), &index).is_err());
        assert_eq!((remote.len(), remote.head()), (0, TableHead::default()));
        assert_eq!(whole.counts().entries, 0);
    }

    #[test]
    fn wrong_digest_or_stall_needs_snapshot() {
        let (mut remote, whole) = (RemoteRoutes::default(), Index::default());
        let (index, now) = (of_peer(&whole), Instant::now());
        assert_eq!(remote.apply(changes(0, &[("a", true)]), &index), Ok(()));
        let same = remote.head();
        assert!(!remote.needs_snapshot(same, now, &index));
        assert!(remote.needs_snapshot(TableHead { hash: 1, ..same }, now, &index));
        let ahead = TableHead { version: 5, hash: 1 };
        assert!(!remote.needs_snapshot(ahead, now, &index));
        assert!(!remote.needs_snapshot(ahead, now + STALL_TIMEOUT, &index));
        assert!(remote.needs_snapshot(ahead, now + STALL_TIMEOUT * 2, &index));
        remote.invalidate();
        assert!(!remote.needs_snapshot(ahead, now + STALL_TIMEOUT * 3, &index), "one is on its way");
        assert_eq!(remote.apply(changes(1, &[("b", true)]), &index), Ok(()), "sent before the question arrived");
        assert_eq!((remote.len(), remote.applied()), (1, None));
    }
}
