//! When a worker wakes up by itself.

use std::sync::Arc;

use brokerd_base::registry::Epoch;
use mqtt::Time;

pub(crate) struct Wakeup {
    pub(crate) until: Time,
    pub(crate) has_begun: bool,
    /// Whether timers and clients wait for an import.
    pub(crate) is_importing: bool,
    /// The connections that restored sessions had. Their last events wait for the end of the start or import.
    pub(crate) interrupted: Vec<(Arc<str>, Epoch)>,
    /// When the next sweep is due, and the slot where it continues.
    pub(crate) sweep: (Time, u32),
    /// The last pause of this node that the worker has handled.
    pub(crate) last_pause: u64,
}

impl Wakeup {
    pub(crate) const fn runs_timers(&self) -> bool {
        self.has_begun && !self.is_importing
    }
}

impl Default for Wakeup {
    fn default() -> Self {
        Self {
            until: Time(0),
            has_begun: false,
            is_importing: false,
            interrupted: Vec::new(),
            sweep: (Time(0), 0),
            last_pause: 0,
        }
    }
}
