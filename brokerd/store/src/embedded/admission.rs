//! Decides which additions of a commit the store has space for. Changes that add nothing are always applied.

use mqtt::MessageId;
use mqtt::message::SharedMessage;

use super::disk::space::DiskSpace;
use super::engine::Engine;
use crate::backend::Claim;
use crate::op::{Body, Entry, Op};

/// About the rows of a new session, without the three copies of its client id.
const SESSION_BYTES: usize = 256;
/// The ids of delayed messages and wills have the two highest worker numbers.
const DELAYED_OR_WILL: u16 = u16::MAX - 1;

/// No delayed message has this id, so its deletion changes nothing.
const RESERVE_MARK: MessageId = MessageId { origin: 0, worker: 1, sequence: 0 };
const WHOLE_RESERVE_MARK: MessageId = MessageId { worker: 2, ..RESERVE_MARK };

impl Op {
    /// Lets its batch use [`crate::Store::space_for_due_messages`], because the batch moves messages that were accepted
    /// earlier.
    #[doc(hidden)]
    #[must_use]
    pub const fn use_reserve() -> Self {
        Self::DropDelayed(RESERVE_MARK)
    }

    /// Lets its batch use all but the store's working space, because nobody would send its messages again.
    #[doc(hidden)]
    #[must_use]
    pub const fn use_whole_reserve() -> Self {
        Self::DropDelayed(WHOLE_RESERVE_MARK)
    }
}

pub(super) struct Admission<'a> {
    space: Option<&'a DiskSpace>,
    /// The bytes that the commit may add.
    budget: u64,
    admitted: u64,
}

impl<'a> Admission<'a> {
    pub(super) fn new(engine: &'a impl Engine, batches: &[&[Op]]) -> Self {
        let space = engine.space();
        let budget = if engine.has_space() { space.map_or(u64::MAX, DiskSpace::commit_budget) } else { 0 };
        // Notes are never refused, so the other changes must leave space for them.
        let notes = batches.iter().flat_map(|ops| ops.iter()).filter(|op| matches!(op, Op::PutNote(_)));
        Self { space, budget, admitted: notes.map(|op| op.size() as u64).sum() }
    }

    /// Whether the additions of a batch are applied.
    pub(super) fn admit(&mut self, ops: &[Op]) -> bool {
        let bytes: u64 = ops.iter().filter(|op| op.grows()).map(|op| op.size() as u64).sum();
        let fits = bytes == 0 || self.admitted + bytes <= self.budget || self.admit_to_reserve(ops, bytes);
        if fits {
            self.admitted += bytes;
        }
        fits
    }

    /// An empty retained message frees space, but subscribers must get it too. Wills and delayed messages were accepted
    /// earlier, and nobody would repeat them.
    fn admit_to_reserve(&self, ops: &[Op], bytes: u64) -> bool {
        let Some(space) = self.space else { return false };
        if ops.iter().any(|op| matches!(op, Op::DropDelayed(WHOLE_RESERVE_MARK))) {
            return self.admitted + bytes <= space.commit_budget();
        }
        // A shared message is in the batch of its entries. So is a QoS 2 message, unless it is stored already.
        let has_deletion = ops.iter().any(is_deletion);
        let is_small = |op: &Op| match op {
            Op::Received { .. } => true,
            Op::Enqueue { entry: Entry { body: Body::Shared(..), .. }, .. } => has_deletion,
            _ => !op.grows() || is_deletion(op),
        };
        if ops.iter().all(is_small) {
            return space.admit_to_reserve(bytes);
        }
        // A batch has one outcome, so its other messages are admitted too.
        let has_accepted = ops.iter().filter_map(queued_message).any(|message| message.id.worker >= DELAYED_OR_WILL)
            || ops.iter().any(|op| matches!(op, Op::DropDelayed(RESERVE_MARK)));
        (has_deletion || has_accepted) && self.admitted + bytes <= space.budget_with_half_of_reserve()
    }
}

fn queued_message(op: &Op) -> Option<&SharedMessage> {
    match op {
        Op::PutMessage(_, message) | Op::Enqueue { entry: Entry { body: Body::Inline(message), .. }, .. } => {
            Some(message)
        }
        _ => None,
    }
}

fn is_deletion(op: &Op) -> bool {
    matches!(op, Op::PutRetained { message: None, .. } | Op::DropRetained { .. })
        || queued_message(op).is_some_and(|message| message.retain && message.payload().is_empty())
}

/// New sessions may use the reserve, because they may be the consumers that free space.
pub(super) fn admits_session(engine: &impl Engine, claim: &Claim) -> bool {
    let bytes = (SESSION_BYTES + 3 * claim.client_id.len()) as u64;
    engine.has_space() || engine.space().is_none_or(|space| space.admit_to_reserve(bytes))
}
