//! The sessions of a worker and tables beside them. Independent of the store, peers and rules.

pub(super) mod access;
pub(super) mod arrival;
pub(super) mod barriers;
pub(super) mod buffers;
pub(super) mod connected;
pub(super) mod connection;
pub(super) mod entry;
pub(super) mod event_order;
pub(super) mod gaps;
pub(super) mod history;
pub(super) mod ids;
pub(super) mod offline;
pub(super) mod partials;
pub(super) mod paused;
pub(super) mod promptness;
pub(super) mod replays;
pub(super) mod seen;
pub(super) mod table;
pub(super) mod timers;
pub(super) mod watermarks;
