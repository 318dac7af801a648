//! Nodes whose sessions are in a store that outlives them: killed under load, and with a store that is late, stalls or
//! fails.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod bulk_moves;
mod disk_faults;
mod doctor;
mod down_at_start;
mod failover;
mod history;
mod kill_bridge;
mod kill_delayed;
mod kill_other_side;
mod kill_rounds;
mod kill_shared;
mod kill_sink;
mod limits;
mod lost_node;
mod operators_files;
mod outage;
mod oversized_message;
mod quorum;
mod raft;
mod released;
mod replica_nodes;
mod replicas;
mod retained_replay;
mod tenants;
