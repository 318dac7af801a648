//! Which batches may use the reserve of a full store.

use std::collections::BTreeSet;

use mqtt::message::SharedMessage;
use mqtt::{MessageId, Qos};

use crate::op::{Body, Entry, Op};
use crate::record::Stamp;

/// The ids of delayed messages and wills have the two highest worker numbers.
const DELAYED_OR_WILL: u16 = WILL - 1;
pub(crate) const WILL: u16 = u16::MAX;

/// No delayed message has this id, so its deletion changes nothing.
const RESERVE_MARK: MessageId = MessageId { origin: 0, worker: 1, sequence: 0 };
const WHOLE_RESERVE_MARK: MessageId = MessageId { worker: 2, ..RESERVE_MARK };
const MUST_FIT_MARK: MessageId = MessageId { worker: 3, ..RESERVE_MARK };
/// The number 4 belongs to a note.
const WORKING_SPACE_MARK: MessageId = MessageId { worker: 5, ..RESERVE_MARK };

impl Op {
    /// Lets its batch use [`crate::Store::space_for_due_messages`], because the batch moves messages that were accepted
    /// earlier.
    #[must_use]
    pub const fn use_reserve() -> Self {
        Self::DropDelayed(RESERVE_MARK)
    }

    /// Lets its batch use all but the store's working space, because nobody would send its messages again.
    #[must_use]
    pub const fn use_whole_reserve() -> Self {
        Self::DropDelayed(WHOLE_RESERVE_MARK)
    }

    /// Makes a disk fail instead of refusing the batch, because its messages were accepted.
    #[must_use]
    pub const fn must_fit() -> Self {
        Self::DropDelayed(MUST_FIT_MARK)
    }

    /// Lets a small batch use a part of the store's working space, because it may revoke access.
    #[must_use]
    pub const fn use_working_space() -> Self {
        Self::DropDelayed(WORKING_SPACE_MARK)
    }
}

pub(crate) fn may_use_working_space(ops: &[Op]) -> bool {
    ops.iter().any(|op| matches!(op, Op::DropDelayed(WORKING_SPACE_MARK)))
}

pub(crate) fn may_use_whole_reserve(ops: &[Op]) -> bool {
    ops.iter().any(|op| matches!(op, Op::DropDelayed(WHOLE_RESERVE_MARK)))
}

/// An empty retained message frees space, but subscribers must get it too. Wills and delayed messages were accepted
/// earlier, and nobody would repeat them. A batch has one outcome, so its other messages are admitted too.
pub(crate) fn may_use_reserve(ops: &[Op]) -> bool {
    ops.iter().any(|op| {
        matches!(op, Op::DropDelayed(RESERVE_MARK | WHOLE_RESERVE_MARK))
            || is_deletion(op)
            || queued_message(op).is_some_and(|message| message.id.worker >= DELAYED_OR_WILL)
    })
}

/// The additions of a batch that a full store must keep, because nobody would send their messages again.
pub(crate) struct Unrepeatable {
    bodies: BTreeSet<MessageId>,
}

impl Unrepeatable {
    pub(crate) fn in_batch(ops: &[Op]) -> Self {
        let body = |op: &Op| match op {
            Op::PutMessage(id, message) if message.is_unrepeatable() => Some(*id),
            _ => None,
        };
        Self { bodies: ops.iter().filter_map(body).collect() }
    }

    pub(crate) fn contains(&self, op: &Op) -> bool {
        match op {
            Op::Enqueue { entry: Entry { body: Body::Shared(id, _), .. }, .. } => self.bodies.contains(id),
            Op::PutRetained { message: Some(message), .. } => message.is_unrepeatable(),
            // The publisher of a new delayed message can be refused, so only the id of a will decides.
            Op::PutDelayed(delayed) => delayed.message.has_unrepeatable_mark() || delayed.id.worker == WILL,
            _ => queued_message(op).is_some_and(|message| message.is_unrepeatable()),
        }
    }
}

/// Whether the batch adds a message that nobody would send again.
pub(crate) fn must_fit(ops: &[Op]) -> bool {
    let unrepeatable = Unrepeatable::in_batch(ops);
    ops.iter().any(|op| matches!(op, Op::DropDelayed(MUST_FIT_MARK)) || unrepeatable.contains(op))
}

/// What a full store applies instead of a retained message at QoS 0. Its publisher never learns of the refusal, so a restart
/// must not bring the previous message back (MQTT 3.1.1, section 3.3.1.3).
pub(crate) fn drop_of_predecessor(op: &Op) -> Option<Op> {
    let Op::PutRetained { topic, stamp, message: Some(message), .. } = op else { return None };
    // The store may have this very message already.
    let stamp = Stamp { hlc: stamp.hlc.checked_sub(1)?, node: u64::MAX };
    // The rows of the user database lack the flag.
    (message.retain && message.qos == Qos::AtMostOnce).then(|| Op::DropRetained { topic: topic.clone(), stamp })
}

pub(crate) fn added_bytes(ops: &[Op]) -> u64 {
    ops.iter().filter(|op| op.grows()).map(|op| op.size() as u64).sum()
}

fn queued_message(op: &Op) -> Option<&SharedMessage> {
    match op {
        Op::PutMessage(_, message) | Op::Enqueue { entry: Entry { body: Body::Inline(message), .. }, .. } => {
            Some(message)
        }
        _ => None,
    }
}

pub(crate) fn is_deletion(op: &Op) -> bool {
    matches!(op, Op::PutRetained { message: None, .. } | Op::DropRetained { .. })
        || queued_message(op).is_some_and(|message| message.retain && message.payload().is_empty())
}
