//! Detects duplicate messages for a session that has moved here from another node.

use std::collections::BTreeSet;

use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::registry::is_sent_once;
use brokerd_base::router::NodeTag;
use mqtt::MessageId;
use mqtt::session::{CopyId, Delivery, Session};
use platform::hash::HashMap;

use crate::worker::parts::takeover::gaps::{MAX_RECEIVED, MessageGaps, StoredGaps};
use crate::worker::parts::takeover::seen::{DuplicateFilter, InsertResult};
use crate::worker::parts::takeover::watermarks::Watermarks;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Sessions, Slot};

/// The maximum number of single message ids that move with a session.
const MAX_MOVING_IDS: usize = 8_192;

/// Encodes an unreachable node among the watermarks of a page. No watermark has the sequence 0.
pub(crate) const fn gap_marker(node: NodeTag) -> MessageId {
    MessageId { origin: node.origin(0), worker: u16::MAX, sequence: 0 }
}

fn is_gap_marker(id: &MessageId) -> bool {
    *id == gap_marker(NodeTag::of_message(*id))
}

/// The watermarks of a page. Gap markers and single ids may follow them.
pub(crate) fn leading_watermarks(marks: &[MessageId]) -> impl Iterator<Item = MessageId> {
    marks.iter().copied().take_while(|id| !is_gap_marker(id))
}

#[derive(Default)]
pub(crate) struct Arrivals {
    recent: HashMap<SessionHandle, Arrival>,
    /// The last message that this worker has received from each worker of each node.
    received: Watermarks,
    gaps: MessageGaps,
}

impl Arrivals {
    pub(crate) fn is_empty(&self) -> bool {
        self.recent.is_empty() && self.gaps.is_empty()
    }

    pub(crate) const fn gaps(&mut self) -> &mut MessageGaps {
        &mut self.gaps
    }

    pub(crate) fn begin(&mut self, session: SessionHandle, last_moved_seq: u64, serials: u32, is_collecting: bool) {
        self.recent.insert(session, Arrival { last_moved_seq, serials, is_collecting, ..Arrival::default() });
    }

    pub(crate) fn end(&mut self, session: SessionHandle) {
        self.recent.remove(&session);
    }

    /// Merges the watermarks that arrived with a session into those of this worker. Otherwise a partition log would
    /// repeat these messages after the next move. By now, this worker has all earlier messages of the reachable nodes.
    pub(crate) fn merge_watermarks(&mut self, session: SessionHandle, unreachable: &[NodeTag]) {
        let Some(arrival) = self.recent.get(&session) else { return };
        for id in arrival.watermarks.all().chain(arrival.seen.non_shared_ranges().map(|(_, last)| last)) {
            let node = NodeTag::of_message(id);
            if !unreachable.contains(&node) && !self.gaps.has(node, session) {
                self.received.advance(id);
            }
        }
    }

    pub(crate) fn get(&self, session: SessionHandle) -> Option<&Arrival> {
        self.recent.get(&session)
    }

    pub(crate) fn get_mut(&mut self, session: SessionHandle) -> Option<&mut Arrival> {
        self.recent.get_mut(&session)
    }

    pub(crate) fn record_received(&mut self, id: MessageId) {
        self.received.advance(id);
    }

    pub(crate) fn has_received(&self, id: MessageId) -> bool {
        self.received.covers(id)
    }

    pub(crate) fn forget_watermarks(&mut self, session: SessionHandle) {
        if let Some(arrival) = self.get_mut(session) {
            arrival.watermarks = Watermarks::default();
        }
    }

    /// What a departing session has received: everything that this worker has received, and what the session had before
    /// it arrived here. `own` is the last message of this worker.
    ///
    /// The watermarks of this worker are not valid for an open gap.
    pub(crate) fn watermarks(&self, session: SessionHandle, own: MessageId, is_unreplicated: bool) -> Vec<MessageId> {
        let (arrival, open) = (self.get(session), self.gaps.open_nodes(session).collect::<Vec<_>>());
        let mut late = Watermarks::default();
        if let Some(arrival) = arrival.filter(|_| is_unreplicated) {
            arrival.seen.non_shared_ranges().for_each(|(_, last)| late.advance(last));
        }
        let before = arrival.into_iter().flat_map(|arrival| arrival.watermarks.all());
        let all = self.received.all().chain(before).chain(late.all()).chain([own]);
        let mut marks: Vec<_> = all.filter(|id| !open.contains(&NodeTag::of_message(*id))).collect();
        marks.extend(self.gap_marks(session));
        marks
    }

    /// The watermarks of a session's gaps, the markers of the open ones, and the single ids.
    pub(crate) fn gap_marks(&self, session: SessionHandle) -> impl Iterator<Item = MessageId> {
        let markers = self.gaps.open_nodes(session).map(gap_marker);
        self.gaps.watermarks(session).chain(markers).chain(self.gaps.received(session).take(MAX_MOVING_IDS))
    }

    /// The [`Self::gap_marks`] for the record of a session. They count no unstored message as received.
    pub(crate) fn stored_gap_marks(&self, session: SessionHandle) -> Vec<MessageId> {
        let StoredGaps { nodes, watermarks: mut marks, received } = self.gaps.stored(session);
        marks.extend(nodes.into_iter().map(gap_marker));
        marks.extend(received.into_iter().take(MAX_MOVING_IDS));
        marks
    }

    /// Whether a session still needs the partition log of a node.
    pub(crate) fn has_open_gap(&self, session: SessionHandle) -> bool {
        self.gaps.open_nodes(session).next().is_some()
    }

    /// The duplicate filter of a session that has arrived recently.
    pub(crate) fn by_slot(&self, sessions: &Sessions, slot: Slot) -> Option<&Arrival> {
        self.get(sessions.handle(slot)?)
    }

    /// Whether a recently arrived session already has this message. Call this once for each copy.
    pub(crate) fn is_duplicate(&mut self, session: SessionHandle, copy: CopyId, counters: &Counters) -> bool {
        let Some(arrival) = self.get_mut(session).filter(|_| copy.0.sequence != 0) else { return false };
        let noted = arrival.seen.insert(copy);
        counters.add(Counter::DuplicateFilterFull, u64::from(noted == InsertResult::Unrecorded));
        noted == InsertResult::Duplicate
    }

    /// Like [`Self::is_duplicate`], but also true for a message that reached the session's previous node sooner, or that has
    /// to wait for earlier ones. A superseded session takes only the messages of partition logs.
    // These lookups are rare, so they stay out of the loop of a fan-out.
    #[cold]
    #[inline(never)]
    pub(crate) fn intercept(
        &mut self,
        entry: &Entry,
        slot: Slot,
        delivery: &Delivery,
        from: Option<Slot>,
        counters: &Counters,
    ) -> bool {
        let session = entry.handle(slot);
        self.get(session).is_some_and(|arrival| arrival.watermarks.covers(delivery.message.id))
            || entry.is_superseded() && self.gaps.has_any(session)
            || self.gaps.intercept(session, &delivery.message, from)
            || self.is_duplicate(session, delivery.copy_id(), counters)
    }

    /// Whether other nodes may forward messages for a subscription of this session.
    pub(crate) fn accepts_forwarded(&self, sessions: &Sessions, slot: Slot, serial: u32) -> bool {
        let has_moved_with =
            |it: &Arrival| sessions.at(slot).is_some_and(|entry| entry.session.is_of_first(it.serials, serial));
        self.by_slot(sessions, slot).is_none_or(has_moved_with)
    }

    /// Whether the session still has a subscription that moved with it and matches the topic. The client may have
    /// unsubscribed or resubscribed since the message was routed.
    pub(crate) fn was_subscribed(&self, sessions: &Sessions, slot: Slot, topic: &str) -> bool {
        let matches = |filter: &str| {
            let inner = mqtt::topic::parse_share(filter).map_or(filter, |(_, inner)| inner);
            mqtt::topic::matches(inner.strip_prefix("$exclusive/").unwrap_or(inner), topic)
        };
        let mut granted = sessions.at(slot).into_iter().flat_map(|entry| entry.session.subscriptions());
        granted.any(|one| matches(&one.filter) && self.accepts_forwarded(sessions, slot, one.serial))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Arrival {
    /// Queue numbers above this one were assigned on this node.
    last_moved_seq: u64,
    /// The number of subscriptions that moved with the session. Other nodes may forward messages only for these,
    /// because they did not know later ones.
    serials: u32,
    seen: DuplicateFilter,
    /// What the session had received on its previous node.
    watermarks: Watermarks,
    /// Whether the previous owner still forwards messages.
    is_collecting: bool,
    /// The messages that the previous owner has forwarded. Only this order is right if a publisher moves too.
    collected: Vec<CopyId>,
    /// Whether `seen` contains the messages that were queued when the session arrived.
    is_queue_seen: bool,
    /// The nodes whose messages the move may have missed.
    unreachable: BTreeSet<NodeTag>,
}

impl Arrival {
    /// Reads [`Arrivals::gap_marks`].
    pub(crate) fn with_gaps(marks: &[MessageId]) -> Self {
        let mut arrival = Self::default();
        leading_watermarks(marks).for_each(|id| arrival.watermarks.advance(id));
        arrival.record_gaps(marks);
        arrival
    }

    /// Sets what the session had received on its previous node.
    pub(crate) fn set_received(&mut self, marks: Watermarks, seen: DuplicateFilter) {
        (self.watermarks, self.seen) = (marks, seen);
    }

    /// Records the gap markers of a page, and the single ids after them.
    pub(crate) fn record_gaps(&mut self, marks: &[MessageId]) {
        for id in marks.iter().skip_while(|id| !is_gap_marker(id)) {
            if is_gap_marker(id) {
                self.unreachable.insert(NodeTag::of_message(*id));
            } else {
                self.seen.insert((*id, None));
            }
        }
    }

    pub(crate) fn unreachable(&self) -> BTreeSet<NodeTag> {
        self.unreachable.clone()
    }

    /// The nodes from which the session has received messages during its move.
    pub(crate) fn senders(&self) -> BTreeSet<NodeTag> {
        self.seen
            .non_shared_ranges()
            .filter(|(_, id)| !is_sent_once(*id))
            .map(|(_, id)| NodeTag::of_message(id))
            .collect()
    }

    /// The messages of a node's partition log that the session has received: watermarks, and single ids beyond them.
    pub(crate) fn received_from(&self, node: NodeTag) -> (Watermarks, BTreeSet<MessageId>) {
        let mut marks = Watermarks::default();
        self.watermarks.all().filter(|id| NodeTag::of_message(*id) == node).for_each(|id| marks.advance(id));
        let ids = self.ids(|id| NodeTag::of_message(id) == node || is_sent_once(id));
        (marks, ids.take(MAX_RECEIVED).collect())
    }

    fn ids(&self, is_wanted: impl Fn(MessageId) -> bool) -> impl Iterator<Item = MessageId> {
        let ranges = self.seen.non_shared_ranges().filter(move |(_, last)| is_wanted(*last));
        ranges.flat_map(|(first, last)| (first..=last.sequence).map(move |sequence| MessageId { sequence, ..last }))
    }

    pub(crate) const fn is_receiving_forwards(&self) -> bool {
        self.is_collecting
    }

    pub(crate) fn record_collected(&mut self, copy: CopyId) {
        if self.is_collecting {
            self.collected.push(copy);
        }
    }

    /// Returns the queue number after which to sort, and the order of the previous owner.
    pub(crate) fn end_collecting(&mut self) -> (u64, Vec<CopyId>) {
        self.is_collecting = false;
        (self.last_moved_seq, std::mem::take(&mut self.collected))
    }

    /// Records the messages that a session has brought from a shared store. Once its client has acknowledged them, the
    /// store no longer shows them, but their sender may still hold them for another node.
    pub(crate) fn record_loaded(&mut self, session: &Session) {
        // A job may leave the session and return.
        for delivery in session.undelivered().filter(|delivery| delivery.shared.is_none()) {
            self.seen.insert(delivery.copy_id()); // a full filter is counted with the next delivery
        }
    }

    pub(crate) const fn is_queue_seen(&self) -> bool {
        self.is_queue_seen
    }

    pub(crate) fn record_queued(&mut self, queued: Vec<CopyId>) {
        self.is_queue_seen = true;
        for copy in queued {
            self.seen.insert(copy); // a full filter is counted with the next delivery
        }
    }
}
