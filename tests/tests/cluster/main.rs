//! Clusters of real processes: discovery, shared state, and node failures.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod alarms;
mod bans;
mod basic;
mod bridges;
mod churn;
mod client_rules;
mod clock_skew;
mod discovery;
mod drain;
mod event_rules;
mod identities;
mod kill_one_node;
mod kill_wills;
mod large;
mod offline_members;
mod otel;
mod presence;
mod retain;
mod rolling_restart;
mod routes_storm;
mod rules_stored;
mod secrets;
mod stale_wills;
mod tenant_limits;
mod tickets;
