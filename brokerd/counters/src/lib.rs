//! The list of a node's counters. It depends on nothing, so that every crate can count.

#[doc(hidden)]
pub mod internal;
