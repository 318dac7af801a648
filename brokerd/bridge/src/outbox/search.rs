//! Guesses which waiting message the target will accept, while it refuses the first ones. The topics of one bad device
//! resemble each other, so the best guess is a topic that has worked, and the next best is the most different one.

use std::collections::HashSet;

use mqtt::{Message, PacketId};

use super::{Outbox, RejectionEvidence};
use crate::WINDOW;
use crate::envelope::topic_hash;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Strategy {
    GoodTopic,
    MostDifferent,
    /// Of any topic, because the bad messages may differ from the good ones only in their payloads.
    Newest,
}

/// Chooses a message behind the window.
#[derive(Debug)]
pub struct Search {
    strategy: Strategy,
    last_received: Option<PacketId>,
    known_ids: HashSet<u128>,
    /// Topics with an earlier message that is unfinished.
    pending_topics: HashSet<u64>,
    good_topics: HashSet<u64>,
    /// Sorted.
    failed_topics: Vec<Vec<u8>>,
}

impl Outbox {
    pub(super) fn search(&self, strategy: Strategy) -> Search {
        let held = || self.entries.iter();
        let ahead = self.sent_ahead.keys().chain(self.tried_ahead.keys()).chain(self.superseded.keys());
        let ids = held().map(|entry| entry.envelope.id).chain(ahead.copied());
        let failed = held().filter(|entry| entry.evidence != RejectionEvidence::None || entry.strikes > 0);
        let failed = failed
            .map(|entry| entry.envelope.message.topic_bytes())
            .chain(self.tried_ahead.values().map(|(_, topic)| topic.as_bytes()));
        let mut failed_topics: Vec<_> = failed.map(<[u8]>::to_vec).collect();
        failed_topics.sort_unstable();
        Search {
            strategy,
            last_received: self.last_received,
            known_ids: ids.collect(),
            pending_topics: held()
                .map(|entry| entry.topic_key)
                .chain(self.tried_ahead.values().map(|(key, _)| *key))
                .collect(),
            good_topics: self.good_topics.clone(),
            failed_topics,
        }
    }
}

impl Search {
    /// The first message with the lowest rank wins, and rank 0 ends the search. At rank `u32::MAX`, the last one wins.
    #[must_use]
    pub fn rank(&self, in_flight: Option<PacketId>, id: u128, message: &Message) -> Option<u32> {
        // The queue may not have read the acknowledgements of earlier messages yet.
        let is_behind =
            |(id, last): (PacketId, PacketId)| (1..=WINDOW + 1).contains(&id.get().wrapping_sub(last.get()));
        if !in_flight.zip(self.last_received).is_none_or(is_behind) || self.known_ids.contains(&id) {
            return None;
        }
        match self.strategy {
            Strategy::Newest => Some(u32::MAX),
            _ if self.pending_topics.contains(&topic_hash(message)) => None,
            Strategy::GoodTopic => self.good_topics.contains(&topic_hash(message)).then_some(0),
            Strategy::MostDifferent => Some(self.similarity(message)),
        }
    }

    /// Whether the chosen message is the first of its topic, so that it need not be sent again in its turn.
    #[must_use]
    pub fn keeps_order(&self) -> bool {
        self.strategy != Strategy::Newest
    }

    /// 0 for a good topic. Otherwise the value grows with the longest prefix that the topic shares with a failed topic.
    pub(super) fn similarity(&self, message: &Message) -> u32 {
        if self.good_topics.contains(&topic_hash(message)) {
            return 0;
        }
        let topic = message.topic_bytes();
        let at = self.failed_topics.partition_point(|failed| &**failed < topic);
        let neighbours = self.failed_topics.iter().skip(at.saturating_sub(1)).take(2);
        let shared = neighbours.map(|failed| failed.iter().zip(topic).take_while(|(a, b)| a == b).count());
        1 + shared.max().unwrap_or(0) as u32
    }
}
