//! The results of a session's step: bytes for the client, events for the caller, and counters.

use super::{Change, FilterBatch, Granted, Requested};
use crate::codec::Violation;
use crate::message::SharedMessage;
use crate::pool::Pool;
use crate::{PacketId, ReasonCode};

/// A request to the caller, which must handle all events in order before the next input.
#[derive(Debug)]
pub enum Event {
    /// Route this message. If there is a token, call [`super::Session::routed`] with it once every subscriber has the
    /// message.
    Publish(SharedMessage, Option<u64>),
    /// Activate these subscriptions, then call [`super::Session::suback`].
    Subscribe(PacketId, Vec<Requested>),
    /// Like `Subscribe`, but with too many filters for one step: see [`super::Session::request_some`].
    SubscribeLong(Box<FilterBatch>),
    /// Remove these subscriptions from the index. The write buffer already contains UNSUBACK.
    Unsubscribe(Vec<Granted>),
    /// Like `Unsubscribe`, but with too many filters for one step: see [`super::Session::unsubscribe_some`].
    UnsubscribeLong(Box<FilterBatch>),
    /// Pass this data to the authentication mechanism, then call [`super::Session::authenticated`].
    Authenticate {
        /// Whether a re-authentication begins, which needs a new exchange.
        begins: bool,
        /// Authentication Data.
        data: Option<Box<[u8]>>,
    },
    /// Close the connection after flushing the write buffer.
    Close(Closing),
}

/// The reason for closing a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closing {
    /// The client sent DISCONNECT, which deletes the will.
    Normal,
    /// The client sent DISCONNECT 0x04, which publishes the will.
    WithWill,
    /// The client violated the protocol.
    Violation(Violation),
    /// The server ends the connection.
    Server(ReasonCode),
    /// The server has told the client to connect to another server.
    Redirected,
    /// The socket was closed or failed.
    Lost,
}

/// A large payload that is not copied into the write buffer.
#[derive(Debug)]
pub struct LargePayload {
    /// The message with the payload.
    pub message: SharedMessage,
    /// The position of the payload in the write buffer.
    pub at: usize,
    /// How many bytes of the payload were sent.
    pub written: usize,
}

/// The results of a step. The caller reuses and clears them, so that most steps do not allocate.
#[derive(Debug, Default)]
pub struct Outputs {
    /// Bytes for the client. Steps append to them.
    pub wire: Vec<u8>,
    /// A payload to insert into `wire`. No further PUBLISH is written before it was sent.
    pub large: Option<Box<LargePayload>>,
    /// Requests to the caller.
    pub events: Vec<Event>,
    /// Changes to store for a durable session.
    pub changes: Vec<Change>,
    /// Whether `wire` contains something that the client will rely on: an acknowledgement, or a QoS 2 PUBLISH. Send it
    /// only after storing these and all earlier `changes`.
    pub promises: bool,
    /// Whether the queue of a connected client became non-empty or is at least half full, or the queue of any client
    /// was full or must refuse messages, or [`super::Session::next_page`] may have a page. See also [`Self::list_drops`].
    pub fills: bool,
    /// Whether a message above QoS 0 did not fit into a queue with [`super::WhenFull::Refuse`].
    pub overflows: bool,
    /// Whether the queue of a clean session has exceeded its size. It has the new message, but the caller must disconnect it.
    pub has_outgrown: bool,
    /// Counts for the metrics.
    pub tally: Tally,
    /// The pool for messages in events.
    pub messages: Pool,
    /// See [`Self::list_drops`].
    pub(super) drops: Option<Vec<super::Dropped>>,
    /// See [`Self::take_last_drop`].
    pub(super) last_drop: Option<super::Dropped>,
    /// See [`Self::drop_count`].
    pub(super) drop_count: u64,
    pub(super) last_queued: super::space::LastQueued,
}

impl Outputs {
    #[must_use]
    pub(super) const fn has_capacity(&self, write_buffer: usize) -> bool {
        self.wire.len() < write_buffer && self.large.is_none()
    }
}

/// Counts of sent and dropped packets since the caller last took them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Sent PUBLISH packets, by QoS.
    pub published: [u64; 3],
    /// Payload bytes of these packets.
    pub payload_sent: u64,
    /// Sent PUBACK, PUBREC, PUBREL and PUBCOMP packets.
    pub acks_sent: [u64; 4],
    /// Acknowledgements from the client that matched no message, in the same order.
    pub acks_missed: [u64; 4],
    /// Deliveries that the client acknowledged.
    pub acked: u64,
    /// Messages dropped because the queue was full.
    pub queue_full: u64,
    /// QoS 0 messages dropped because the client was offline or slow.
    pub qos0_away: u64,
    /// Messages dropped because they exceed the client's Maximum Packet Size.
    pub too_large: u64,
    /// Messages dropped because they expired.
    pub expired: u64,
    /// Messages dropped because their topic has a control character.
    pub control_character: u64,
    /// Messages sent without the properties that have a control character.
    pub properties_omitted: u64,
    /// The bytes that persistent queues have got above QoS 0, less those that they have sent or displaced.
    pub queue_growth: i64,
}

impl Tally {
    /// All sent PUBLISH packets.
    #[must_use]
    pub const fn all_published(&self) -> u64 {
        self.published[0] + self.published[1] + self.published[2]
    }

    /// All dropped messages.
    #[must_use]
    pub const fn all_dropped(&self) -> u64 {
        self.queue_full + self.qos0_away + self.too_large + self.expired + self.control_character
    }
}
