//! The values of a tenant, under the names that brokerctl and the HTTP API give them.

use crate::admin::QueryTenant;

impl QueryTenant {
    /// What counts against `max_stored_bytes`.
    #[must_use]
    pub const fn stored_bytes(&self) -> u64 {
        self.queued_bytes.saturating_add(self.retained_bytes)
    }

    /// The values that belong to one node each, and are added up for the cluster.
    #[must_use]
    pub const fn node_values(&self) -> [(&'static str, u64); 9] {
        [
            ("connections", self.connections),
            ("sessions", self.sessions),
            ("messages_rate", self.messages_rate),
            ("queued_bytes", self.queued_bytes),
            ("messages_received", self.messages_received),
            ("bytes_received", self.bytes_received),
            ("connections_refused", self.connections_refused),
            ("messages_refused", self.messages_refused),
            ("pauses", self.pauses),
        ]
    }

    /// All numbers, including the limits.
    pub fn values(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let of_cluster = [
            ("retained_bytes", self.retained_bytes),
            ("stored_bytes", self.stored_bytes()),
            ("max_connections", self.max_connections),
            ("max_messages_rate", self.max_messages_rate),
            ("max_stored_bytes", self.max_stored_bytes),
        ];
        [("users", self.users), ("groups", self.groups)].into_iter().chain(self.node_values()).chain(of_cluster)
    }

    /// Adds the part of another node, and keeps the limits. Replicated data counts once.
    pub fn add_node(&mut self, other: &Self) {
        for (own, more) in [
            (&mut self.connections, other.connections),
            (&mut self.sessions, other.sessions),
            (&mut self.messages_rate, other.messages_rate),
            (&mut self.queued_bytes, other.queued_bytes),
            (&mut self.messages_received, other.messages_received),
            (&mut self.bytes_received, other.bytes_received),
            (&mut self.connections_refused, other.connections_refused),
            (&mut self.messages_refused, other.messages_refused),
            (&mut self.pauses, other.pauses),
        ] {
            *own = own.saturating_add(more);
        }
        self.users = self.users.max(other.users);
        self.groups = self.groups.max(other.groups);
        self.retained_bytes = self.retained_bytes.max(other.retained_bytes);
        self.listeners.extend(other.listeners.iter().cloned());
        self.listeners.sort_unstable();
        self.listeners.dedup();
    }
}
