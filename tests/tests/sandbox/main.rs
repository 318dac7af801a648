#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cluster;
mod exclusive;
mod histories;
mod owners;
mod partitions;
mod replay;
mod sessions;
mod shared;
mod takeover;
