//! Message traffic: the plan, the threads that run it, and the outcome.

mod deliveries;
mod late_acks;
mod outcome;
mod plan;
mod publisher;
mod run;
mod shard;
mod state;
mod summary;

pub(crate) use plan::{Filter, FilterLayout, Pace, StopCondition, TrafficPlan};
pub(crate) use run::{pause, run};
pub(crate) use summary::summary;
