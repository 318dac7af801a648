//! A worker's state for external sources of permissions, and its way to ask them.

pub(crate) mod pending;
pub(crate) mod review;
pub(crate) mod reviews;

use std::sync::Arc;

use brokerd_access::auth::{Decisions, Verdict};
use platform::hash::HashMap;

use crate::worker::parts::authorizer::pending::Undecided;
use crate::worker::parts::authorizer::reviews::Reviews;
use crate::worker::shard::Shard;

#[derive(Default)]
pub(crate) struct Authorizer {
    /// The verdict about the PUBLISH that the worker is handling.
    pub(crate) publication: Verdict,
    /// The answers about the subscription that an operator is making. Its client may be offline.
    pub(crate) for_operator: Option<Decisions>,
    pub(crate) last_id: u64,
    pub(crate) reviews: Reviews,
    pub(crate) undecided: Undecided,
    /// Resumes the connections that wait for the undecided publications of their predecessors.
    pub(crate) behind: HashMap<Arc<str>, Resume>,
}

type Resume = Box<dyn FnOnce(&mut Shard) + Send>;
