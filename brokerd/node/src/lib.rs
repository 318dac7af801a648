//! A whole node: builds and connects the other crates, reloads them, and stops them.

pub mod broker;
pub mod cli;
pub mod defaults;
mod otel;
pub mod program;
pub mod sys;
