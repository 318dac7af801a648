//! The last known generation of each member, and whether it has ended without sessions to wait for. Nodes merge these
//! tables in any order. Performs no I/O. `docs/contributing/store-format.md` describes the bytes.

use std::collections::BTreeMap;

use prost::Message;

/// Containers get new names all the time. A forgotten departure only makes a returning node wait for that member.
const MAX_NODES: usize = 1024;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Generations {
    #[prost(btree_map = "string, message", tag = "1")]
    nodes: BTreeMap<String, LastKnown>,
}

/// The greater value is the later one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
struct LastKnown {
    #[prost(uint64, tag = "1")]
    generation: u64,
    #[prost(bool, tag = "2")]
    is_gone: bool,
}

impl Generations {
    pub(crate) fn is_gone(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|known| known.is_gone)
    }

    /// Records what this node has seen itself. Returns whether that is new.
    pub(crate) fn record(&mut self, node: &str, generation: u64, is_gone: bool) -> bool {
        let known = self.nodes.get(node).copied();
        let known_generation = known.map_or(0, |known| known.generation);
        // A member that this process has not met has the generation 0.
        if is_gone && (1..known_generation).contains(&generation) {
            return false;
        }
        let seen = LastKnown { generation: generation.max(known_generation), is_gone };
        if known == Some(seen) {
            return false;
        }
        self.insert(node.to_owned(), seen);
        true
    }

    /// Takes the later entries of another table, for the nodes that `is_unseen` accepts. Returns whether there were any.
    pub(crate) fn merge(&mut self, other: Self, is_unseen: impl Fn(&str) -> bool) -> bool {
        let before = self.clone();
        for (node, theirs) in other.nodes.into_iter().take(MAX_NODES) {
            if self.nodes.get(&node).is_none_or(|known| *known < theirs) && is_unseen(&node) {
                self.insert(node, theirs);
            }
        }
        *self != before
    }

    fn insert(&mut self, node: String, known: LastKnown) {
        self.nodes.insert(node, known);
        if self.nodes.len() > MAX_NODES
            && let Some((oldest, _)) = self.nodes.iter().min_by_key(|(_, known)| (!known.is_gone, known.generation))
        {
            self.nodes.remove(&oldest.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(generation: u64, is_gone: bool) -> Generations {
        let mut table = Generations::default();
        table.record("n1", generation, is_gone);
        table
    }

    #[test]
    fn only_the_departure_of_the_last_generation_counts() {
        let mut own = table(7, false);
        assert!(!own.merge(Generations::default(), |_| true) && !own.merge(table(6, true), |_| true));
        assert!(!own.record("n1", 6, true));
        assert!(own.merge(table(7, true), |_| true) && own.is_gone("n1"));
        assert!(!own.merge(table(7, false), |_| true));
        assert!(own.merge(table(8, false), |_| true) && !own.is_gone("n1"));
    }

    #[test]
    fn full_table_forgets_the_oldest_departure() {
        let mut own = table(1, false);
        for number in 2..=MAX_NODES as u64 + 1 {
            own.record(&format!("n{number}"), number, true);
        }
        assert_eq!(["n1", "n2", "n3"].map(|node| own.nodes.contains_key(node)), [true, false, true]);
    }

    #[test]
    fn stored_bytes_do_not_change() {
        assert_eq!(table(7, true).encode_to_vec(), b"\x0a\x0a\x0a\x02n1\x12\x04\x08\x07\x10\x01");
    }
}
