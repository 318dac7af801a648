//! The cluster parts of several nodes in one process, over real loopback streams. The tests supply gossip.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod flood;
mod groups;
mod join_and_leave;
mod large_requests;
mod late_requests;
mod links;
mod messages;
mod node;
mod releases;
mod repair;
mod retained;
mod sealed;
mod shutdown;
mod storm;
