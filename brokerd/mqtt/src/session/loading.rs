//! Restores the window and queue of a stored session, first without the bodies. Never sends anything.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use super::entry::Entry;
use super::outbound::Outbound;
use super::queue::{Priorities, Queue};
use super::queue_bound::record_removal;
use super::{CopyId, Delivery, MessageMeta, Outputs};
use crate::MessageId;

impl Outbound {
    pub(super) fn restore(last_seq: u64, messages: impl IntoIterator<Item = MessageMeta>) -> Self {
        let mut outbound = Self { is_stored: true, last_seq, ..Self::default() };
        let unranked = Priorities::default(); // until the bodies reveal the topics
        for message in messages {
            outbound.append(message, None, &unranked);
        }
        outbound
    }

    /// All messages without a PUBREC, those in flight first.
    pub(super) fn entries_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        let in_flight = self.in_flight.iter_mut().filter(|one| !one.is_released).map(|one| &mut one.entry);
        in_flight.chain(self.queue.iter_mut())
    }

    /// Makes the messages up to `last_seq` expire earlier, because they are older than assumed.
    pub(super) fn shorten_expiry(&mut self, millis: u64, last_seq: u64) {
        if let Some(queue) = self.queue.existing() {
            queue.split_at(last_seq.saturating_add(1));
        }
        self.entries_mut().filter(|place| place.seq <= last_seq).for_each(|place| place.shorten_expiry(millis));
    }

    /// Removes duplicates and sorts the messages of each publisher. Those in `model` come first, in its order. Moved
    /// messages get new sequence numbers, because the store sorts by these.
    pub(super) fn dedup_and_sort(&mut self, after: u64, model: &[CopyId], priorities: &Priorities, out: &mut Outputs) {
        // Some bodies are only in the store, under their current numbers. Those messages and earlier ones do not move.
        let fixed = self.queue.iter().filter(|place| place.body.is_none()).map(Entry::last_seq).max();
        let after = after.max(fixed.unwrap_or_default());
        let identity = |place: &Entry| place.body.as_ref().map(Delivery::copy_id).filter(|(id, _)| id.sequence != 0);
        let queued = self.queue.iter().filter(|place| place.seq <= after);
        let earlier = self.in_flight.iter().map(|one| &one.entry).chain(queued);
        let mut known: BTreeSet<CopyId> = earlier.filter_map(identity).collect();
        let mut late = self.queue.extract(|place| place.seq > after);
        late.sort_by_key(|place| place.seq);
        late.retain(|place| {
            let is_news = identity(place).is_none_or(|id| known.insert(id));
            if !is_news {
                record_removal(place, &mut out.changes);
            }
            is_news
        });
        let numbers: Vec<u64> = late.iter().map(|place| place.seq).collect();
        let ranks: BTreeMap<CopyId, usize> = model.iter().copied().zip(0..model.len()).rev().collect();
        late.sort_by_key(|place| identity(place).and_then(|id| ranks.get(&id).copied()).unwrap_or(usize::MAX));
        let order = |place: &Entry| identity(place).map_or_else(MessageId::default, |(id, _)| id);
        let mut last: BTreeMap<(u64, u16), u64> = BTreeMap::new();
        let is_in_order = late.iter().map(order).all(|id| {
            let last = last.entry((id.origin, id.worker)).or_default();
            std::mem::replace(last, id.sequence) <= id.sequence
        });
        if !is_in_order {
            late = sort_per_origin(late, order);
        }
        let unmoved = late.iter().zip(numbers).take_while(|(place, number)| place.seq == *number).count();
        for place in late.iter_mut().skip(unmoved).filter(|place| place.is_stored()) {
            out.changes.push(super::Change::Gone { seq: place.seq });
            self.last_seq += 1;
            place.seq = self.last_seq;
            if let Some(mut delivery) = place.body.clone() {
                // A full store would delete the old entry, and refuse the new one.
                Arc::make_mut(&mut delivery.message).mark_unrepeatable();
                out.changes.push(super::Change::Queued { seq: place.seq, delivery, id: None });
            }
        }
        for place in late {
            let topic = place.body.as_ref().map_or("", |body| body.message.topic());
            let rank = Queue::rank(topic, priorities);
            self.queue.push(place, rank, priorities);
        }
    }
}

/// Moves each late message right before the first later one of the same worker.
///
/// All others keep their relative order. A publisher that changed nodes has messages with two origins, and only their
/// positions keep these in order.
fn sort_per_origin(late: Vec<Entry>, order: impl Fn(&Entry) -> MessageId) -> Vec<Entry> {
    // For each worker, maps a sequence number to the position that its message stays with.
    let mut of_worker: BTreeMap<(u64, u16), BTreeMap<u64, usize>> = BTreeMap::new();
    let key = |(at, place): (usize, Entry)| {
        let id = order(&place);
        let known = of_worker.entry((id.origin, id.worker)).or_default();
        let anchor = known.range((Excluded(id.sequence), Unbounded)).next().map_or(at, |(_, anchor)| *anchor);
        known.entry(id.sequence).or_insert(anchor);
        ((anchor, anchor == at, id.sequence, at), place)
    };
    let mut keyed: Vec<_> = late.into_iter().enumerate().map(key).collect();
    keyed.sort_unstable_by_key(|(key, _)| *key);
    keyed.into_iter().map(|(_, place)| place).collect()
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::session::Stage;
    use crate::{Message, Qos, Time};

    fn queued(messages: &[(u64, u64, u64)]) -> Outbound {
        let mut outbound = Outbound { is_stored: true, ..Outbound::default() };
        for &(seq, origin, sequence) in messages {
            let mut message = Message::new("t", &[], b"x");
            message.id = MessageId { origin, worker: 0, sequence };
            let message = Arc::new(message);
            let delivery =
                Delivery { message, qos: Qos::AtLeastOnce, retain: false, tags: crate::Tags::default(), shared: None };
            outbound.queue.push(
                Entry::new(seq, delivery),
                Queue::rank("t", &Priorities::default()),
                &Priorities::default(),
            );
            outbound.last_seq = seq;
        }
        outbound
    }

    /// Returns the queue after sorting, as (seq, sequence), and the changes for the store.
    fn arranged(messages: &[(u64, u64, u64)]) -> (Vec<(u64, u64)>, Vec<String>) {
        let (mut outbound, mut out) = (queued(messages), Outputs::default());
        outbound.dedup_and_sort(1, &[], &Priorities::default(), &mut out);
        let sequence = |place: &Entry| place.body.as_ref().map_or(0, |body| body.message.id.sequence);
        let queue = outbound.queue.iter().map(|place| (place.seq, sequence(place))).collect();
        let change = |change: super::super::Change| match change {
            super::super::Change::Gone { seq } => format!("gone {seq}"),
            super::super::Change::Queued { seq, .. } => format!("queued {seq}"),
            other => format!("{other:?}"),
        };
        (queue, out.changes.drain(..).map(change).collect())
    }

    #[test]
    fn expiry_ignores_the_wall_clock() {
        let (now, end) = (Time(1_000), Time(3_600_000));
        let waiting =
            MessageMeta { seq: 1, qos: Qos::AtLeastOnce, size: 1, expires_at: Some(end), stage: Stage::Queued };
        let mut outbound = Outbound::restore(1, [waiting]);
        let mut message = Message::new("t", &[], b"x");
        message.expires_at = Some(now); // as read with a clock that was set forward by an hour
        let (message, qos, tags) = (Arc::new(message), Qos::AtLeastOnce, crate::Tags::default());
        let delivery = Delivery { message, qos, retain: false, tags, shared: None };
        outbound.entries_mut().for_each(|place| place.load(delivery.clone()));
        let body = outbound.queue.front().and_then(|place| place.body.clone());
        assert_eq!(body.map(|body| body.message.expires_at), Some(Some(end)));
    }

    #[test]
    fn ordered_messages_are_unchanged() {
        let (queue, changes) = arranged(&[(1, 7, 9), (2, 7, 1), (3, 8, 5), (4, 7, 2)]);
        assert_eq!(queue, [(1, 9), (2, 1), (3, 5), (4, 2)], "and what was there before it came is nobody's business");
        assert!(changes.is_empty(), "{changes:?}");
    }

    #[test]
    fn duplicates_are_removed() {
        let (queue, changes) = arranged(&[(1, 7, 1), (2, 7, 1), (3, 7, 2), (4, 7, 2)]);
        assert_eq!((queue, changes), (vec![(1, 1), (3, 2)], vec!["gone 2".to_owned(), "gone 4".to_owned()]));
    }

    #[test]
    fn unordered_messages_are_sorted_and_renumbered() {
        let (queue, changes) = arranged(&[(1, 7, 1), (2, 7, 3), (3, 7, 2)]);
        assert_eq!(queue, [(1, 1), (4, 2), (5, 3)]);
        assert_eq!(changes, ["gone 3", "queued 4", "gone 2", "queued 5"]);
    }

    #[test]
    fn full_store_must_keep_renumbered_messages() {
        let (mut outbound, mut out) = (queued(&[(1, 7, 2), (2, 7, 1)]), Outputs::default());
        outbound.dedup_and_sort(0, &[], &Priorities::default(), &mut out);
        let is_kept = |change: &super::super::Change| match change {
            super::super::Change::Queued { delivery, .. } => Some(delivery.message.is_unrepeatable()),
            _ => None,
        };
        assert_eq!(out.changes.iter().filter_map(is_kept).collect::<Vec<_>>(), [true, true]);
    }

    /// The publisher has changed nodes too, so the identities of its messages do not order them.
    #[test]
    fn order_of_the_previous_node_wins() {
        let (mut outbound, mut out) = (queued(&[(1, 8, 1), (2, 9, 1), (3, 7, 1)]), Outputs::default());
        let copy = |origin| outbound.queue.iter().flat_map(|it| &it.body).find(|it| it.message.id.origin == origin);
        let model: Vec<CopyId> = [7, 8].into_iter().filter_map(copy).map(Delivery::copy_id).collect();
        outbound.dedup_and_sort(0, &model, &Priorities::default(), &mut out);
        let origin = |place: &Entry| (place.seq, place.body.as_ref().map_or(0, |body| body.message.id.origin));
        assert_eq!(outbound.queue.iter().map(origin).collect::<Vec<_>>(), [(4, 7), (5, 8), (6, 9)]);
    }

    #[test]
    fn messages_without_a_body_keep_their_numbers() {
        let mut outbound = queued(&[(1, 7, 3), (2, 7, 2), (3, 7, 5), (4, 7, 4)]);
        outbound.queue.iter_mut().filter(|place| place.seq == 2).for_each(Entry::unload);
        let mut out = Outputs::default();
        outbound.dedup_and_sort(0, &[], &Priorities::default(), &mut out);
        assert_eq!(outbound.queue.iter().map(|place| place.seq).collect::<Vec<_>>(), [1, 2, 5, 6]);
    }

    #[test]
    fn only_late_messages_are_moved() {
        // A late message of one publisher follows three of another, which had continued at another node. All have the
        // same worker.
        let (queue, changes) =
            arranged(&[(1, 7, 1), (2, 9, 11), (3, 9, 12), (4, 9, 13), (5, 7, 1), (6, 9, 10), (7, 9, 9)]);
        let sequences: Vec<u64> = queue.iter().map(|(_, sequence)| *sequence).skip(1).collect();
        assert_eq!(sequences, [9, 10, 11, 12, 13], "and none of the three is behind what followed them");
        assert_eq!(changes.first().map(String::as_str), Some("gone 5"), "a second copy");
        let (queue, changes) = arranged(&[(1, 7, 1), (2, 9, 11), (3, 9, 12), (4, 9, 13), (5, 8, 1), (6, 9, 10)]);
        assert_eq!(queue, [(1, 1), (7, 10), (8, 11), (9, 12), (10, 13), (11, 1)]);
        assert_eq!(changes.len(), 10);
        let (queue, changes) = arranged(&[(1, 7, 1), (2, 9, 5), (3, 9, 11), (4, 8, 2), (5, 9, 10)]);
        assert_eq!(queue, [(1, 1), (2, 5), (6, 10), (7, 11), (8, 2)], "what stands before it keeps its name");
        assert_eq!(changes.len(), 6);
        let most = u64::MAX; // another node may send any number
        assert_eq!(arranged(&[(1, 7, 1), (2, 9, most), (3, 9, 1)]).0, [(1, 1), (4, 1), (5, most)]);
    }

    #[test]
    fn shared_delivery_is_not_a_duplicate() {
        let mut outbound = queued(&[(2, 7, 1), (3, 7, 1), (4, 7, 1), (5, 7, 1)]);
        let serials = [None, NonZeroU32::new(4), NonZeroU32::new(5), NonZeroU32::new(4)];
        for (place, serial) in outbound.queue.iter_mut().zip(serials) {
            if let Some(delivery) = &mut place.body {
                delivery.shared = serial;
            }
        }
        let mut out = Outputs::default();
        outbound.dedup_and_sort(1, &[], &Priorities::default(), &mut out);
        assert_eq!(outbound.queue.iter().map(|place| place.seq).collect::<Vec<_>>(), [2, 3, 4]);
    }

    #[test]
    fn order_survives_publisher_changing_nodes() {
        // The node with the higher hash dies after its third message. The publisher repeats messages through the other
        // node.
        let (queue, changes) = arranged(&[(1, 9, 1), (2, 9, 3), (3, 9, 2), (4, 7, 1), (5, 7, 2)]);
        assert_eq!(queue.iter().map(|(_, sequence)| *sequence).collect::<Vec<_>>(), [1, 2, 3, 1, 2]);
        assert!(queue.is_sorted_by_key(|(name, _)| *name), "the order that is kept is that of names: {queue:?}");
        assert_eq!(changes.len(), 8);
    }
}
