//! The deterministic simulator: whole nodes and their clients on one thread, in virtual time. A seed chooses a story of
//! faults, and decides everything else that could differ between two runs. See "The simulator" in
//! `docs/contributing/testing.md`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test that cannot go on says so by panicking")]

mod backlog;
mod check;
mod client;
mod clock;
mod command;
mod connections;
mod disk;
mod events;
mod exclusive;
mod gossip;
mod history;
mod log;
mod machine;
mod network;
mod node;
mod observations;
mod operator;
mod play;
mod random;
mod seeds;
mod sockets;
mod story;
mod webhook;
mod world;

// The codec of the black-box tests, which shares no code with the broker's. Their crate takes long to build.
#[path = "../../src/codes.rs"]
pub mod codes;
#[path = "../../src/packet.rs"]
pub mod packet;
#[path = "../../src/read.rs"]
pub mod read;

pub use seeds::{Outcome, run, run_all};
pub use story::StoryFamily;
