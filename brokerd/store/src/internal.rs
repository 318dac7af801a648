//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::front::overflow::{allow_overflow, has_overflow};
pub use crate::reserve::adds_only_unrepeatable;
