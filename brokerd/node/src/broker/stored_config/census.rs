//! Whether the nodes that have checked a change have seen all messages that it could delete. A node without the queue
//! reports no loss, so the absence of losses proves nothing.

use std::collections::BTreeSet;

use super::check::{Verdict, session_of};
use super::edits::Draft;

pub(super) struct Census {
    /// The members that were not asked, and may have messages.
    absent: Vec<String>,
    is_any_paused: bool,
    /// The units whose messages have all been counted.
    counted: BTreeSet<String>,
    at_risk: BTreeSet<String>,
}

impl Census {
    /// Without a failover, an absent node can have a second queue of a bridge that runs on another node.
    pub(super) fn new<'v>(
        verdicts: impl Iterator<Item = &'v Verdict>,
        absent: Vec<String>,
        has_failover: bool,
    ) -> Self {
        let mut census = Self { absent, is_any_paused: false, counted: BTreeSet::new(), at_risk: BTreeSet::new() };
        for verdict in verdicts {
            census.is_any_paused |= verdict.is_paused;
            census.at_risk.extend(verdict.at_risk.iter().cloned());
            if has_failover || census.absent.is_empty() {
                census.counted.extend(verdict.held.iter().cloned());
            }
        }
        census
    }

    fn is_complete(&self) -> bool {
        self.absent.is_empty() && !self.is_any_paused
    }

    /// Messages that are out of reach would survive their deletion, and go to a later bridge or history of the same name.
    pub(super) fn why_not_deletable(&self, unit: &str, draft: &Draft) -> Option<String> {
        if !draft.deletes_data || session_of(unit).is_none() || self.counted.contains(unit) || self.is_complete() {
            return None;
        }
        let cause = match self.absent.join(", ") {
            nodes if nodes.is_empty() => "the cluster waits for a failover or a majority: try again".to_owned(),
            nodes => format!("a node that is down may have its messages: start {nodes}, wait for the failover"),
        };
        Some(format!("{unit}: {cause}, or keep the messages with `brokerctl conf unset {unit}`"))
    }

    pub(super) fn may_lose_uncounted(&self, unit: &str, draft: &Draft) -> bool {
        let may_have_kept_queue = draft.old.number() > 0 && !draft.old.is_deleted() && !self.is_complete();
        // A stored unit has a queue. If no node has reported it, it is on its way between two of them.
        let may_have_queue = draft.old.value().is_some() || may_have_kept_queue;
        may_have_queue && self.at_risk.contains(unit) && !self.counted.contains(unit)
    }
}
