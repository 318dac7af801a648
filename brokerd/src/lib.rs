//! The broker as a library, for its program and for tests that run several nodes in one process.
//! `docs/contributing/architecture.md` lists the modules and their permitted imports.

pub mod admin;
pub mod bridges;
pub mod broker;
pub mod cli;
pub mod doctor;
pub mod drain;
pub mod health;
pub mod http;
pub mod otel;
pub mod program;
pub mod sys;

pub use brokerd_access::{access, identities};
pub use brokerd_base::{
    alarms, audit, config, datadir, limits, metrics, notify, overload, registry, retain, router, rulebook, shutdown,
    sockets, telemetry, tickets, time, trace,
};
pub use brokerd_cluster::cluster;
pub use brokerd_engine::{listener, transport, worker};
pub use brokerd_handoff::handoff;

use brokerd_base::{BackgroundThread, blocking, boxed, http_client};
