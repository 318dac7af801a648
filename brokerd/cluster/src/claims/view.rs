//! The live nodes, and the registrar of each client id. Pure arithmetic. Its results must be the same on every node and
//! in every version, because nodes of different versions form one cluster.

use brokerd_base::registry::client_of;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct View {
    /// Sorted, with the hash of each name.
    nodes: Vec<(String, u64)>,
    /// Identifies the view in messages between nodes.
    pub(super) hash: u64,
}

impl View {
    pub(super) fn new(mut names: Vec<String>) -> Self {
        names.sort_unstable();
        names.dedup();
        let hash = mix(fnv1a(names.iter().flat_map(|name| name.bytes().chain([0xff]))));
        let nodes = names.into_iter().map(|name| (fnv1a(name.bytes()), name));
        let nodes = nodes.map(|(hash, name)| (name, mix(hash))).collect();
        Self { nodes, hash }
    }

    /// Mixes the round into the hash, so that every node announces its sessions again in each round.
    pub(super) fn salted_with_round(self, round: u64) -> Self {
        Self { hash: mix(self.hash ^ round), ..self }
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.index_of(name).is_some()
    }

    fn index_of(&self, name: &str) -> Option<usize> {
        self.nodes.binary_search_by(|(node, _)| node.as_str().cmp(name)).ok()
    }

    pub(super) const fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().map(|(name, _)| name.as_str())
    }

    /// A hash of the names, except `previous` and those in `unheard`. It is never 0.
    pub(super) fn hash_without(&self, previous: &str, unheard: &[String]) -> u64 {
        let rest = self.nodes.iter().filter(|(name, _)| name != previous && !unheard.contains(name));
        rest.fold(0, |all, (_, hash)| all ^ hash) | 1
    }

    /// The node with the highest rendezvous hash. Of equal hashes, the last name wins.
    pub(super) fn registrar(&self, client_id: &str) -> &str {
        self.best_node(client_id, None).unwrap_or_default()
    }

    /// The node that sends a client's will or last event if `owner` fails. It is then also the registrar of the client.
    pub(super) fn will_sender(&self, owner: &str, client_id: &str) -> Option<&str> {
        self.best_node(client_of(client_id), self.index_of(owner))
    }

    /// A change of the view runs this for every session, so the loop has no branch that depends on a hash.
    fn best_node(&self, client_id: &str, except: Option<usize>) -> Option<&str> {
        let (id, mut best) = (fnv1a(client_id.bytes()), (0, usize::MAX));
        for (place, (_, node)) in self.nodes.iter().enumerate().filter(|(place, _)| Some(*place) != except) {
            let hash = mix(node ^ id);
            best = std::hint::select_unpredictable(hash >= best.0, (hash, place), best);
        }
        self.nodes.get(best.1).map(|(name, _)| name.as_str())
    }
}

pub(crate) fn fnv1a(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

/// The finalizer of splitmix64. FNV alone gives short names similar high bits.
const fn mix(mut hash: u64) -> u64 {
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(names: &[&str]) -> View {
        View::new(names.iter().map(ToString::to_string).collect())
    }

    fn ids() -> Vec<String> {
        (0..9_000).map(|n| format!("device-{n}")).collect()
    }

    #[test]
    fn joining_node_moves_only_its_own_ids() {
        let (three, four) = (view(&["a", "b", "c"]), view(&["a", "b", "c", "d"]));
        for id in ids() {
            let (before, after) = (three.registrar(&id), four.registrar(&id));
            assert!(before == after || after == "d", "`{id}` moved from {before} to {after}");
        }
    }

    #[test]
    fn ids_are_spread_evenly() {
        let view = view(&["node-1", "node-2", "node-3"]);
        for name in ["node-1", "node-2", "node-3"] {
            let count = ids().iter().filter(|id| view.registrar(id) == name).count();
            assert!((2_800..3_200).contains(&count), "{name} has {count} of 9,000");
        }
    }

    #[test]
    fn executor_becomes_registrar_when_owner_fails() {
        let (all, rest) = (view(&["a", "b", "c"]), view(&["b", "c"]));
        for id in ids() {
            assert_eq!(all.will_sender("a", &id), Some(rest.registrar(&id)));
        }
        assert_eq!(view(&["a"]).will_sender("a", "pump"), None);
    }

    #[test]
    fn registrar_hash_is_stable() {
        // Expected values are literals. Changing them means changing the protocol.
        let view = view(&["c", "a", "b", "a"]);
        let chosen: Vec<_> = ["pump", "fan", "valve", "", "é"].iter().map(|id| view.registrar(id)).collect();
        assert_eq!((chosen.join(" "), view.hash), ("b a b b c".to_owned(), 1_220_888_558_286_029_193));
    }
}
