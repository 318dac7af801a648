//! The broker as a library, for its program and for tests that run several nodes in one process.
//! `docs/contributing/modules.md` lists the crates and modules, and their permitted imports.

pub mod broker;
pub mod cli;
mod compat;
pub mod otel;
pub mod program;
pub mod sys;

pub use compat::*;
