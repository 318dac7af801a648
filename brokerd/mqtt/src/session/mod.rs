//! The session of one client, online or not. It holds the state that MQTT requires a server to remember. It performs no
//! I/O and reads no clock. The router decides who receives a message.

mod aliases;
mod authentication;
mod capabilities;
mod connection;
mod drops;
mod edits;
mod end_cause;
mod entry;
mod filter_batch;
mod history;
mod inbound;
mod inbound_ids;
mod journal;
mod lazy;
mod loading;
mod migration;
mod negotiate;
mod outbound;
mod outputs;
mod packets;
mod paging;
mod persistence;
mod queue;
mod queue_bound;
mod reclaim;
mod run;
mod segment;
mod sending;
mod space;
mod state;
mod subscription_table;
mod subscriptions;
mod timeouts;
mod unsent;
mod will;
mod window;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use crate::{Message, PacketId, ReasonCode, Time, Version, codec};

pub use authentication::{Authentication, Verdict};
pub use capabilities::Capabilities;
pub use connection::Connection;
pub use drops::{DropReason, Dropped};
pub use edits::Listed;
pub use end_cause::EndCause;
pub use filter_batch::FilterBatch;
pub use history::{HistoryQueue, Recorded};
pub use journal::Change;
pub use migration::Moving;
pub use negotiate::{Negotiated, ServerLimits, negotiate};
pub use outbound::{CopyId, Delivery};
pub use outputs::{Closing, Event, LargePayload, Outputs, Tally};
pub use paging::{PAGE_BYTES, Recount};
pub use persistence::{MessageMeta, SessionSnapshot, Stage};
pub use queue::Priorities;
pub use queue_bound::{AtShare, FullQueue, FullState, QueueLimits, Sharing, WhenFull};
pub use reclaim::Reclaim;
pub use segment::Segment;
pub use space::Holders;
pub use subscriptions::{Ended, Granted, Requested};
pub use timeouts::Due;
pub use unsent::{WriteBuffer, WritePosition};
pub use will::Will;

use inbound::Inbound;
use outbound::{Outbound, Receiver};
use subscriptions::Subscriptions;

/// The limits of all sessions on a node.
#[derive(Clone, Debug)]
pub struct SessionLimits {
    /// The limits of the queue.
    pub queue: QueueLimits,
    /// The size of the write buffer in bytes. Messages stay queued while it is full.
    pub write_buffer: usize,
    /// The maximum number of subscriptions in a session; 0 means no limit.
    pub max_subscriptions: usize,
    /// The memory limit for subscriptions in bytes. Each counts as its filter and a constant.
    pub max_subscription_bytes: usize,
    /// The features of this server.
    pub capabilities: Capabilities,
    /// The time limit for a re-authentication in milliseconds.
    pub auth_timeout: u64,
    /// Whether all clients receive topics and properties with control characters. Otherwise only clients with such a
    /// character in a filter receive them.
    pub forward_control_characters: bool,
    /// Whether messages begin with the [`crate::bridge_header`]. Only for the bridges of this broker.
    pub gets_bridge_header: bool,
}

impl Default for SessionLimits {
    /// The sizes of brokerd's default configuration. Publishers never wait for a subscriber.
    fn default() -> Self {
        Self {
            queue: QueueLimits {
                depth: 1000,
                bytes: 8 << 20,
                flowing_bytes: 0,
                when_full: WhenFull::DropOldest,
                qos0: false,
                slow_qos0: true,
                priorities: Priorities::default(),
                page: 0,
                sharing: None,
            },
            write_buffer: 64 << 10,
            max_subscriptions: 0,
            max_subscription_bytes: 16 << 20,
            capabilities: Capabilities::default(),
            auth_timeout: 10_000,
            forward_control_characters: false,
            gets_bridge_header: false,
        }
    }
}

/// The session of one client.
#[derive(Debug)]
pub struct Session {
    client_id: Arc<str>,
    version: Version,
    /// For the owner of the session, who can choose limits by it. The session ignores it.
    pub tag: u8,
    /// Session expiry in seconds after the end of the connection.
    expiry: u32,
    connection: Option<Box<Connection>>,
    detached_at: Time,
    will: Option<Box<Will>>,
    subscriptions: Subscriptions,
    inbound: Inbound,
    outbound: Outbound,
}

impl Session {
    /// Creates a session without state or connection. `incarnation` distinguishes the session from earlier ones in the
    /// same slot, so that the serials of their subscriptions are not reused.
    #[must_use]
    pub fn new(client_id: Arc<str>, version: Version, incarnation: u32, now: Time) -> Self {
        Self {
            client_id,
            version,
            tag: 0,
            expiry: 0,
            connection: None,
            detached_at: now,
            will: None,
            subscriptions: Subscriptions::new(incarnation),
            inbound: Inbound::default(),
            outbound: Outbound::default(),
        }
    }

    /// Attaches a connection. Messages in flight are sent again, in order, before any newer ones [MQTT-4.4.0-1].
    /// `out.wire` must already contain the CONNACK.
    pub fn attach(&mut self, negotiated: &mut Negotiated, limits: &SessionLimits, now: Time, out: &mut Outputs) {
        self.attach_on_hold(negotiated, limits, now);
        self.set_on_hold(false);
        self.pump(limits, now, out);
    }

    /// Attaches a connection that gets no messages yet.
    pub fn attach_on_hold(&mut self, negotiated: &mut Negotiated, limits: &SessionLimits, now: Time) {
        self.version = negotiated.version;
        self.expiry = negotiated.session_expiry;
        self.will = negotiated.will.take().map(Box::new);
        self.connection.insert(Box::new(Connection::new(negotiated, now))).gets_bridge_header =
            limits.gets_bridge_header;
        self.subscriptions.pending_subacks = 0;
        self.allow_control_characters(limits.forward_control_characters);
        self.inbound.attach();
        self.outbound.restart(&limits.queue.priorities);
        self.set_on_hold(true);
    }

    /// Makes the connection remove this prefix from the topics that it sends. It never sends another topic.
    pub fn set_mountpoint(&mut self, mountpoint: Arc<str>) {
        if let Some(connection) = &mut self.connection {
            connection.outbound_topics.get_or_insert_default().mountpoint = Some(mountpoint);
        }
    }

    /// Pauses or resumes delivery. Messages stay in the queue meanwhile. Call [`Self::pump`] afterwards.
    pub fn set_on_hold(&mut self, is_on_hold: bool) {
        if let Some(connection) = &mut self.connection {
            connection.is_on_hold = is_on_hold;
        }
    }

    /// See [`Self::set_on_hold`].
    #[must_use]
    pub fn is_on_hold(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.is_on_hold)
    }

    /// Ends the connection. Returns the will if it must be sent now. A delayed will waits for [`Self::due`].
    #[must_use]
    pub fn detach(&mut self, closing: Closing, now: Time) -> Option<Message> {
        self.connection = None;
        self.detached_at = now;
        self.inbound.detach();
        if closing == Closing::Normal {
            self.will = None; // [MQTT-3.14.4-3]
        }
        let is_due = self.will.as_ref().is_some_and(|will| will.delay == 0);
        if is_due || self.expiry == 0 { self.take_will(now) } else { None }
    }

    /// Removes the will from the session, and returns the message to publish.
    #[must_use]
    pub fn take_will(&mut self, now: Time) -> Option<Message> {
        self.will.take().map(|will| will.publish(now))
    }

    /// Deletes the will, because the client returned in time (5.0 section 3.1.3.2.2).
    pub fn cancel_will(&mut self) {
        self.will = None;
    }

    /// Call this when the message of `token` is in the queues of all receivers. Store the resulting change together
    /// with those queues. After a crash, the session then detects a repeated QoS 2 PUBLISH exactly if the receivers
    /// have the message.
    pub fn received(&mut self, token: u64, out: &mut Outputs) {
        if self.is_kept() {
            self.inbound.record_qos_2_id(token, out);
        }
    }

    /// The number of acknowledgements that the client still waits for.
    #[inline]
    #[must_use]
    pub fn owed(&self) -> usize {
        self.inbound.pending_acks()
    }

    /// The number of the client's QoS 2 messages that wait for its PUBREL.
    #[inline]
    #[must_use]
    pub fn awaiting_release(&self) -> usize {
        self.inbound.awaiting_release()
    }

    /// Call this when every subscriber has the message of `token`, or the server refused it with `reason`.
    pub fn routed(&mut self, token: u64, reason: ReasonCode, out: &mut Outputs) {
        let to = self.connection.as_ref().map(|connection| connection.recipient());
        self.inbound.handle_routed(token, reason, self.outbound.is_stored, to, out);
    }

    /// Forgets the message that has just arrived, instead of [`Self::routed`]. It is never acknowledged, so pass no later
    /// message of this connection at QoS 1 or 2 [MQTT-4.6.0-2].
    pub fn withdraw(&mut self, token: u64) {
        self.inbound.withdraw(token);
    }

    /// Answers a SUBSCRIBE whose subscriptions are now active.
    pub fn suback(&mut self, id: PacketId, codes: &[ReasonCode], out: &mut Outputs) {
        self.allow_control_characters(false);
        if let Some(connection) = &self.connection {
            let pending_subacks = &mut self.subscriptions.pending_subacks;
            *pending_subacks = pending_subacks.saturating_sub(1);
            codec::suback(&mut out.wire, connection.recipient(), id, codes);
            out.promises |= self.outbound.is_stored;
        }
    }

    /// Sends a message to the client, or queues it.
    pub fn deliver(&mut self, delivery: &Delivery, limits: &SessionLimits, now: Time, out: &mut Outputs) {
        let is_member = || self.subscriptions.shared_or_exclusive().any(Granted::is_shared);
        let receiver = Receiver { connection: self.connection.as_deref_mut(), expiry: &self.expiry, is_member };
        self.outbound.send_or_queue(delivery, receiver, limits, now, out);
    }

    /// Sends waiting messages, as far as window and write buffer allow. Call this after flushing the write buffer.
    #[inline]
    pub fn pump(&mut self, limits: &SessionLimits, now: Time, out: &mut Outputs) {
        if self.outbound.has_backlog()
            && let Some(connection) = self.connection.as_deref_mut()
        {
            self.outbound.send_backlog(connection, limits, now, out);
        }
    }

    /// Whether [`Self::pump`] may have something to send.
    #[inline]
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        self.outbound.has_backlog()
    }

    /// Drops queued messages with topics that the client may no longer read. Returns their number.
    pub fn drop_forbidden(&mut self, is_forbidden: impl Fn(&str) -> bool, out: &mut Outputs) -> usize {
        self.outbound.drop_forbidden(is_forbidden, &mut out.changes)
    }

    /// Sets whether publishers wait for this client, as they do for every new connection. Its queue may then be longer
    /// than for an offline or slow client.
    pub fn flow(&mut self, is_flowing: bool) {
        if let Some(connection) = &mut self.connection {
            connection.has_backpressure = is_flowing;
        }
    }

    /// Whether nothing is queued, in flight, or waiting for an acknowledgement. [`Self::rest`] then has no effect.
    #[must_use]
    #[inline]
    pub const fn is_at_rest(&self) -> bool {
        self.inbound.is_idle() && self.outbound.is_idle()
    }

    /// Frees unused memory. Call this from time to time, not at every step, because an active session would allocate it
    /// again.
    pub fn rest(&mut self) {
        self.inbound.free_if_empty();
        self.outbound.free_if_empty();
    }

    /// Removes a subscription that the caller refused later.
    pub fn forget_subscription(&mut self, filter: &str) {
        self.subscriptions.remove(filter);
    }
}
