//! The types that the workers, the cluster and the crate `handoff` exchange in a cluster with replicas.

use std::sync::Arc;

use mqtt::MessageId;
use mqtt::message::SharedMessage;

use super::{Epoch, Holder, is_sent_once};

/// How a node handles persistent sessions, and messages at QoS 1 and 2.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Service {
    /// The cluster has no replicas, and each node decides for itself.
    #[default]
    Unreplicated,
    Serving,
    /// The node serves, but a store is offline. Requests that may concern its sessions are refused.
    Degraded,
    /// Requests wait, because a member does not answer or the view is changing.
    Paused,
    /// Requests are refused, because the node has no majority or is not a member.
    Refusing,
}

impl Service {
    pub const ALL: [Self; 5] = [Self::Unreplicated, Self::Serving, Self::Degraded, Self::Paused, Self::Refusing];

    #[must_use]
    #[inline]
    pub const fn is_replicated(self) -> bool {
        !matches!(self, Self::Unreplicated)
    }

    #[must_use]
    #[inline]
    pub const fn is_serving(self) -> bool {
        !matches!(self, Self::Paused | Self::Refusing)
    }
}

/// A session that a second store may have too. The later session wins, or else the one with the longer queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub client_id: Arc<str>,
    pub epoch: Epoch,
    pub queued: u64,
}

impl Candidate {
    /// Replaces `queued` in a candidate that has lost against a clean session, which cannot have its messages.
    pub const ENDED_BY_CLEAN_START: u64 = u64::MAX;
}

/// A message that is routed again after a failure.
#[derive(Clone, Debug)]
pub struct Replayed {
    pub message: SharedMessage,
    /// The hash of the publisher's client id, by which a shared group may choose its member.
    pub publisher: u64,
    /// The stamp under which the message is retained, or 0.
    pub retained_at: u64,
    pub audience: Audience,
}

/// The non-shared subscribers that may lack a replayed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// The message is for shared groups only.
    Nobody,
    /// The sessions of the failed nodes.
    Recovered,
    /// The node that received the message has failed.
    Everybody,
    /// As `Recovered`, and the sessions that were loaded or moved while the store that kept the message was offline.
    Newcomers,
}

/// Marks the worker number in the id of a message from its outbox. Such messages have their own sequence.
const OUTBOX_FLAG: u16 = 0x8000;

#[must_use]
pub const fn outbox_id(origin: u64, worker: u16, sequence: u64) -> MessageId {
    MessageId { origin, worker: worker | OUTBOX_FLAG, sequence }
}

#[must_use]
pub const fn is_from_outbox(id: MessageId) -> bool {
    id.worker & OUTBOX_FLAG != 0 && !is_sent_once(id)
}

/// Names a shared group in a receipt.
#[must_use]
pub fn group_hash(group: &str) -> u64 {
    Holder::of(group).0
}
