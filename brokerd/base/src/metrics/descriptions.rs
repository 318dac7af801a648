//! The descriptions of all metrics that a node shows, including those of other modules.

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::metrics::Counter;

const STORE_COUNTERS: &[(&str, &str)] = &[
    ("store.commits", "Commits to the store"),
    ("store.commits.microseconds", "Total time spent on commits"),
    ("store.commits.retried", "Commits retried"),
    ("store.batches", "Batches of changes submitted to the store"),
    ("store.batches.failed", "Batches that the store failed to write"),
    ("store.batches.refused_full_queue", "Batches refused because the store's queue was full"),
    ("store.batches.refused_no_room", "Batches partly or fully rejected because the store was full"),
    ("store.changes", "Changes submitted to the store"),
    ("store.sessions.fenced", "Sessions whose changes the store refused because another node owns them"),
    ("store.records.quarantined", "Unreadable records quarantined"),
];

const GAUGES: &[(&str, &str)] = &[
    ("connections.count", "Sessions, connected or not"),
    ("live_connections.count", "Connected clients"),
    ("sessions.count", "Sessions, connected or not"),
    ("subscriptions.count", "Subscriptions of clients on this node"),
    ("topics.count", "Topic filters with a subscriber on this node"),
    ("routes.count", "Topic filters with a subscriber on this node"),
    ("retained.count", "Retained messages"),
    ("retained.deletions.count", "Tombstones for deleted retained messages"),
    (
        "retained.deletions.unremembered",
        "Deleted retained messages that have no tombstone because the tombstone limit was reached",
    ),
    ("delayed.count", "Delayed messages waiting to be published"),
    ("queues.used.bytes", "Size of the messages that wait for persistent sessions and bridges"),
    ("queues.quota.bytes", "Space that these messages may take; the largest queue is full before they have all of it"),
    ("memory.used.bytes", "Memory used by this process"),
    ("memory.limit.bytes", "Memory available to this process, on the machine or in its container"),
    ("subscriptions.shared.count", "Members of shared subscriptions on this node"),
    ("alarms.count", "Active alarms"),
    ("cluster.members.up.count", "Members that are up, including this node"),
    ("cluster.members.down.count", "Members that are down"),
    ("cluster.claims.count", "Client ids and exclusive filters whose owner this node knows"),
    ("cluster.gossip.keys.count", "Keys in the gossip state"),
    ("cluster.links.open.count", "Nodes with both links open"),
    ("cluster.link.silence.milliseconds", "Longest time since this node last heard from a peer"),
    ("cluster.routes.lag", "Maximum lag of any node, in route changes"),
    ("cluster.queue.messages", "Messages queued for other nodes or awaiting their acknowledgement"),
    ("cluster.queue.bytes", "Size of the messages in cluster.queue.messages"),
    ("cluster.away.messages", "Messages held only on this node for sessions on failed nodes"),
    ("cluster.backlog.messages", "Messages that waited for a node while it was down, and are now on their way to it"),
    ("cluster.unstored.messages", "Messages that this node keeps until a node whose store was down has stored them"),
    ("store.pending.changes", "Changes waiting to be written to the store"),
    ("store.pending.bytes", "Size of the changes in store.pending.changes"),
    ("store.copies", "Other nodes with a complete replica of this node's sessions"),
    ("store.disk.bytes", "Size of the store on disk"),
    ("store.disk.free.bytes", "Free space on the disk of the store, including the reserve"),
    ("store.messages.shared", "Messages stored once for several sessions"),
];

/// Every metric: its name, whether it is a counter, and its description.
pub fn all_metrics() -> impl Iterator<Item = (&'static str, bool, &'static str)> {
    let counters =
        Counter::ALL.iter().map(|counter| (counter.name(), counter.help())).chain(STORE_COUNTERS.iter().copied());
    counters.map(|(name, help)| (name, true, help)).chain(GAUGES.iter().map(|(name, help)| (*name, false, *help)))
}

/// The description of a metric; empty if the metric is unknown.
#[must_use]
pub fn help(name: &str) -> &'static str {
    static ALL: LazyLock<HashMap<&str, &str>> =
        LazyLock::new(|| all_metrics().map(|(name, _, help)| (name, help)).collect());
    ALL.get(name).copied().unwrap_or_default()
}
