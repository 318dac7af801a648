//! Paths of released versions. New code uses the items where they are declared.

pub use crate::auth as access;
