//! The sessions of a worker and tables beside them. Independent of the store, peers and rules.

pub(crate) mod access;
pub(crate) mod ack_latency;
pub(crate) mod barriers;
pub(crate) mod buffers;
pub(crate) mod connected;
pub(crate) mod connection;
pub(crate) mod entry;
pub(crate) mod history;
pub(crate) mod ids;
pub(crate) mod message_history;
pub(crate) mod offline;
pub(crate) mod partials;
pub(crate) mod paused;
pub(crate) mod publish_rhythm;
pub(crate) mod replays;
pub(crate) mod side_lists;
pub(crate) mod table;
pub(crate) mod timers;
