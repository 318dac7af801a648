//! A worker's state for shared groups. A *job* is a message for one member of a group.

pub(crate) mod handovers;
pub(crate) mod job_copies;
pub(crate) mod job_key;
pub(crate) mod members;
pub(crate) mod reassignments;
pub(crate) mod recordings;
pub(crate) mod redistribution;
