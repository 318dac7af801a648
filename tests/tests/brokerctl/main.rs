#![allow(clippy::unwrap_used, clippy::expect_used)]

mod backups;
mod bench;
mod bridges;
mod cluster;
mod data;
mod lists;
mod migrate;
mod names;
mod one_node;
mod retainer;
mod rules;
mod sessions;
mod terminal;
mod topics;
mod trace;
mod users;
