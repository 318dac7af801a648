//! What the clients have done and seen.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use guarantees::{Guarantee, Violation};

use crate::clock::{self, Millis};

/// The payload of a message is its index in [`Observations::messages`].
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(crate) publisher: String,
    pub(crate) is_publisher_persistent: bool,
    /// How often its publisher had changed nodes.
    pub(crate) publisher_moves: u32,
    /// The same at its acknowledgement. A message that is sent again may go through another node.
    pub(crate) moves_at_acknowledgement: u32,
    pub(crate) kind: Kind,
    pub(crate) qos: u8,
    pub(crate) sent_at: Millis,
    /// When PUBACK or PUBREC reported success. For a will, when CONNACK did.
    pub(crate) acknowledged_at: Option<Millis>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    Retained,
    Delayed,
    Will,
}

/// A subscription of one client, or a shared one.
#[derive(Debug, Default)]
pub(crate) struct Subscription {
    pub(crate) confirmed_at: Option<Millis>,
    pub(crate) arrivals: Vec<Arrival>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(crate) message: usize,
    pub(crate) at: Millis,
    /// How often its client had changed nodes.
    pub(crate) moves: u32,
    pub(crate) qos: u8,
    pub(crate) has_dup_flag: bool,
}

/// The name of the shared subscription. It gets neither wills nor delayed messages.
pub(crate) const GROUP: &str = "group";

#[derive(Debug, Default)]
pub(crate) struct Observations {
    pub(crate) lacks_replicas: bool,
    pub(crate) messages: Vec<Message>,
    pub(crate) subscriptions: BTreeMap<String, Subscription>,
    /// The wills of the last connections of clients that never return.
    pub(crate) due_wills: Vec<usize>,
    /// Messages, each with a subscription that may miss it.
    pub(crate) excused: BTreeSet<(usize, String)>,
    /// The retained message that each node had at the end.
    pub(crate) retained: BTreeMap<usize, Option<usize>>,
    /// From the failure of one node to that of a second one, if the first failover may not have ended by then.
    pub(crate) double_faults: Vec<Range<Millis>>,
    /// From the start of a partition until a node without replicas has stopped in it.
    pub(crate) partitions_before_stops: Vec<Range<Millis>>,
    /// The partitions of a cluster without replicas, each until the recovery.
    pub(crate) partitions: Vec<Range<Millis>>,
    /// From a failure that may have taken both copies of the history until the recovery.
    pub(crate) history_outage: Option<Range<Millis>>,
    /// At least this many deliveries were acknowledged without a write.
    pub(crate) unwritten: u64,
    /// The theme `backlog` has its own clients and checker.
    pub(crate) backlog: crate::backlog::Record,
    pub(crate) ledger: crate::operator::Ledger,
    /// Violations that were detected during the run.
    pub(crate) violations: Vec<Violation>,
}

impl Observations {
    pub(crate) fn report(&mut self, guarantee: Guarantee, text: &str) {
        tracing::error!(?guarantee, "{text}");
        self.violations.push(Violation { guarantee, text: format!("at {}, {text}", clock::seconds(clock::now())) });
    }
}
