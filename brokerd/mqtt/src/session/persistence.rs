//! The stored form of a session, and its restoration.

use std::sync::Arc;

use super::outbound::Outbound;
use super::subscriptions::Subscriptions;
use super::{Granted, Inbound, Outputs, Session, SessionLimits, Will};
use crate::{PacketId, Qos, Time, Version};

/// A stored session without its messages. It changes when the client connects, subscribes or disconnects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionSnapshot {
    /// The version of the last connection.
    pub version: Version,
    /// Session expiry in seconds after the end of the connection.
    pub expiry: u32,
    /// The end of the last connection; `None` while the client is connected.
    pub detached_at: Option<Time>,
    /// The will to publish if the client does not return in time.
    pub will: Option<Will>,
    /// The subscriptions of the client.
    pub subscriptions: Vec<Granted>,
    /// The first serial number of its subscriptions.
    pub first_serial: u32,
    /// How many serial numbers were used.
    pub serials: u32,
    /// The sequence number of the last message. Queued messages may have higher ones.
    pub last_seq: u64,
}

/// A stored message without its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageMeta {
    /// The sequence number within the session.
    pub seq: u64,
    /// The QoS of the delivery.
    pub qos: Qos,
    /// [`crate::Message::heap_size`].
    pub size: usize,
    /// The expiry time, if any.
    pub expires_at: Option<Time>,
    /// The progress of the delivery.
    pub stage: Stage,
}

/// The progress of a delivery to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The message waits in the queue.
    Queued,
    /// A PUBLISH was sent with this identifier.
    Sent(PacketId),
    /// The client sent PUBREC, and PUBREL must follow.
    Released(PacketId),
}

impl Session {
    /// Whether the session is stored. If so, every step reports its changes.
    #[must_use]
    pub const fn is_kept(&self) -> bool {
        self.outbound.is_stored
    }

    /// Sets whether the session is stored. Call this before the session has any state.
    pub const fn keep(&mut self, is_kept: bool) {
        self.outbound.is_stored = is_kept;
    }

    /// The state to store, without messages.
    #[must_use]
    pub fn kept(&self) -> SessionSnapshot {
        SessionSnapshot {
            version: self.version,
            expiry: self.expiry,
            detached_at: self.connection.is_none().then_some(self.detached_at),
            will: self.will.as_deref().cloned(),
            subscriptions: self.subscriptions.iter().cloned().collect(),
            first_serial: self.subscriptions.first_serial,
            serials: self.subscriptions.serials,
            last_seq: self.outbound.last_seq,
        }
    }

    /// Restores a session without a connection. `messages` must be in the order of their sequence numbers. If the session was connected, its connection ended at `now`.
    #[must_use]
    pub fn restore(
        client_id: Arc<str>,
        kept: SessionSnapshot,
        received: impl IntoIterator<Item = PacketId>,
        messages: impl IntoIterator<Item = MessageMeta>,
        now: Time,
    ) -> Self {
        Self {
            expiry: kept.expiry,
            will: kept.will.map(Box::new),
            subscriptions: Subscriptions::restore(kept.subscriptions, kept.first_serial, kept.serials),
            inbound: Inbound::restore(received),
            outbound: Outbound::restore(kept.last_seq, messages),
            ..Self::new(client_id, kept.version, 0, kept.detached_at.unwrap_or(now))
        }
    }

    /// Skips between a quarter and three quarters of the packet identifiers. The client may have messages that were never
    /// stored, and their late PUBACKs must not remove other messages.
    pub const fn skip_packet_ids(&mut self, random: u16) {
        self.outbound.last_id = self.outbound.last_id.wrapping_add((1 << 14) + random / 2);
        self.outbound.free_ids = 0;
    }

    /// Sorts the messages after sequence number `after`, so that each publisher's messages are in order. Removes
    /// duplicates that arrived by two paths. Only for a session without a connection, with all bodies loaded.
    pub fn arrange(&mut self, after: u64, limits: &SessionLimits, out: &mut Outputs) {
        self.arrange_like(after, &[], limits, out);
    }

    /// Like [`Self::arrange`], but the messages in `model` come first, in its order.
    pub fn arrange_like(&mut self, after: u64, model: &[super::CopyId], limits: &SessionLimits, out: &mut Outputs) {
        if self.is_history() {
            return self.outbound.sort_end_of_history(after, model, out);
        }
        self.outbound.dedup_and_sort(after, model, &limits.queue.priorities, out);
    }
}
