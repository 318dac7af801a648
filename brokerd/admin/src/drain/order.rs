//! The parameters of a drain. Does not validate server references.

use std::sync::Arc;

use brokerd_engine::worker::Redirect;
use mqtt::ReasonCode;

/// More than the nodes of a cluster.
const MAX_SERVER_REFERENCES: usize = 64;

#[derive(Clone, Debug)]
pub struct Order {
    /// Clients per second. 0 means `node.drain_rate`.
    pub rate: u32,
    /// The number of clients to move while others are accepted. 0 means all.
    pub clients: u64,
    pub(super) redirect: Arc<Redirect>,
    /// The nodes that get sessions without a connection. Empty means all others.
    successors: Vec<String>,
    /// Offline sessions per second. `None` is as fast as the other nodes take them.
    pub(super) session_rate: Option<u32>,
    pub(super) quotas: Vec<(String, u64)>,
    /// The session of each bridge, and its new node.
    pub(super) bridges: Vec<(Arc<str>, String)>,
}

impl Order {
    /// Redirects MQTT 5 clients to these references. The first one varies between clients.
    #[must_use]
    pub fn new(rate: u32, clients: u64, references: &[String], is_for_good: bool) -> Self {
        let references = &references[..references.len().min(MAX_SERVER_REFERENCES)];
        let turned = |by: usize| {
            let (head, tail) = references.split_at(by);
            [tail, head].concat().join(" ") // [5.0 section 4.11]
        };
        let redirect = Redirect {
            reason: if is_for_good { ReasonCode::ServerMoved } else { ReasonCode::UseAnotherServer },
            references: (0..references.len()).map(turned).collect(),
        };
        Self {
            rate,
            clients,
            redirect: Arc::new(redirect),
            successors: Vec::new(),
            session_rate: None,
            quotas: Vec::new(),
            bridges: Vec::new(),
        }
    }

    #[must_use]
    pub(crate) fn sessions_to(self, members: &[String]) -> Self {
        Self { successors: members[..members.len().min(MAX_SERVER_REFERENCES)].to_vec(), ..self }
    }

    /// Turns the drain into a rebalance that also moves offline sessions, by quota, and bridges to the named nodes.
    pub(crate) fn with_moves(self, quotas: Vec<(String, u64)>, bridges: Vec<(Arc<str>, String)>) -> Self {
        Self { quotas, bridges, ..self }
    }

    pub(super) fn limit_sessions(self, session_rate: Option<u32>) -> Self {
        Self { session_rate, ..self }
    }

    /// Whether the node goes on accepting clients.
    pub(crate) const fn is_rebalance(&self) -> bool {
        self.clients > 0 || !self.quotas.is_empty() || !self.bridges.is_empty()
    }

    pub(super) fn allows_successor(&self, node: &String) -> bool {
        self.successors.is_empty() || self.successors.contains(node)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn server_references_are_rotated() {
        let order = Order::new(0, 0, &["a:1".into(), "b:1".into(), "c:1".into()], false);
        assert_eq!(order.redirect.references, ["a:1 b:1 c:1", "b:1 c:1 a:1", "c:1 a:1 b:1"]);
        assert_eq!(order.redirect.reason, ReasonCode::UseAnotherServer);
        let none = Order::new(0, 0, &[], true);
        assert!(none.redirect.references.is_empty());
        assert_eq!(none.redirect.reason, ReasonCode::ServerMoved);
    }

    #[test]
    fn successors_restrict_session_targets() {
        let (to_all, nodes) = (Order::new(0, 0, &[], false), ["b", "c"].map(String::from));
        assert!(nodes.iter().all(|node| to_all.allows_successor(node)));
        let to_one = to_all.sessions_to(&nodes[1..]);
        assert_eq!(nodes.map(|node| to_one.allows_successor(&node)), [false, true]);
    }
}
