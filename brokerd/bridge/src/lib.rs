//! The logic of a bridge. Events and time go into a [`Machine`], and [`Action`]s come out. It performs no I/O and reads no
//! clock, so a seed replays any history.
//!
//! A bridge has three peers. The *queue* is its persistent session in this broker. The *target* is the other side. The
//! *dead-letter queue* is a second session, for messages that were rejected. The machine acknowledges a message in the
//! queue only when the target has accepted it, or when the dead-letter queue has stored it. So a crash can repeat a
//! message, but cannot lose one.

mod action;
mod dead_letters;
mod envelope;
mod failed_input;
mod failure;
mod inbox;
mod loop_marker;
mod machine;
mod outbox;
mod settings;
mod subscriptions;
#[cfg(test)]
mod tests;
mod timers;

pub use action::{Action, Delivered, Note, Outgoing};
pub use dead_letters::{DeadLetter, Retry};
pub use envelope::{Envelope, uuid};
pub use failed_input::FailedInput;
pub use failure::{Failure, Kind};
pub use inbox::Incoming;
pub use loop_marker::{Marks, inherit_marks};
pub use machine::{Counters, Health, Machine, QueueLength};
pub use outbox::Search;
pub use outbox::{AheadSearch, QueueRequest};
pub use settings::{Direction, LocalTerms, Settings, Terms, WINDOW};
