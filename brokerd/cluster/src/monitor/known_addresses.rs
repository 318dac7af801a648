//! Remembers the addresses of peers, so that a node without seeds finds its cluster after a restart. Says nothing about
//! membership.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use platform::watch;

use crate::MemberState;
use crate::members::peer::Peer;

pub type SaveAddresses = Arc<dyn Fn(&[String]) + Send + Sync>;

/// The peers that have been up. A peer that is down stays while it is a member, and the last peers stay forever. Only
/// peers that leave are removed at once.
pub(crate) struct KnownPeers {
    addresses: BTreeMap<Arc<str>, SocketAddr>,
    save_tx: watch::Sender<Vec<String>>,
}

impl KnownPeers {
    /// Also returns the addresses to store, whenever they change.
    pub(crate) fn new() -> (Self, watch::Receiver<Vec<String>>) {
        let (save_tx, kept) = watch::channel(Vec::new());
        (Self { addresses: BTreeMap::new(), save_tx }, kept)
    }

    pub(crate) fn refresh(&mut self, peers: &[Arc<Peer>]) {
        let seen = peers.iter().map(|peer| {
            let status = peer.status.lock();
            (peer.name.clone(), status.state(&peer.name), status.address)
        });
        self.update(&seen.collect::<Vec<_>>());
    }

    /// Call this when an operator has removed the last peer. The next start would otherwise look for it, and raise an alarm.
    pub(crate) fn clear(&mut self) {
        self.addresses.clear();
        self.save_tx.send_replace(Vec::new());
    }

    fn update(&mut self, peers: &[(Arc<str>, MemberState, SocketAddr)]) {
        let is_same = |((name, address), (peer, state, now)): ((&Arc<str>, &SocketAddr), &(Arc<str>, _, _))| {
            name == peer && address == now && *state == MemberState::Up
        };
        if self.addresses.len() == peers.len() && self.addresses.iter().zip(peers).all(is_same) {
            return;
        }
        for (name, state, address) in peers {
            match state {
                MemberState::Up => drop(self.addresses.insert(name.clone(), *address)),
                MemberState::Leaving => drop(self.addresses.remove(name)),
                MemberState::Joining | MemberState::Down => {}
            }
        }
        if peers.iter().any(|(_, state, _)| *state == MemberState::Up) {
            let known: BTreeSet<&Arc<str>> = peers.iter().map(|(name, ..)| name).collect();
            self.addresses.retain(|name, _| known.contains(name));
        }
        let addresses: Vec<String> = self.addresses.values().map(SocketAddr::to_string).collect();
        self.save_tx.send_if_modified(|told| std::mem::replace(told, addresses) != *told);
    }
}

/// Stores each change, until the sender is dropped. `store` may block.
pub(crate) async fn persist<T>(mut changes: watch::Receiver<T>, store: impl Fn(&T) + Send + Sync + 'static)
where
    T: Clone + Send + 'static,
{
    let store = Arc::new(store);
    while changes.changed().await.is_ok() {
        let (value, store) = (changes.borrow_and_update().clone(), store.clone());
        let _ = brokerd_base::blocking(move || store(&value)).await; // a panic there was reported where it happened
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use MemberState::{Down, Joining, Leaving, Up};

    use super::*;

    #[test]
    fn last_peers_stay_known() {
        let (mut known_peers, mut kept) = KnownPeers::new();
        let mut see = |peers: &[(&str, MemberState)]| {
            let at = |name: &str| SocketAddr::from(([127, 0, 0, 1], u16::from(name.as_bytes()[0])));
            let peers: Vec<_> = peers.iter().map(|(name, state)| ((*name).into(), *state, at(name))).collect();
            known_peers.update(&peers);
            let is_new = kept.has_changed().unwrap();
            let addresses = kept.borrow_and_update();
            let ports = addresses.iter().filter_map(|address| address.rsplit(':').next()?.parse().ok());
            is_new.then(|| String::from_utf8(ports.collect()).unwrap())
        };
        assert_eq!(see(&[]), None, "the saved addresses stay until another node is reached");
        assert_eq!(see(&[("a", Joining)]), None, "nobody has met it");
        assert_eq!(see(&[("a", Up), ("b", Up)]).as_deref(), Some("ab"));
        assert_eq!(see(&[("a", Down), ("b", Up)]), None);
        assert_eq!(see(&[("b", Up)]).as_deref(), Some("b"), "forgotten");
        assert_eq!(see(&[("b", Down)]), None);
        assert_eq!(see(&[]), None, "nobody is there who would know another");
        assert_eq!(see(&[("b", Up)]), None);
        assert_eq!(see(&[("b", Leaving)]).as_deref(), Some(""));
    }
}
