//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::front::overflow::{allow_overflow, find_unwritten, has_overflow, has_unwritten_delayed};
pub use crate::reserve::adds_only_unrepeatable;
