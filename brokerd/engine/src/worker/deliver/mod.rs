//! Delivers messages to all receivers: sessions of this worker, other workers, and peers.

pub(super) mod after_crash;
pub(super) mod delayed;
mod event_rules;
pub(super) mod flush;
pub(super) mod groups;
pub(super) mod here;
pub(super) mod members;
pub(super) mod message_traces;
mod outbox;
mod partition;
pub(super) mod passing;
pub(super) mod presence;
pub(super) mod publish;
pub(super) mod redistribute;
pub(super) mod retained;
pub(super) mod route;
pub(super) mod traced;
pub(super) mod undecided;
pub(super) mod wills;
pub(super) mod with_rules;
