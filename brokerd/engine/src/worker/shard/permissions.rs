//! A worker's state for external sources of permissions.

use std::collections::BTreeSet;

use crate::access::{Decisions, Verdict};

#[derive(Default)]
pub(crate) struct Permissions {
    /// The verdict about the PUBLISH that the worker is handling.
    pub(crate) publication: Verdict,
    /// The answers about the subscription that an operator is making. Its client may be offline.
    pub(crate) for_operator: Option<Decisions>,
    pub(crate) last_id: u64,
    /// The slots whose subscriptions wait for their review.
    pub(crate) due: BTreeSet<u32>,
    /// The slots whose review has failed, and will be repeated.
    pub(crate) failed: BTreeSet<u32>,
    /// The number of running reviews.
    pub(crate) reviews: usize,
}
