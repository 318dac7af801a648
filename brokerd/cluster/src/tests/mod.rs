//! The cluster parts of several nodes in one process, over real loopback streams. The tests supply gossip.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod farewell;
mod flood;
mod groups;
mod late;
mod links;
mod long;
mod messages;
mod node;
mod repair;
mod retained;
mod sealed;
mod storm;
mod turnover;
