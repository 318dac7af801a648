//! The state of the links between nodes: open, slow, silent or cut, in each direction. Counts connections, but does not
//! own them.

use std::collections::HashMap;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use tokio::sync::watch;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LinkState {
    #[default]
    Open,
    /// Everything arrives with this delay.
    Slow(Duration),
    /// Nothing arrives, and neither side notices: bytes wait, and datagrams are lost. A stopped process or a network
    /// that drops packets looks like this.
    Silent,
    /// Connections end, and datagrams are lost.
    Cut,
}

pub(super) type NodePair = (usize, usize);

#[derive(Debug, Default)]
pub(super) struct Links {
    states: watch::Sender<HashMap<NodePair, LinkState>>,
    /// The number of open connections in each direction.
    connections: Mutex<HashMap<NodePair, usize>>,
    closed: Condvar,
}

impl Links {
    /// Sets the state of these directions. For `Cut`, waits until their connections have closed.
    pub(super) fn set(&self, pairs: &[NodePair], way: LinkState) {
        self.states.send_modify(|ways| {
            for pair in pairs {
                if way == LinkState::Open {
                    ways.remove(pair)
                } else {
                    ways.insert(*pair, way)
                };
            }
        });
        if way == LinkState::Cut {
            tokio::task::block_in_place(|| {
                let passing = self.connections.lock().expect("nobody panicked with it");
                let is_passing = |(from, to): &NodePair| pairs.contains(&(*from, *to)) || pairs.contains(&(*to, *from));
                let still = |passing: &mut HashMap<NodePair, usize>| passing.keys().any(is_passing);
                drop(self.closed.wait_while(passing, still).expect("nobody panicked with it"));
            });
        }
    }

    pub(super) fn heal(&self) {
        self.states.send_replace(HashMap::new());
    }

    pub(super) fn state(&self, pair: NodePair) -> LinkState {
        self.states.borrow().get(&pair).copied().unwrap_or_default()
    }

    pub(super) fn is_cut(&self, (from, to): NodePair) -> bool {
        self.state((from, to)) == LinkState::Cut || self.state((to, from)) == LinkState::Cut
    }

    pub(super) async fn wait_until_cut(&self, pair: NodePair) {
        let mut ways = self.states.subscribe();
        while !self.is_cut(pair) {
            let _ = ways.changed().await; // cannot fail, because we own the sender
        }
    }

    /// Waits until data in this direction may arrive.
    pub(super) async fn wait_to_forward(&self, pair: NodePair) {
        let mut ways = self.states.subscribe();
        loop {
            match self.state(pair) {
                LinkState::Open => return,
                LinkState::Slow(by) => return tokio::time::sleep(by).await,
                LinkState::Silent | LinkState::Cut => drop(ways.changed().await),
            }
        }
    }

    /// Counts one connection until the result is dropped.
    pub(super) fn track(self: &Arc<Self>, pair: NodePair) -> ConnectionGuard {
        *self.connections.lock().expect("nobody panicked with it").entry(pair).or_default() += 1;
        ConnectionGuard(self.clone(), pair)
    }
}

pub(super) struct ConnectionGuard(Arc<Links>, NodePair);

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let mut passing = self.0.connections.lock().expect("nobody panicked with it");
        if let Some(count) = passing.get_mut(&self.1) {
            *count -= 1;
            if *count == 0 {
                passing.remove(&self.1);
            }
        }
        self.0.closed.notify_all();
    }
}
