//! Paths and names of released versions. New code uses the items as they are declared.

pub(crate) mod in_session {
    pub use crate::session::{
        FilterBatch as Long, LargePayload as Large, MessageMeta as KeptMessage, SessionSnapshot as Kept,
    };
}
