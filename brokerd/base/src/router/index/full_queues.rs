//! The filters of full queues that refuse messages. They are rows like those of subscriptions, so every node knows them.

use super::{Index, Matches, SHARDS, add_matches};
use crate::router::PeerSet;

/// These filters have their own shard, so that one load tells whether there are any.
pub(super) const FULL_QUEUE_SHARD: usize = SHARDS + 1;
const PREFIX: &str = "$full-queue/";
const STORE_PREFIX: &str = "$full-queue/store/";
/// Matches every topic, for a store that refuses more filters than it can announce.
pub const ANY_FULL_STORE_FILTER: &str = "$full-queue/store/#";

/// The row for a subscription to `filter`. It always has a wildcard, because peers keep only such rows as text.
#[must_use]
pub fn full_queue_filter(filter: &str) -> String {
    // A wildcard at the beginning matches no topic that begins with `$` [MQTT-4.7.2-1].
    let level = if filter.starts_with(['+', '#']) { "-" } else { "+" };
    format!("{PREFIX}{level}/{filter}")
}

/// The row for a subscription whose store refuses messages. [`Index::full_queues`] does not find it.
#[must_use]
pub fn full_store_filter(filter: &str) -> String {
    full_queue_filter(filter).replacen(PREFIX, STORE_PREFIX, 1)
}

/// The row which says that a node has its rows of [`full_store_filter`] because its store has failed.
#[must_use]
pub fn failed_store_filter() -> String {
    format!("{PREFIX}failed/+/store")
}

impl Index {
    /// The peers with a row of [`full_store_filter`] that matches a topic.
    #[must_use]
    pub fn full_stores(&self, topic: &str) -> PeerSet {
        let mut found = Matches::default();
        self.find_rows(STORE_PREFIX, topic, &mut found);
        found.remote
    }
}

/// Whether this filter was made by [`full_store_filter`].
#[must_use]
pub fn is_full_store_filter(filter: &str) -> bool {
    filter.starts_with(STORE_PREFIX)
}

/// Whether this filter was made by [`full_queue_filter`] or `full_store_filter`.
#[must_use]
#[inline]
pub fn is_full_queue_filter(filter: &str) -> bool {
    filter.starts_with(PREFIX)
}

impl Index {
    #[must_use]
    #[inline]
    pub fn has_full_queues(&self) -> bool {
        self.wildcard[FULL_QUEUE_SHARD].entries() > 0
    }

    /// Finds the sessions and peers whose full queues would get a message.
    pub fn full_queues(&self, topic: &str, found: &mut Matches) {
        self.find_rows(PREFIX, topic, found);
    }

    fn find_rows(&self, prefix: &str, topic: &str, found: &mut Matches) {
        let level = if topic.starts_with('$') { "$" } else { "-" };
        if let Some(rows) = self.wildcard[FULL_QUEUE_SHARD].read() {
            rows.matches(&format!("{prefix}{level}/{topic}"), |row| add_matches(row, found));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::router::PeerSlot;

    #[test]
    fn full_queue_refuses_the_topics_of_its_filter() {
        for (filter, refused, accepted) in
            [("a/b", "a/b", "a"), ("a/#", "a", "b"), ("#", "a/b", "$x/a"), ("+/a", "b/a", "a"), ("$x/#", "$x/a", "x/a")]
        {
            let (index, filter) = (Index::default(), full_queue_filter(filter));
            assert!(!index.has_full_queues());
            index.add_remote(&filter, PeerSlot(3));
            let finds = |topic| {
                let mut found = Matches::default();
                index.full_queues(topic, &mut found);
                found.remote.contains(PeerSlot(3))
            };
            assert!(index.has_full_queues() && finds(refused) && !finds(accepted), "{filter}");
            index.clear_remote(PeerSlot(3));
            assert!(!index.has_full_queues(), "{filter}");
        }
    }
}
