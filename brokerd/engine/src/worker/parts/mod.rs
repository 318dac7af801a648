//! The parts of a worker. Each owns its state, and knows neither `Shard` nor the mailboxes. A part takes what it needs
//! as arguments, and returns what the worker has to do.

pub(crate) mod authorizer;
pub(crate) mod backpressure;
pub(crate) mod births;
pub(crate) mod clean_will_rows;
pub(crate) mod client_log;
pub(crate) mod connection_log;
pub(crate) mod delayed;
pub(crate) mod exclusives;
pub(crate) mod fan_outs;
pub(crate) mod groups;
pub(crate) mod history_filters;
pub(crate) mod indexing;
pub(crate) mod intake;
pub(crate) mod message_events;
pub(crate) mod outbox;
pub(crate) mod paging;
pub(crate) mod presence;
pub(crate) mod queue_age;
pub(crate) mod queue_shares;
pub(crate) mod queue_space;
pub(crate) mod queued_wills;
pub(crate) mod refused_filters;
pub(crate) mod route_plan;
pub(crate) mod rule_runner;
pub(crate) mod segments;
pub(crate) mod sent_wills;
pub(crate) mod session_eviction;
pub(crate) mod sources;
pub(crate) mod takeover;
pub(crate) mod tenants;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod tracer;
pub(crate) mod unsaved_drops;
