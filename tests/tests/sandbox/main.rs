#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cluster;
mod database_owners;
mod exclusive;
mod group_backlog;
mod large_messages;
mod owners;
mod partitions;
mod replay;
mod sessions;
mod shared;
mod stories;
mod takeover;
