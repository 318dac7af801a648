//! Authenticates clients, and decides what they may do.

pub mod access;
pub mod identities;

use brokerd_base::{
    BackgroundThread, alarms, blocking, boxed, config, http_client, lower_priority, registry, retain, time,
};
