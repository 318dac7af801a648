//! Each persistent session is in one store, each store has at most one owner, and only a majority changes that.
//! `docs/contributing/failover.md` explains the design. This crate opens no socket and no file: see [`handoff::Host`] and
//! [`handoff::Network`].

pub mod handoff;

use brokerd_base::{alarms, blocking, boxed, metrics, registry, router, time};
