//! Nodes whose sessions are in a store that outlives them: killed under load, and with a store that is late, stalls or
//! fails.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod doctor;
mod failover;
mod holders;
mod kill_bridge;
mod kill_delayed;
mod kill_other_side;
mod kill_rounds;
mod kill_shared;
mod kill_sink;
mod late;
mod lost_node;
mod operators_files;
mod outage;
mod quorum;
mod raft;
mod refused;
mod released;
mod replicas;
mod spreading;
mod trouble;
