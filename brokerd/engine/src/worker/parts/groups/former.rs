//! The groups that sessions have left with unacknowledged jobs. A job names only the serial of its subscription, so it
//! could not return to its group without this table.

use std::collections::{BTreeMap, BTreeSet};

use mqtt::session::Granted;

use crate::worker::sessions::table::SessionHandle;

/// Sessions are identified by slot, so that those that have moved cannot pile up. A session has at most one
/// subscription here for each message of its window.
#[derive(Default)]
pub(crate) struct FormerGroups(BTreeMap<u32, (SessionHandle, Vec<Granted>)>);

impl FormerGroups {
    /// Adds ended subscriptions, and forgets all whose serial is not in `unacknowledged`.
    pub(crate) fn add(&mut self, session: SessionHandle, ended: &[Granted], unacknowledged: &BTreeSet<u32>) {
        let mut groups = self.take(session);
        groups.extend_from_slice(ended);
        groups.retain(|granted| unacknowledged.contains(&granted.serial));
        if !groups.is_empty() {
            self.0.insert(session.slot, (session, groups));
        }
    }

    pub(crate) fn take(&mut self, session: SessionHandle) -> Vec<Granted> {
        match self.0.remove(&session.slot) {
            Some((owner, groups)) if owner == session => groups,
            _ => Vec::new(),
        }
    }
}
