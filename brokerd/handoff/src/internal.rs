//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::last_jobs::replicate_last_jobs;
