//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use super::export::{ONLY_JOBS, export_with_jobs};
