//! Authenticates clients, and decides what they may do.

pub mod auth;
pub mod identities;
