//! How much of its cluster a node reaches, and what it may therefore do with persistent sessions. Only clusters with
//! replicas ask this: a client that gets an empty or outdated session there would later replace its real one.

/// Ordered from best to worst. Only nodes that may have sessions count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quorum {
    /// Every node answers.
    Complete,
    /// One node is missing. Its replica has its sessions.
    Covered,
    /// Some sessions may be out of reach together with their replica. A session that nobody has found may still exist.
    Incomplete,
    /// The missing nodes may go on as the cluster, so the replicas on this side may be outdated too.
    Minority,
}

impl Quorum {
    /// `reached` includes this node. `has_unmet` means that a missing node has not been seen since this node started.
    /// A start deletes the replicas that a node held, so that node may have none.
    #[must_use]
    pub const fn of(reached: usize, missing: usize, has_unmet: bool) -> Self {
        match missing {
            0 => Self::Complete,
            // One of two nodes cannot tell a partition from a failure, and has to survive the failure.
            1 if !has_unmet => Self::Covered,
            2.. if reached <= missing => Self::Minority,
            _ => Self::Incomplete,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Quorum::{self, Complete, Covered, Incomplete, Minority};

    #[test]
    fn at_most_one_side_of_three_or_more_nodes_has_the_majority() {
        for nodes in 3..=9 {
            for side in 1..nodes {
                let sides = [Quorum::of(side, nodes - side, false), Quorum::of(nodes - side, side, false)];
                let minorities = sides.iter().filter(|side| **side == Minority).count();
                assert_eq!(minorities, if side * 2 == nodes { 2 } else { 1 }, "{side} of {nodes}");
            }
        }
    }

    #[test]
    fn replica_covers_one_node_that_was_seen_to_fail() {
        let cases = [(1, 0, false), (1, 1, false), (1, 1, true), (2, 1, false), (2, 1, true), (3, 2, false)];
        let found = cases.map(|(reached, missing, has_unmet)| Quorum::of(reached, missing, has_unmet));
        assert_eq!(found, [Complete, Covered, Incomplete, Covered, Incomplete, Incomplete]);
    }
}
