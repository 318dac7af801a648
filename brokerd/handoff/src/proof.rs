//! Decides whether another node has taken over the data of a store or a replica, so that it may be deleted. Pure.
//! docs/contributing/decisions/0074-data-is-deleted-only-with-proof.md

use serde::{Deserialize, Serialize};

use super::view::View;
use super::wire::Status;

/// A store sends a commit to its replica before it writes it. So a crash can leave the replica this far ahead.
const UNACKNOWLEDGED_COMMITS: u64 = 1;

/// The copy with which a node has continued a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Takeover {
    pub(super) store: u64,
    /// The replica that the store had until then.
    pub(super) replica: u64,
    pub(super) commits: u64,
    /// Whether that copy was the replica, and not the store itself.
    pub(super) is_import: bool,
    /// Whether an earlier process had received that replica. It may then come from a snapshot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_reopened: bool,
    /// Whether it was imported in a forced view, which no majority has chosen.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_forced: bool,
}

/// What a node knows about its own store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Acknowledged {
    pub(super) store: u64,
    /// Clients may rely on this many commits. `None` if the file `view` was lost.
    pub(super) commits: Option<u64>,
}

impl Acknowledged {
    /// Whether a store with this many commits may have acknowledged more. The first further commit changes nothing.
    pub(super) fn may_be_outdated(self, written: u64) -> bool {
        self.commits.is_none_or(|commits| commits.saturating_add(1) < written)
    }
}

/// How well a node knows the views since a replica was sent to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lineage {
    /// The node has been a member, so each failover knew of the replica.
    Watched,
    /// The node was away, and the current view follows its last one.
    Missed,
    /// The file `view` was lost.
    Unknown,
    /// The replica belongs to another cluster, or to another line of views.
    Diverged,
}

/// A complete replica that the view does not list.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unlisted {
    pub(super) store: u64,
    pub(super) id: u64,
    /// 0 if it is unreadable.
    pub(super) commits: u64,
    pub(super) lineage: Lineage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    TakenOver,
    /// The cluster has continued with an older copy.
    Newer,
    /// The cluster has continued without its last commit. A crash does that too, so it may be unacknowledged.
    Ahead,
    /// Its store is offline, and may return.
    Undecided,
    Unconfirmed,
}

fn takeovers(statuses: &[Status]) -> impl Iterator<Item = &Takeover> {
    statuses.iter().flat_map(|status| &status.takeovers)
}

fn latest_import(store: u64, statuses: &[Status]) -> Option<&Takeover> {
    takeovers(statuses).filter(|it| it.is_import && it.store == store).max_by_key(|it| it.commits)
}

pub(super) fn judge_replica(replica: Unlisted, view: &View, statuses: &[Status]) -> Verdict {
    let continued = takeovers(statuses).filter(|it| it.replica == replica.id).map(|it| it.commits).min();
    match (continued, view.store(replica.store)) {
        (Some(commits), _) if commits.saturating_add(UNACKNOWLEDGED_COMMITS) < replica.commits => Verdict::Newer,
        (Some(commits), _) if commits < replica.commits => Verdict::Ahead,
        (Some(_), _) => Verdict::TakenOver,
        (None, _) if replica.lineage == Lineage::Diverged => Verdict::Unconfirmed,
        (None, Some(store)) if view.is_owned(store) => Verdict::TakenOver,
        (None, Some(_)) => Verdict::Undecided,
        (None, None) if replica.lineage == Lineage::Unknown || view.abandoned.contains(&replica.store) => {
            Verdict::Unconfirmed
        }
        (None, None) => Verdict::TakenOver,
    }
}

/// Whether the members may lack acknowledged data of a store that has left the view. It has `written` commits.
pub(super) fn must_merge(own: Acknowledged, written: u64, statuses: &[Status]) -> bool {
    match latest_import(own.store, statuses) {
        // One node from a snapshot can force a view. That must not take the stores of the others out of service.
        Some(import) if import.is_forced && must_set_aside(own, written, statuses) => true,
        Some(import) => own.commits.is_some_and(|acknowledged| import.commits < acknowledged),
        // The views are the proof if the importer has left.
        None => own.commits.is_none(),
    }
}

/// Whether nobody can tell if the last commits of a store were acknowledged. After a power cut, a replica lacks the commits
/// that were on their way. A recent snapshot of it looks the same.
pub(super) fn must_set_aside(own: Acknowledged, written: u64, statuses: &[Status]) -> bool {
    let latest = latest_import(own.store, statuses);
    own.may_be_outdated(written) && latest.is_some_and(|import| import.is_reopened && import.commits < written)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Member, StoreEntry};

    const OWNED: u64 = 1;
    const OFFLINE: u64 = 2;
    const ABANDONED: u64 = 3;
    const GONE: u64 = 4;

    fn judge(store: u64, lineage: Lineage, statuses: &[Status]) -> Verdict {
        let view = View {
            members: vec![Member { store: OWNED, ..Member::default() }],
            stores: [OWNED, OFFLINE].map(|id| StoreEntry { id, ..StoreEntry::default() }).into(),
            abandoned: vec![ABANDONED],
            ..View::default()
        };
        judge_replica(Unlisted { store, id: 7, commits: 100, lineage }, &view, statuses)
    }

    fn continued(store: u64, commits: u64, is_import: bool) -> [Status; 1] {
        let takeover = Takeover { store, replica: 7, commits, is_import, is_reopened: false, is_forced: false };
        [Status { takeovers: vec![takeover], ..Status::default() }]
    }

    #[test]
    fn only_views_that_follow_the_replica_are_a_proof() {
        use Verdict::{TakenOver, Unconfirmed, Undecided};
        let of_all = |lineage| [OWNED, OFFLINE, ABANDONED, GONE].map(|store| judge(store, lineage, &[]));
        assert_eq!(of_all(Lineage::Missed), [TakenOver, Undecided, Unconfirmed, TakenOver]);
        assert_eq!(of_all(Lineage::Unknown), [TakenOver, Undecided, Unconfirmed, Unconfirmed]);
        assert_eq!(of_all(Lineage::Diverged), [Unconfirmed; 4]);
    }

    #[test]
    fn report_of_the_owner_beats_the_views() {
        assert_eq!(judge(ABANDONED, Lineage::Diverged, &continued(ABANDONED, 100, false)), Verdict::TakenOver);
        assert_eq!(judge(OWNED, Lineage::Missed, &continued(OWNED, 99, false)), Verdict::Ahead);
        assert_eq!(judge(OWNED, Lineage::Missed, &continued(OWNED, 98, false)), Verdict::Newer);
    }

    #[test]
    fn store_is_merged_unless_its_import_has_all_acknowledged_commits() {
        let known = Acknowledged { store: GONE, commits: Some(100) };
        assert!(must_merge(known, 100, &continued(GONE, 99, true)));
        assert!(!must_merge(known, 100, &continued(GONE, 100, true)));
        assert!(!must_merge(known, 100, &continued(GONE, 1, false)));
        let unknown = Acknowledged { store: GONE, commits: None };
        assert!(must_merge(unknown, 100, &[]));
        assert!(!must_merge(unknown, 100, &continued(GONE, 1, true)));
    }

    #[test]
    fn store_is_set_aside_if_it_is_ahead_of_a_reopened_replica() {
        let own = Acknowledged { store: GONE, commits: Some(100) };
        let mut statuses = continued(GONE, 102, true);
        assert!(!must_set_aside(own, 105, &statuses));
        statuses[0].takeovers[0].is_reopened = true;
        assert!(must_set_aside(own, 105, &statuses));
        assert!(!must_set_aside(own, 102, &statuses));
        assert!(!must_merge(own, 105, &statuses));
        statuses[0].takeovers[0].is_forced = true;
        assert!(must_merge(own, 105, &statuses) && !must_merge(own, 102, &statuses), "unless its view was forced");
        statuses[0].takeovers[0].commits = 100;
        assert!(!must_set_aside(own, 101, &statuses));
    }
}
