//! One node as its operator sees it: access, configuration, transports, limits, and what it reports.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod access;
mod bridges;
mod config;
mod embed;
mod exhaustion;
mod overload;
mod prometheus;
mod reload;
mod rules;
mod shutdown;
mod sys;
mod time;
mod transport;
