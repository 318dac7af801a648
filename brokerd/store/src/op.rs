use std::num::NonZeroU32;

use mqtt::message::SharedMessage;
use mqtt::{MessageId, PacketId, Qos, Tags};

use crate::backend::Delayed;
use crate::note::{Note, NoteKey};
use crate::record::{SessionRecord, Sid, Stamp, UnixMillis};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// In the entry, if the message is small or has a single receiver.
    Inline(SharedMessage),
    /// Stored once for many entries. An earlier [`Op::PutMessage`] of the same batch contains the message. The size is
    /// for the limits of queues.
    Shared(MessageId, u32),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub qos: Qos,
    pub retain: bool,
    pub tags: Tags,
    /// The serial of the shared subscription, if the client receives this copy as a member of a group.
    pub shared: Option<NonZeroU32>,
    pub expires_at: Option<UnixMillis>,
    pub body: Body,
}

/// A change. Changes to a session carry its id `sid` and the owner's epoch. The store refuses them if the stored epoch
/// is higher. `seq` is the sequence number of an entry in the queue.
#[derive(Clone, Debug)]
pub enum Op {
    /// Stores a message for many sessions. Each batch that refers to the message must contain it, but the store writes
    /// it only once. The message is deleted with its last reference.
    PutMessage(MessageId, SharedMessage),
    /// Appends to the queue of a session. The owner assigns `seq`, which starts at 1 and increases. A repetition
    /// changes nothing.
    Enqueue {
        sid: Sid,
        epoch: u64,
        seq: u64,
        entry: Entry,
    },
    Sent {
        sid: Sid,
        epoch: u64,
        seq: u64,
        packet_id: PacketId,
    },
    /// The client sent PUBREC. The message is deleted, but the packet identifier stays in use until `Ack`.
    Released {
        sid: Sid,
        epoch: u64,
        seq: u64,
        packet_id: PacketId,
    },
    /// The client sent PUBACK or PUBCOMP, or the entry was dropped.
    Ack {
        sid: Sid,
        epoch: u64,
        seq: u64,
    },
    /// All entries from `first` to `last`, inclusive, were dropped.
    AckRange {
        sid: Sid,
        epoch: u64,
        first: u64,
        last: u64,
    },
    /// The client sent a QoS 2 PUBLISH with this packet identifier.
    Received {
        sid: Sid,
        epoch: u64,
        packet_id: PacketId,
    },
    ReceivedReleased {
        sid: Sid,
        epoch: u64,
        packet_id: PacketId,
    },
    SaveSession {
        sid: Sid,
        epoch: u64,
        record: Box<SessionRecord>,
    },
    DropSession {
        sid: Sid,
        epoch: u64,
    },
    /// Sets a retained message. `None` records a deletion. An earlier stamp changes nothing.
    PutRetained {
        topic: Box<str>,
        stamp: Stamp,
        message: Option<SharedMessage>,
        expires_at: Option<UnixMillis>,
    },
    /// Removes the topic with any recorded deletion, unless it was set after `stamp`.
    DropRetained {
        topic: Box<str>,
        stamp: Stamp,
    },
    PutDelayed(Box<Delayed>),
    DropDelayed(MessageId),
    /// Only for embedded stores.
    PutNote(Box<Note>),
    DropNote(NoteKey),
}

impl Op {
    /// The memory that a waiting change takes, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let held = match self {
            Self::PutMessage(_, message) => message.heap_size(),
            Self::PutDelayed(delayed) => size_of::<Delayed>() + delayed.message.heap_size(),
            Self::Enqueue { entry: Entry { body: Body::Inline(message), .. }, .. } => message.heap_size(),
            Self::SaveSession { record, .. } => {
                size_of::<SessionRecord>() + record.subscriptions.len() * 96 + record.details.heap_size()
            }
            Self::PutRetained { topic, message, .. } => topic.len() + message.as_ref().map_or(0, |one| one.heap_size()),
            Self::DropRetained { topic, .. } => topic.len(),
            Self::PutNote(note) => match &**note {
                Note::Outbox(unsettled) => size_of::<Note>() + unsettled.message.heap_size(),
                Note::Missed(missed) => size_of::<Note>() + missed.message.heap_size(),
                _ => size_of::<Note>(),
            },
            _ => 0,
        };
        size_of::<Self>() + held
    }

    /// Whether the change makes the store larger for longer than a packet exchange. A full store refuses such changes.
    #[must_use]
    pub const fn grows(&self) -> bool {
        matches!(
            self,
            Self::PutMessage(..)
                | Self::Enqueue { .. }
                | Self::Received { .. }
                | Self::PutRetained { message: Some(_), .. }
                | Self::PutDelayed(_)
        )
    }

    pub(crate) fn is_watermark(&self) -> bool {
        matches!(self, Self::PutNote(note) if matches!(**note, Note::Watermark(..)))
    }

    /// Whether a replica gets the change. All nodes have the retained messages already.
    pub(crate) const fn is_replicated(&self) -> bool {
        !matches!(self, Self::PutRetained { .. } | Self::DropRetained { .. })
    }

    #[must_use]
    pub const fn owner(&self) -> Option<(Sid, u64)> {
        match self {
            Self::Enqueue { sid, epoch, .. }
            | Self::Sent { sid, epoch, .. }
            | Self::Released { sid, epoch, .. }
            | Self::Ack { sid, epoch, .. }
            | Self::AckRange { sid, epoch, .. }
            | Self::Received { sid, epoch, .. }
            | Self::ReceivedReleased { sid, epoch, .. }
            | Self::SaveSession { sid, epoch, .. }
            | Self::DropSession { sid, epoch } => Some((*sid, *epoch)),
            _ => None,
        }
    }
}

/// The parts of a batch that were not applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Sessions that were deleted or have another owner. None of their changes was made, so nothing may be acknowledged
    /// for them.
    pub fenced: Vec<Sid>,
    /// The store is full, and made no changes that [grow](Op::grows) it. It also kept delayed messages, because their
    /// queue entries may be among the refused ones.
    pub is_full: bool,
    /// No [`Op::Received`] was applied, because an entry of the batch was refused. Otherwise, the server would confirm
    /// a repeated PUBLISH before all receivers have it.
    pub is_unreceived: bool,
}

/// Whether a batch contains a QoS 2 PUBLISH and a refused entry.
pub(crate) fn cancels_receipt(ops: &[Op], is_refused: impl Fn(&Op) -> bool) -> bool {
    ops.iter().any(|op| matches!(op, Op::Received { .. }))
        && ops.iter().any(|op| matches!(op, Op::Enqueue { .. }) && is_refused(op))
}
