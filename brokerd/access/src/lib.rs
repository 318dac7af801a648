//! Authenticates clients, and decides what they may do.

pub mod auth;
mod compat;
pub mod identities;

pub use compat::*;
