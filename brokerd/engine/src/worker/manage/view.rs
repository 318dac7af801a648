//! Data for the management API.

use std::sync::Arc;

use mqtt::session::EndCause;

/// A row of `brokerctl clients`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientView {
    pub client_id: Arc<str>,
    pub username: Option<String>,
    /// `IP:port`. For an offline client, the last one.
    pub peername: String,
    /// For example `tcp:default`.
    pub listener: String,
    /// 3, 4 or 5.
    pub protocol_level: u8,
    pub clean_start: bool,
    /// Seconds.
    pub keepalive: u16,
    /// Seconds.
    pub session_expiry_interval: u32,
    pub subscriptions: u64,
    /// Messages without an acknowledgement from the client.
    pub inflight: u64,
    /// QoS 2 messages from the client that wait for PUBREL.
    pub awaiting_rel: u64,
    pub delivered_msgs: u64,
    pub enqueued_msgs: u64,
    pub enqueued_bytes: u64,
    pub dropped_msgs: u64,
    pub received_msgs: u64,
    pub connected: bool,
    /// Milliseconds since 1970.
    pub created_at: u64,
    /// Milliseconds since 1970.
    pub connected_at: u64,
    /// Milliseconds since 1970, or 0 while connected.
    pub disconnected_at: u64,
    pub epoch: u64,
    /// `memory`, or the backend that stores the session.
    pub kept: &'static str,
    /// Seconds until the session expires. `None` while the client is connected, or if the session never expires.
    pub expires_in: Option<u64>,
    /// Empty without a tenant.
    pub tenant: String,
    /// Why its last connection has ended.
    pub end_cause: Option<EndCause>,
}

/// A row of `brokerctl subscriptions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionView {
    pub client_id: Arc<str>,
    pub filter: Arc<str>,
    pub qos: u8,
    pub no_local: bool,
    pub retain_handling: u8,
    pub retain_as_published: bool,
    /// 0 without a Subscription Identifier.
    pub subscription_id: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// With and without a connection.
    pub total: u64,
    pub connected: u64,
}

/// The messages that a node holds for clients. A message for several clients counts once for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueTotals {
    /// Sent at QoS 1 or 2, and not fully acknowledged.
    pub in_flight: u64,
    /// Queued or sent, and still needed.
    pub messages: u64,
    /// The length of their topics, properties and payloads.
    pub bytes: u64,
}

/// The messages that would end with one or more sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    pub queued: u64,
    /// Sent, and not acknowledged.
    pub in_flight: u64,
    /// The size of both kinds, as the limit of a queue counts it.
    pub bytes: u64,
    /// In the dead-letter queue of a bridge.
    pub rejected: u64,
    /// Whether some may be jobs of a shared subscription, which go to its other members.
    pub may_have_jobs: bool,
    pub doubt: Option<Doubt>,
}

impl Backlog {
    #[must_use]
    pub const fn messages(&self) -> u64 {
        self.queued + self.in_flight + self.rejected
    }

    #[must_use]
    pub(crate) const fn is_certainly_empty(&self) -> bool {
        self.messages() == 0 && self.doubt.is_none()
    }
}

/// Why a session may have more messages than this node has counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    #[error("the session is moving between nodes")]
    Moving,
    #[error("the node waits for a failover, or has no majority")]
    Failover,
    #[error("the node cannot reach another one")]
    Partition,
}

/// What has become of a client that an operator has disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disconnected {
    pub was_connected: bool,
    /// False if its session has ended with its connection.
    pub has_session: bool,
}
