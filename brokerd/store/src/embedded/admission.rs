//! Decides which additions of a commit the store has space for. Changes that add nothing are always applied. Accepted
//! messages are never refused: if they do not fit, the disk has failed.

use super::disk::space::DiskSpace;
use super::engine::Engine;
use crate::StoreError;
use crate::backend::Claim;
use crate::op::{Body, Entry, Op};
use crate::reserve::{
    added_bytes, is_deletion, may_use_reserve, may_use_whole_reserve, may_use_working_space, must_fit,
};

/// About the rows of a new session, without the three copies of its client id.
const SESSION_BYTES: usize = 256;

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
        // These are never refused, so the other changes must leave space for them.
        let certain = batches.iter().flat_map(|ops| ops.iter()).filter(|op| matches!(op, Op::PutNote(_)));
        Self { space, budget, admitted: certain.map(|op| op.size() as u64).sum() }
    }

    /// Whether the additions of a batch are applied.
    pub(super) fn admit(&mut self, ops: &[Op]) -> Result<bool, StoreError> {
        let bytes = added_bytes(ops);
        let mut fits = bytes == 0 || self.admitted + bytes <= self.budget;
        if !fits && let Some(space) = self.space.filter(|_| must_fit(ops)) {
            space.refresh();
            fits = self.admitted + bytes <= space.commit_budget() || space.use_allowance(bytes);
            if !fits {
                return Err(StoreError::Unavailable(
                    "its disk has no space for accepted messages: free some space".into(),
                ));
            }
        }
        fits = fits || self.admit_to_reserve(ops, bytes);
        if fits {
            self.admitted += bytes;
        }
        Ok(fits)
    }

    fn admit_to_reserve(&self, ops: &[Op], bytes: u64) -> bool {
        let Some(space) = self.space else { return false };
        if may_use_whole_reserve(ops) {
            return self.admitted + bytes <= space.commit_budget();
        }
        // A shared message is in the batch of its entries. So is a QoS 2 message, unless it is stored already.
        let has_deletion = ops.iter().any(is_deletion);
        let is_small = |op: &Op| match op {
            Op::Received { .. } => true,
            Op::Enqueue { entry: Entry { body: Body::Shared(..), .. }, .. } => has_deletion,
            _ => !op.grows() || is_deletion(op),
        };
        if ops.iter().all(is_small) || may_use_working_space(ops) {
            return space.admit_to_reserve(bytes);
        }
        may_use_reserve(ops) && self.admitted + bytes <= space.budget_with_half_of_reserve()
    }
}

/// New sessions may use the reserve, because they may be the consumers that free space.
pub(super) fn admits_session(engine: &impl Engine, claim: &Claim) -> bool {
    let bytes = (SESSION_BYTES + 3 * claim.client_id.len()) as u64;
    engine.has_space() || engine.space().is_none_or(|space| space.admit_to_reserve(bytes))
}
