//! The peers that have sent the latest wills, delayed messages and last events. Other nodes repeat those
//! whose sender has failed.

use std::collections::BTreeMap;

use brokerd_base::registry::is_delayed;
use mqtt::MessageId;

/// The name and generation of a peer.
type Process = (std::sync::Arc<str>, u64);

/// A will and an event for each will that a node remembers as a duplicate. It publishes an older will like a new one.
const MIN_REMEMBERED: usize = 2 * 65_536;

#[derive(Default)]
pub(crate) struct WillSenders {
    newer: BTreeMap<MessageId, Process>,
    older: BTreeMap<MessageId, Process>,
}

impl WillSenders {
    pub(crate) fn record(&mut self, id: MessageId, sender: Process) {
        if self.newer.len() >= MIN_REMEMBERED {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(id, sender);
    }

    /// A planned stop completes its broadcasts, but may end before it has withdrawn them. It leaves an unconfirmed delayed
    /// message to its row.
    pub(crate) fn forget(&mut self, stopped: &Process) {
        self.newer.retain(|id, sender| sender != stopped || is_delayed(*id));
        self.older.retain(|id, sender| sender != stopped || is_delayed(*id));
    }

    pub(crate) fn get(&self, id: MessageId) -> Option<Process> {
        self.newer.get(&id).or_else(|| self.older.get(&id)).cloned()
    }
}
