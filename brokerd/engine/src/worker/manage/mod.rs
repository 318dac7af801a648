//! The methods of `Workers` for operators, bridges and the cluster. They process a limited number of sessions per turn.

pub(crate) mod bridges;
pub(crate) mod by_client_id;
pub(crate) mod client_details;
pub(crate) mod cluster;
pub(crate) mod delayed;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod failover;
pub(crate) mod history;
pub(crate) mod import;
pub(crate) mod late_refusals;
pub(crate) mod publish;
pub(crate) mod query;
pub(crate) mod queue_totals;
pub(crate) mod reconfigure;
pub(crate) mod redirect_clients;
pub(crate) mod restore;
pub(crate) mod retained;
pub(crate) mod review;
pub(crate) mod sparkplug_samples;
pub(crate) mod subscribe;
pub(crate) mod superseded;
pub(crate) mod tenant_data;
pub(crate) mod tenants;
pub mod view;
pub(crate) mod watch_topics;
