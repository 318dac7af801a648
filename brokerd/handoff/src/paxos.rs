//! Only for the rolling upgrade from 0.3: the single-decree Paxos of that release, and the switch from it to Raft. A new
//! cluster never runs this, unless `cluster.protocol` or an older node holds it back.
//!
//! The voters of one view choose the next one. Their last decision names a Raft group.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::node::{Handoff, State};
use super::raft::{Group, ViewDecision};
use super::timeouts;
use super::view::{Member, View, new_id};
use super::wire::{Command, ControlResponse, Status, Vote};

impl Handoff {
    /// One poll for each view is enough, because a node changes its version only with a restart.
    pub(super) fn wants_switch_to_raft(&self, state: &State, view: &View) -> bool {
        let is_open = state.saved.raft.is_none() && state.switch_refused != Some((view.cluster, view.number));
        is_open && is_stable(state, view) && view.voters().next().is_some_and(|first| first.name == self.name())
    }

    /// Whether the cluster can switch now. All members must have answered.
    pub(super) fn check_switch_to_raft(&self, view: &View, statuses: &[Status]) -> bool {
        let mut state = self.state.lock();
        if state.saved.raft.is_some() || !is_stable(&state, view) {
            return false;
        }
        let is_allowed = statuses.iter().all(|status| status.allows_raft);
        state.switch_refused = (!is_allowed).then_some((view.cluster, view.number));
        is_allowed
    }

    /// False once the switch may have been chosen. A node without Raft would repeat that decision without its group.
    pub(super) fn accepts_older_nodes(&self) -> bool {
        let saved = &self.state.lock().saved;
        saved.raft.is_none() && saved.acceptor.accepted.as_ref().is_none_or(|(_, next)| next.group.is_none())
    }

    /// Returns the successor of `view`. That is `next`, unless the voters may have chosen another one.
    pub(super) async fn paxos_propose(
        self: &Arc<Self>,
        view: &View,
        statuses: &[Status],
        next: View,
        attempt: &mut u64,
    ) -> Option<ViewDecision> {
        let switches = next.round == view.round && self.check_switch_to_raft(view, statuses);
        let next = ViewDecision { group: switches.then(|| Group::new(&next)), view: next };
        let ballot = Ballot(*attempt, new_id(self.name(), self.parts.network.generation(), format_args!("ballot")));
        let has_voted = |answers: &[ControlResponse], voter: &Member| {
            let mut votes = answers.iter().filter_map(|answer| answer.vote.as_ref());
            votes.any(|vote| vote.directory == voter.directory && vote.promised == ballot)
        };
        let is_majority = |answers: &[ControlResponse]| view.is_majority(|voter| has_voted(answers, voter));
        // A directory may have a new name.
        let is_voter = |status: &&Status| view.voters().any(|voter| voter.directory == status.directory);
        let voters: Vec<String> = statuses.iter().filter(is_voter).map(|status| status.name.clone()).collect();
        let promises = self.request_all(voters.clone(), Some(view), Command::Prepare(ballot), is_majority).await;
        let votes = || promises.iter().filter_map(|answer| answer.vote.as_ref());
        *attempt = votes().map(|vote| vote.promised.0).fold(*attempt, u64::max).min(u64::MAX / 2);
        if !is_majority(&promises) {
            return None;
        }
        let chosen = choose_value(votes().filter_map(|vote| vote.accepted.clone()), next);
        let accepts =
            self.request_all(voters, Some(view), Command::Accept(ballot, Box::new(chosen.clone())), is_majority).await;
        is_majority(&accepts).then_some(chosen)
    }

    /// Answers `Prepare`, or `Accept` with its value.
    pub(super) async fn paxos_vote(self: &Arc<Self>, ballot: Ballot, next: Option<ViewDecision>) -> Option<Vote> {
        let vote = {
            let saved = &mut self.state.lock().saved;
            let number = saved.view.as_ref().filter(|_| saved.raft.is_none())?.number;
            match next {
                None => saved.acceptor.prepare(ballot),
                Some(next) if next.is_valid() && next.view.number == number + 1 => saved.acceptor.accept(ballot, next),
                Some(_) => return None,
            }
            let Acceptor { promised, accepted } = saved.acceptor.clone();
            Vote { directory: saved.directory, promised, accepted }
        };
        self.save().await.then_some(vote)
    }
}

/// Whether all stores have replicas, and no absent node is likely to return with the older version.
fn is_stable(state: &State, view: &View) -> bool {
    let has_replicas = view.members.len() == 1 || view.stores.iter().all(|store| store.replica.is_some());
    let has_waited = view.members.iter().any(|member| member.joined == view.round)
        || state.since.elapsed() >= timeouts::RAFT_SWITCH_DELAY;
    view.is_settled() && view.witnesses.is_empty() && view.offline().next().is_none() && has_replicas && has_waited
}

/// An attempt of a proposer, and the proposer's identifier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Ballot(pub(super) u64, pub(super) u64);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Acceptor<T> {
    pub(super) promised: Ballot,
    pub(super) accepted: Option<(Ballot, T)>,
}

impl<T> Default for Acceptor<T> {
    fn default() -> Self {
        Self { promised: Ballot::default(), accepted: None }
    }
}

/// The proposer has succeeded if `promised` is its ballot afterwards.
impl<T> Acceptor<T> {
    fn prepare(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(ballot);
    }

    fn accept(&mut self, ballot: Ballot, value: T) {
        if ballot >= self.promised {
            *self = Self { promised: ballot, accepted: Some((ballot, value)) };
        }
    }
}

/// The value to propose after promises of a majority. One that may have been chosen comes first.
fn choose_value<T>(accepted: impl IntoIterator<Item = (Ballot, T)>, own: T) -> T {
    accepted.into_iter().max_by_key(|(ballot, _)| *ballot).map_or(own, |(_, value)| value)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::{Acceptor, Ballot, choose_value};

    #[derive(Clone, Default, PartialEq, Eq, Hash)]
    struct Proposer {
        promises: [Option<Option<(Ballot, usize)>>; 3],
        proposed: Option<usize>,
        accepts: [bool; 3],
    }

    /// Searches all orders of the messages of three proposers and three acceptors. Any message may be lost or repeated.
    fn max_distinct_values_chosen(keeps_accepted: bool) -> usize {
        type State = ([Acceptor<usize>; 3], [Proposer; 3]);
        let (mut open, mut seen, mut most) = (vec![State::default()], HashSet::new(), 0);
        while let Some(state) = open.pop() {
            let chosen = state.1.iter().filter(|one| one.accepts.iter().filter(|it| **it).count() >= 2);
            most = most.max(chosen.map(|one| one.proposed).collect::<HashSet<_>>().len());
            for (p, a) in (0..3).flat_map(|p| (0..3).map(move |a| (p, a))) {
                let (mut next, ballot) = (state.clone(), Ballot(1, p as u64));
                let (acceptor, proposer) = (&mut next.0[a], &mut next.1[p]);
                if let Some(proposed) = proposer.proposed {
                    acceptor.accept(ballot, proposed);
                    proposer.accepts[a] |= acceptor.promised == ballot;
                } else {
                    acceptor.prepare(ballot);
                    if acceptor.promised == ballot {
                        proposer.promises[a] = Some(acceptor.accepted.filter(|_| keeps_accepted));
                    }
                    if proposer.promises.iter().flatten().count() >= 2 {
                        proposer.proposed = Some(choose_value(
                            std::mem::take(&mut proposer.promises).into_iter().flatten().flatten(),
                            p,
                        ));
                    }
                }
                if seen.insert(next.clone()) {
                    open.push(next);
                }
            }
        }
        most
    }

    #[test]
    fn one_value_is_chosen() {
        assert_eq!(max_distinct_values_chosen(true), 1);
    }

    #[test]
    fn forgetting_votes_allows_several_values() {
        assert!(max_distinct_values_chosen(false) > 1);
    }
}
