//! The alarm of a node that refuses persistent sessions because it lacks other nodes.

use std::time::Instant;

use super::absent::LOOK;
use crate::alarms::{Description, Found};
use crate::cluster::members::core::Core;
use crate::registry::Quorum;

/// More names would make the alarm unreadable. `cluster status` lists them all.
const MAX_NAMES: usize = 4;

impl Core {
    pub(super) fn report_quorum(&self, now: Instant) {
        let found = self.lacking_quorum().map(|found| found.after(self.parts.settings.peer_timeout));
        self.parts.alarms.report("quorum", found.into_iter().collect(), now);
    }

    fn lacking_quorum(&self) -> Option<Found> {
        let refused = match self.steady_quorum() {
            Quorum::Complete | Quorum::Covered => return None,
            Quorum::Incomplete => "persistent sessions that no reachable node has",
            Quorum::Minority => "persistent sessions that it does not have itself",
        };
        let mut missing = self.all_peers();
        missing.retain(|peer| peer.is_counted() && peer.standing.lock().down_since.is_some());
        let names: Vec<&str> = missing.iter().take(MAX_NAMES).map(|peer| &*peer.name).collect();
        let more = if missing.len() > MAX_NAMES { " and others" } else { "" };
        let what = Description::new(
            format!("this node refuses {refused}, because they may be on `{}`{more}", names.join("`, `")),
            "Start those nodes or repair the network. `brokerctl cluster force-leave NAME` removes a node that is gone \
             for good, and gives up its sessions that have no replica.",
        )
        .field("missing_nodes", missing.len());
        (!names.is_empty()).then(|| Found::critical("no_quorum", &self.parts.identity.node, what, LOOK))
    }
}
