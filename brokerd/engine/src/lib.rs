//! Listeners, transports, and the workers that own connections and sessions.

pub mod listener;
pub mod transport;
pub mod worker;

use brokerd_access::access;
use brokerd_base::{
    BackgroundThread, alarms, blocking, boxed, config, limits, metrics, overload, registry, retain, router, rulebook,
    sockets, tickets, time, trace,
};
