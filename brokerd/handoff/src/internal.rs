//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::in_doubt::persist_unstored;
pub use crate::last_jobs::replicate_last_jobs;
pub use crate::receiver::close_replicas;
pub use crate::retire::{count_last_copies, set_replicas_aside};
pub use crate::saved::nodes_with_stores;
pub use crate::stopping::{await_joint_stop, replica_node};
