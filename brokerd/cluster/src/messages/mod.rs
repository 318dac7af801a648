//! Messages between nodes: queues to peers, their results, and the replication of retained messages. Never opens a
//! link.

pub(super) mod away;
pub(super) mod batching;
pub(super) mod flood;
pub(super) mod held;
pub(super) mod hot;
pub(super) mod inbound;
pub(super) mod kept;
pub(super) mod partition_log;
pub(super) mod queue;
mod reach;
pub(super) mod received;
pub(super) mod replica;
mod settle;
mod shared_set;
