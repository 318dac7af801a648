//! The peers that have sent the latest wills and last events. A holder repeats those whose sender has failed.

use std::collections::BTreeMap;

use mqtt::MessageId;

use super::full_disk::Process;

/// No fewer than a node remembers as duplicates. It publishes an older will like a new one.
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

    pub(crate) fn get(&self, id: MessageId) -> Option<Process> {
        self.newer.get(&id).or_else(|| self.older.get(&id)).cloned()
    }
}
