//! Clusters of real processes: discovery, shared state, and node failures.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod bans;
mod basic;
mod bridges;
mod churn;
mod client_rules;
mod discovery;
mod drain;
mod event_rules;
mod identities;
mod kill_one_node;
mod kill_wills;
mod large;
mod late_clock;
mod offline_members;
mod old_wills;
mod otel;
mod presence;
mod retain;
mod rolling_restart;
mod routes_storm;
mod rules_stored;
mod secrets;
mod tickets;
mod troubles;
mod versions;
