//! Paths and names of released versions. New code uses the items as they are declared.

pub use crate::CompileError as Mistake;
