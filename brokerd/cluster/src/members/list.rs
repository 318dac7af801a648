//! The members that one node lists. In a stable cluster all lists are equal, and so are their hashes.

use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::Arc;

use proto::peer::MemberRow;
use proto::peer::member_row::State;

/// Cheap to clone. Empty before the first list of a node.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberList {
    /// Sorted by node and generation.
    rows: Arc<[MemberRow]>,
    hash: u64,
    /// The index of the row that was sent first. A node lists itself first, and most lookups are for that row.
    first: usize,
}

impl From<Vec<MemberRow>> for MemberList {
    fn from(mut rows: Vec<MemberRow>) -> Self {
        let first = rows.iter().filter(|row| key(row) < key(&rows[0])).count();
        rows.sort_unstable_by(|one, other| key(one).cmp(&key(other)));
        let mut hasher = foldhash::fast::FixedState::default().build_hasher();
        rows.iter().for_each(|row| key(row).hash(&mut hasher));
        Self { rows: rows.into(), hash: hasher.finish(), first }
    }
}

impl MemberList {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Covers the nodes and their generations, but not their states.
    pub(crate) const fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.rows.iter().map(|row| row.node.as_str())
    }

    pub(crate) fn has(&self, node: &str, generation: u64) -> bool {
        self.row(node, generation).is_some()
    }

    pub(crate) fn state_of(&self, node: &str, generation: u64) -> Option<State> {
        State::try_from(self.row(node, generation)?.state).ok()
    }

    pub(crate) fn has_stopped_empty(&self, node: &str, generation: u64) -> bool {
        self.row(node, generation).is_some_and(|row| row.state() == State::Stopped && row.is_empty)
    }

    pub(crate) fn row(&self, node: &str, generation: u64) -> Option<&MemberRow> {
        let first = self.rows.get(self.first).filter(|row| key(row) == (node, generation));
        first.or_else(|| self.rows.get(self.rows.binary_search_by(|row| key(row).cmp(&(node, generation))).ok()?))
    }
}

fn key(row: &MemberRow) -> (&str, u64) {
    (&row.node, row.generation)
}

#[cfg(test)]
pub(crate) fn list(rows: &[(&str, u64, State)]) -> MemberList {
    let row = |(node, generation, state): &(&str, u64, State)| MemberRow {
        node: (*node).to_owned(),
        generation: *generation,
        state: (*state).into(),
        ..MemberRow::default()
    };
    rows.iter().map(row).collect::<Vec<_>>().into()
}

#[cfg(test)]
mod tests {
    use State::{Joining, Up};

    use super::*;

    #[test]
    fn lists_of_same_members_have_same_hash() {
        let one = list(&[("a", 1, Up), ("b", 2, Joining)]);
        assert_eq!(one.hash(), list(&[("b", 2, Up), ("a", 1, Up)]).hash(), "in any order and state");
        for other in [&[("a", 1, Up)][..], &[("a", 1, Up), ("b", 3, Joining)], &[("a", 1, Up), ("c", 2, Joining)]] {
            assert_ne!(one.hash(), list(other).hash(), "{other:?}");
        }
    }

    #[test]
    fn rows_are_found_by_node_and_generation() {
        let list = list(&[("c", 1, Up), ("a", 1, Joining), ("b", 2, Up)]);
        assert_eq!(
            (list.state_of("a", 1), list.state_of("b", 2), list.state_of("b", 1)),
            (Some(Joining), Some(Up), None)
        );
        assert!(list.has("c", 1) && !list.has("d", 1));
    }
}
