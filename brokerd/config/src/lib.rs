//! The configuration has its own crate because no message passes it. A build from source optimizes it less.

pub mod config;
