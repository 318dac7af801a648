//! The theme `backlog`: a shared group with slow consumers and nearly full queues, whose members come and go.

mod check;
mod client;
mod plan;
mod play;
mod record;

pub(crate) use plan::{Plan, story};
pub(crate) use play::play;
pub(crate) use record::Record;
