//! Evaluates a poll for Raft: whether a majority answers, and which node can lead. Pure.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::{NodeNames, voters};
use crate::View;
use crate::wire::Status;

/// What a node reports about its log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LogReport {
    /// Whether it has won the last election that it knows.
    pub(super) has_led: bool,
    /// The term, the leader and the index.
    pub(super) last_entry: Option<(u64, u64, u64)>,
    /// The highest number of a view, committed or not.
    pub(super) newest_view: u64,
    /// Two sets during a change. A decision needs a majority of each.
    pub(super) voters: Vec<NodeNames>,
    pub(super) may_campaign: bool,
    pub(super) can_save: bool,
}

impl LogReport {
    /// Whether a change of the voters has begun, and its view has not followed.
    pub(crate) fn has_other_voters(&self, view: &View) -> bool {
        self.newest_view >= view.number && !matches!(&self.voters[..], [only] if only.keys().eq(voters(view).keys()))
    }
}

pub(crate) struct Quorum<'a> {
    view: &'a View,
    statuses: &'a [Status],
}

impl<'a> Quorum<'a> {
    pub(crate) const fn new(view: &'a View, statuses: &'a [Status]) -> Self {
        Self { view, statuses }
    }

    /// Whether enough voters have answered, and one of them has the view in its log.
    pub(crate) fn is_present(&self) -> bool {
        let is_complete = |report: &LogReport| report.voters.iter().all(|set| self.is_majority(set, |_, _| true));
        self.longest_log().is_some_and(is_complete)
            || self.current_logs().any(|(_, own)| self.can_win(own, |_, _| true))
    }

    pub(crate) fn has_other_voters(&self) -> bool {
        self.current_logs().any(|(_, report)| report.has_other_voters(self.view))
    }

    /// Whether a log is later than all logs with the view, but lacks it. Only nodes from snapshots can elect such a leader.
    pub(crate) fn has_foreign_log(&self) -> bool {
        let longest = self.longest_log().map(|report| report.last_entry);
        self.reports().any(|(_, report)| longest.is_some_and(|longest| report.last_entry > longest))
    }

    /// The voters of the longest log that the view lacks.
    pub(crate) fn new_voters(&self) -> impl Iterator<Item = &'a String> {
        // The view has the present name of a directory.
        let is_new = |id: u64| self.view.members.iter().chain(&self.view.witnesses).all(|it| it.directory != id);
        let all = self.longest_log().into_iter().flat_map(|report| &report.voters).flatten();
        all.filter(move |(id, _)| is_new(**id)).map(|(_, name)| name)
    }

    /// The node that is to write `next`. It must also reach the new voters, because a begun change cannot end without them.
    pub(super) fn leader(&self, next: &View) -> Option<&'a Status> {
        let next = voters(next);
        let can_lead = |(node, own): &(&Status, &LogReport)| {
            let follows = |other: &Status, report: &LogReport| {
                report.can_save && (other.name == node.name || node.linked.iter().any(|(name, _)| *name == other.name))
            };
            own.can_save && self.can_win(own, follows) && self.is_majority(&next, follows)
        };
        let rank = |&(node, own): &(&'a Status, &LogReport)| {
            let era = own.last_entry.map(|(term, leader, _)| (term, leader));
            (era, own.has_led, own.last_entry, next.contains_key(&node.directory), Reverse(&node.name))
        };
        self.current_logs().filter(can_lead).max_by_key(rank).map(|(node, _)| node)
    }

    pub(super) fn is_restarted_sole_voter(&self, node: &Status) -> bool {
        let mut ids = node.raft.iter().flat_map(|report| &report.voters).flat_map(NodeNames::keys);
        self.view.find_process(&node.name, node.generation).is_none() && ids.all(|id| *id == node.directory)
    }

    pub(super) fn nodes(&self) -> NodeNames {
        self.reports().map(|(node, _)| (node.directory, node.name.clone())).collect()
    }

    /// Leaves out the copy of a directory whose original has answered.
    fn reports(&self) -> impl Iterator<Item = (&'a Status, &'a LogReport)> {
        let is_original = |node: &&Status| {
            let twins = self.statuses.iter().filter(|other| other.directory == node.directory);
            twins
                .min_by_key(|twin| !self.view.has_vote_or_store(&twin.name))
                .is_some_and(|first| first.name == node.name)
        };
        self.statuses.iter().filter(is_original).filter_map(|node| Some((node, node.raft.as_ref()?)))
    }

    /// A log without the view is outdated, and so are its voters.
    fn current_logs(&self) -> impl Iterator<Item = (&'a Status, &'a LogReport)> {
        self.reports().filter(|(_, report)| report.newest_view >= self.view.number)
    }

    fn longest_log(&self) -> Option<&'a LogReport> {
        self.current_logs().map(|(_, report)| report).max_by_key(|report| report.last_entry)
    }

    fn can_win(&self, own: &LogReport, follows: impl Fn(&Status, &LogReport) -> bool) -> bool {
        let grants = |node: &Status, report: &LogReport| report.last_entry <= own.last_entry && follows(node, report);
        own.may_campaign && own.voters.iter().all(|set| self.is_majority(set, grants))
    }

    fn is_majority(&self, set: &NodeNames, counts: impl Fn(&Status, &LogReport) -> bool) -> bool {
        self.reports().filter(|(node, report)| set.contains_key(&node.directory) && counts(node, report)).count() * 2
            > set.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Member;

    fn view() -> View {
        let member = |id: u64| Member { name: id.to_string(), directory: id, is_voter: true, ..Member::default() };
        View { number: 5, members: (1..=3).map(member).collect(), ..View::default() }
    }

    fn node(directory: u64, newest_view: u64, voters: &[&[u64]]) -> Status {
        let report = LogReport {
            has_led: directory == 1,
            last_entry: Some((1, 1, newest_view)),
            newest_view,
            voters: voters.iter().map(|set| set.iter().map(|id| (*id, id.to_string())).collect()).collect(),
            may_campaign: true,
            can_save: true,
        };
        let linked = (1..=3).map(|id: u64| (id.to_string(), 0)).collect();
        Status { name: directory.to_string(), directory, linked, raft: Some(report), ..Status::default() }
    }

    fn leader(statuses: &[Status]) -> Option<u64> {
        Quorum::new(&view(), statuses).leader(&view()).map(|node| node.directory)
    }

    #[test]
    fn leader_stays_while_it_can_write() {
        let all = [1, 2, 3].map(|id| node(id, 5, &[&[1, 2, 3]]));
        assert_eq!(leader(&all), Some(1));
        let (mut cut, mut full) = (all.clone(), all);
        cut[0].linked.clear();
        full[0].raft.iter_mut().for_each(|report| report.can_save = false);
        assert_eq!((leader(&cut), leader(&full)), (Some(2), Some(2)));
    }

    #[test]
    fn stale_sole_voter_is_no_majority() {
        assert!(!Quorum::new(&view(), &[node(1, 2, &[&[1]])]).is_present());
        assert_eq!(leader(&[node(1, 2, &[&[1]]), node(3, 5, &[&[1, 2, 3]])]), Some(3));
    }

    #[test]
    fn change_of_voters_needs_both_majorities() {
        let (view, all) = (view(), [1, 2, 3].map(|id| node(id, 5, &[&[1, 2, 3], &[1]])));
        assert!(Quorum::new(&view, &all[..2]).is_present() && Quorum::new(&view, &all).has_other_voters());
        assert!(!Quorum::new(&view, &all[1..]).is_present());
    }

    #[test]
    fn copied_directory_has_no_second_vote() {
        let original = node(1, 5, &[&[1, 2, 3]]);
        assert!(!Quorum::new(&view(), &[Status { name: "copy".into(), ..original.clone() }, original]).is_present());
    }
}
