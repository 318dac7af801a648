//! Decides when a joining node may serve clients (cluster-traps 16). It must be in sync with every member that any peer
//! lists, and each of them must list it. Pure: no clock, no links.

use std::collections::BTreeSet;
use std::sync::Arc;

use platform::hash::{HashMap, HashSet};

use super::list::MemberList;

#[derive(Clone, Debug)]
pub(crate) struct PeerSummary {
    pub(crate) name: Arc<str>,
    /// Whether its routes are complete here and its links are open.
    pub(crate) in_sync: bool,
    pub(crate) list: MemberList,
}

/// The members that this node is not in sync with, or that do not list it. `None` if no other member is known.
pub(crate) fn missing_members(me: (&str, u64), peers: &[PeerSummary]) -> Option<BTreeSet<String>> {
    if peers.is_empty() {
        return None;
    }
    let (mut names, mut met) = (BTreeSet::new(), HashSet::default());
    // Whether a list has this node, by the hash of the list: equal lists are read once.
    let mut read = HashMap::default();
    for peer in peers {
        names.insert(&*peer.name);
        let lists_me = *read.entry(peer.list.hash()).or_insert_with(|| {
            names.extend(peer.list.names());
            peer.list.has(me.0, me.1)
        });
        if peer.in_sync && lists_me {
            met.insert(&*peer.name);
        }
    }
    Some(names.into_iter().filter(|name| *name != me.0 && !met.contains(name)).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use proto::peer::member_row::State::Up;

    use super::super::list::list;
    use super::*;

    fn peer(name: &str, in_sync: bool, rows: &[(&str, u64)]) -> PeerSummary {
        let rows: Vec<_> = rows.iter().map(|(node, generation)| (*node, *generation, Up)).collect();
        PeerSummary { name: name.into(), in_sync, list: list(&rows) }
    }
    fn missing_of(peers: &[PeerSummary]) -> Option<Vec<String>> {
        missing_members(("me", 2), peers).map(|names| names.into_iter().collect())
    }

    #[test]
    fn joiner_misses_members_of_its_seed() {
        let seed = peer("seed", true, &[("seed", 1), ("third", 1), ("me", 2)]);
        assert_eq!(missing_of(std::slice::from_ref(&seed)), Some(vec!["third".to_owned()]));
        let third = peer("third", true, &[("seed", 1), ("third", 1), ("me", 2)]);
        assert_eq!(missing_of(&[seed, third]), Some(vec![]));
    }

    #[test]
    fn peer_without_this_generation_is_missing() {
        assert_eq!(missing_of(&[peer("b", true, &[("b", 1)])]), Some(vec!["b".to_owned()]));
        assert_eq!(missing_of(&[peer("b", true, &[("b", 1), ("me", 1)])]), Some(vec!["b".to_owned()]));
        assert_eq!(missing_of(&[peer("b", false, &[("b", 1), ("me", 2)])]), Some(vec!["b".to_owned()]));
    }

    #[test]
    fn node_that_knows_only_itself_is_not_ready() {
        assert_eq!(missing_of(&[]), None);
    }
}
