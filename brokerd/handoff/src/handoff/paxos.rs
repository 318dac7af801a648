//! Single-decree Paxos. The voters of one view choose the next one. Pure: the caller saves an acceptor before it
//! answers.

use serde::{Deserialize, Serialize};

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
    pub(super) fn prepare(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(ballot);
    }

    pub(super) fn accept(&mut self, ballot: Ballot, value: T) {
        if ballot >= self.promised {
            *self = Self { promised: ballot, accepted: Some((ballot, value)) };
        }
    }
}

/// The value to propose after promises of a majority. One that may have been chosen comes first.
pub(super) fn value<T>(accepted: impl IntoIterator<Item = (Ballot, T)>, own: T) -> T {
    accepted.into_iter().max_by_key(|(ballot, _)| *ballot).map_or(own, |(_, value)| value)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::{Acceptor, Ballot, value};

    #[derive(Clone, Default, PartialEq, Eq, Hash)]
    struct Proposer {
        promises: [Option<Option<(Ballot, usize)>>; 3],
        proposed: Option<usize>,
        accepts: [bool; 3],
    }

    /// Searches all orders of the messages of three proposers and three acceptors. Any message may be lost or repeated.
    fn most_values_chosen(keeps_accepted: bool) -> usize {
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
                        proposer.proposed =
                            Some(value(std::mem::take(&mut proposer.promises).into_iter().flatten().flatten(), p));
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
        assert_eq!(most_values_chosen(true), 1);
    }

    #[test]
    fn forgotten_votes_choose_several() {
        assert!(most_values_chosen(false) > 1);
    }
}
