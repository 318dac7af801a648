//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use super::export::{export_delayed, export_replica};
pub use super::moving_jobs::{export_jobs, outbox_rows};
