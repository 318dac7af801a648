//! Remembers since when `sparkplug.aware` has been on. An older certificate may have missed a rebirth, and gives no names.

use std::sync::Arc;

use brokerd_base::datadir::{DataDir, Error};
use brokerd_base::registry::Clock;
use brokerd_engine::worker::Workers;

/// Has a time of the hybrid clock, or [`OFF`]. Only a node that has been aware or restored has it.
const FILE: &str = "sparkplug.brokerd";
const OFF: &str = "off";

/// Call this for a restore. The archive does not show whether its certificates have missed a rebirth.
pub(super) fn distrust_older(data: &DataDir) -> Result<(), Error> {
    data.write(FILE, format!("{OFF}\n").as_bytes())
}

#[derive(Clone)]
pub(super) struct AwareSince {
    pub(super) data: Arc<DataDir>,
    pub(super) clock: Arc<Clock>,
}

impl AwareSince {
    /// Call this at the start, and when a reload changes the key. A node that is aware from its first start on trusts the
    /// certificates of its peers.
    pub(super) fn apply(&self, workers: &Workers, is_aware: bool, is_start: bool) {
        let stored = std::fs::read_to_string(self.data.path().join(FILE)).ok();
        let since = match &stored {
            None if !is_aware => return,
            None if is_start => 0,
            Some(text) if is_start && let Ok(since) = text.trim().parse() => since,
            _ => self.clock.above(0),
        };
        workers.trust_certificates_since(since);
        let text = if is_aware { format!("{since}\n") } else { format!("{OFF}\n") };
        if stored.as_ref() != Some(&text)
            && let Err(error) = self.data.write(FILE, text.as_bytes())
        {
            tracing::warn!(%error, "cannot record `sparkplug.aware`: request a rebirth after the next restart");
        }
    }
}
