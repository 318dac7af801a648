//! When a worker wakes up by itself.

use mqtt::Time;

pub(crate) struct Wakeup {
    pub(crate) until: Time,
    pub(crate) has_begun: bool,
    /// When the next sweep is due, and the slot where it continues.
    pub(crate) sweep: (Time, u32),
    /// The last pause of this node that the worker has handled.
    pub(crate) last_pause: u64,
}

impl Default for Wakeup {
    fn default() -> Self {
        Self { until: Time(0), has_begun: false, sweep: (Time(0), 0), last_pause: 0 }
    }
}
