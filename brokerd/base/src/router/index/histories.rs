//! The filters that a node has only for its histories. They are rows like those of subscriptions, so every node knows them.

use super::row::Row;
use super::{Index, SHARDS};
use crate::router::{PeerSet, PeerSlot};

/// Every node with a history has this route. No client may use `$rule`, and no history has `$` in its name.
pub const ANY_HISTORY_FILTER: &str = "$rule/$history/$any";
const PREFIX: &str = "$rule/$history/$only/";

/// The row which says that no other session of its node subscribes to `filter`.
#[must_use]
pub fn only_history_filter(filter: &str) -> String {
    // A wildcard at the beginning matches no topic that begins with `$` [MQTT-4.7.2-1].
    let level = if filter.starts_with(['+', '#']) { "-" } else { "+" };
    format!("{PREFIX}{level}/{filter}")
}

impl Index {
    /// Those of `peers` that want this topic only for their histories. Shared groups do not count.
    #[must_use]
    pub fn peers_with_only_histories(&self, topic: &str, peers: PeerSet) -> PeerSet {
        let candidates = peers.intersection(self.holders(ANY_HISTORY_FILTER).1);
        if candidates.is_empty() {
            return candidates;
        }
        let level = if topic.starts_with('$') { "$" } else { "-" };
        let marked_topic = format!("{PREFIX}{level}/{topic}");
        let has_only_histories = |peer: &PeerSlot| {
            let marked = self.count_routes(&marked_topic, *peer);
            marked > 0 && marked == self.count_routes(topic, *peer)
        };
        candidates.iter().filter(has_only_histories).fold(PeerSet::default(), PeerSet::with)
    }

    /// How many filters of a peer match a topic.
    fn count_routes(&self, topic: &str, peer: PeerSlot) -> usize {
        let mut count = usize::from(self.holders(topic).1.contains(peer));
        for shard in [self.level_shard(topic), &self.wildcard[SHARDS]] {
            if let Some(rows) = shard.read() {
                rows.matches(topic, |row: &Row| count += usize::from(row.remote().contains(peer)));
            }
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_other_route_makes_a_message_matter() {
        let (index, peer) = (Index::default(), PeerSlot(3));
        for filter in [ANY_HISTORY_FILTER, "#", &only_history_filter("#"), "valves/+", "$SYS/#"] {
            index.add_remote(filter, peer);
        }
        let is_only_history = |topic| !index.peers_with_only_histories(topic, PeerSet::default().with(peer)).is_empty();
        assert_eq!(["cameras/1", "valves/1", "$SYS/a", "$x"].map(is_only_history), [true, false, false, false]);
    }
}
