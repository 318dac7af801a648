//! Paths and names of released versions. New code uses the items as they are declared.

pub use crate::owner_warning as stranger;
