//! Sessions that have moved here during a network partition. Such a session has a *gap* in the messages of each node
//! that was unreachable. `transfer::catch_up` fills the gap from the partition log of that node. Newer messages of the
//! node are held until then.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{event_order, is_sent_once};
use brokerd_base::router::{NodeTag, OnDelivered, PeerSet};
use mqtt::message::SharedMessage;
use mqtt::{MessageId, Qos};
use platform::hash::{HashMap, HashSet};
use tokio::time::Instant;

use crate::worker::parts::takeover::watermarks::Watermarks;
use crate::worker::sessions::table::{SessionHandle, Slot};

const MAX_GAPS: usize = 1 << 20;
/// Several times the messages that fit into the default `cluster.offline_queue`.
const MAX_HELD: usize = 1 << 20;
/// The maximum number of single message ids in a gap.
pub(crate) const MAX_RECEIVED: usize = 1 << 16;

/// A message, and the slot of its publisher if that matters for No Local.
pub(crate) type HeldMessage = (SharedMessage, Option<Slot>);

#[derive(Default)]
pub(crate) struct MessageGaps(BTreeMap<NodeTag, NodeGaps>);

/// The gaps in the messages of one node.
#[derive(Default)]
pub(crate) struct NodeGaps {
    /// A filled gap stays for a while, because the node's queue repeats messages of its log.
    gaps: HashMap<SessionHandle, Gap>,
    /// The sessions for which the log is being read. Later ones would miss its first pages.
    reading: LogReaders,
    waiting: LogReaders,
    is_unreachable: bool,
    unrecorded: u64,
    /// Sessions whose records still show a gap that is filled or has expired.
    closed: Vec<SessionHandle>,
    /// Sessions with messages from the log that the store may lack. Their records keep the gap as it was before.
    unstored: HashMap<SessionHandle, Gap>,
}

#[derive(Clone)]
struct Gap {
    watermarks: Watermarks,
    /// The messages that the session has received beyond `watermarks`.
    received: BTreeSet<MessageId>,
    /// When it was opened or filled.
    since: Instant,
}

#[derive(Default)]
pub(crate) struct StoredGaps {
    pub(crate) nodes: Vec<NodeTag>,
    pub(crate) watermarks: Vec<MessageId>,
    pub(crate) received: Vec<MessageId>,
}

#[derive(Default)]
struct LogReaders {
    sessions: HashSet<SessionHandle>,
    held: VecDeque<HeldMessage>,
    /// The sender keeps the held messages until these are dropped.
    receipts: Vec<Arc<OnDelivered>>,
    needs_receipt: bool,
}

impl MessageGaps {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn for_node(&mut self, node: NodeTag) -> Option<&mut NodeGaps> {
        self.0.get_mut(&node)
    }

    /// Returns false if the table is full.
    pub(crate) fn open(
        &mut self,
        node: NodeTag,
        session: SessionHandle,
        watermarks: Watermarks,
        received: BTreeSet<MessageId>,
    ) -> bool {
        let count: usize = self.0.values().map(|source| source.gaps.len()).sum();
        if count >= MAX_GAPS || self.0.len() > PeerSet::CAPACITY && !self.0.contains_key(&node) {
            return false;
        }
        let source = self.0.entry(node).or_default();
        source.gaps.insert(session, Gap { watermarks, received, since: Instant::now() });
        source.waiting.sessions.insert(session);
        source.is_unreachable = false; // until the next attempt
        true
    }

    /// Returns whether the node has no gaps left.
    pub(crate) fn remove_if_unused(&mut self, node: NodeTag) -> bool {
        self.0.retain(|other, source| *other != node || !source.gaps.is_empty() || source.has_unstored());
        !self.0.contains_key(&node)
    }

    pub(crate) fn has(&self, node: NodeTag, session: SessionHandle) -> bool {
        self.0.get(&node).is_some_and(|source| source.gaps.contains_key(&session))
    }

    pub(crate) fn has_any(&self, session: SessionHandle) -> bool {
        self.for_session(session).next().is_some()
    }

    /// The nodes whose logs a session has yet to read.
    pub(crate) fn open_nodes(&self, session: SessionHandle) -> impl Iterator<Item = NodeTag> {
        self.0.iter().filter(move |(_, source)| source.is_open(session)).map(|(node, _)| *node)
    }

    /// The gaps that a session would have after a restart. They count no unstored message as received.
    pub(crate) fn stored(&self, session: SessionHandle) -> StoredGaps {
        let mut stored = StoredGaps::default();
        let has_unstored = self.0.values().any(|source| source.unstored.contains_key(&session));
        for (node, source) in &self.0 {
            let before = source.unstored.get(&session);
            let Some(gap) = before.or_else(|| source.gaps.get(&session).filter(|_| source.is_open(session))) else {
                continue;
            };
            stored.nodes.push(*node);
            stored.watermarks.extend(gap.watermarks.all());
            // Each gap also records the wills and delayed messages from the logs of other nodes.
            let is_stored = |id: &MessageId| {
                !(has_unstored && is_sent_once(*id))
                    || self.0.values().filter_map(|it| it.unstored.get(&session)).all(|gap| gap.received.contains(id))
            };
            stored
                .received
                .extend(gap.received.iter().copied().filter(|id| !gap.watermarks.covers(*id)).filter(is_stored));
        }
        stored
    }

    /// Returns whether the session has any gap, filled or not.
    pub(crate) fn read_again(&mut self, session: SessionHandle) -> bool {
        for source in self.0.values_mut().filter(|source| source.gaps.contains_key(&session)) {
            source.waiting.sessions.insert(session);
        }
        self.has_any(session)
    }

    pub(crate) fn watermarks(&self, session: SessionHandle) -> impl Iterator<Item = MessageId> {
        self.for_session(session).flat_map(|gap| gap.watermarks.all())
    }

    pub(crate) fn received(&self, session: SessionHandle) -> impl Iterator<Item = MessageId> {
        self.for_session(session).flat_map(|gap| gap.received.iter().copied().filter(|id| !gap.watermarks.covers(*id)))
    }

    fn for_session(&self, session: SessionHandle) -> impl Iterator<Item = &Gap> {
        self.0.values().filter_map(move |source| source.gaps.get(&session))
    }

    /// Whether a routed message must not reach the session now. It is a duplicate, or is held.
    pub(crate) fn intercept(&mut self, session: SessionHandle, message: &SharedMessage, from: Option<Slot>) -> bool {
        let id = message.id;
        if message.qos == Qos::AtMostOnce || event_order(id).is_some() {
            return false; // partition logs do not contain these
        }
        if is_sent_once(id) {
            return self.record_and_check_duplicate(session, id);
        }
        let Some(source) = self.for_node(NodeTag::of_message(id)) else { return false };
        let Some(gap) = source.gaps.get(&session) else { return false };
        if gap.watermarks.covers(id) || gap.received.contains(&id) {
            return true;
        }
        let readers = [&mut source.reading, &mut source.waiting].into_iter().find(|it| it.sessions.contains(&session));
        let Some(readers) = readers else { return false };
        if readers.held.back().is_none_or(|(last, _)| last.id != id) {
            readers.held.push_back((message.clone(), from));
        }
        readers.needs_receipt = true;
        true
    }

    /// Records a will or a delayed message. Returns true for a duplicate. Its id does not show which logs have it.
    fn record_and_check_duplicate(&mut self, session: SessionHandle, id: MessageId) -> bool {
        let is_repeated = self.for_session(session).any(|gap| gap.received.contains(&id));
        for source in self.0.values_mut() {
            match source.gaps.get_mut(&session) {
                Some(gap) if gap.received.len() < MAX_RECEIVED => _ = gap.received.insert(id),
                Some(_) => source.unrecorded += 1,
                None => {}
            }
        }
        is_repeated
    }

    /// Delays the acknowledgement of a batch if one of its messages was held.
    pub(crate) fn hold_receipt(&mut self, done: Option<&Arc<OnDelivered>>) {
        for readers in self.0.values_mut().flat_map(|source| [&mut source.reading, &mut source.waiting]) {
            if std::mem::take(&mut readers.needs_receipt) {
                readers.receipts.extend(done.cloned());
            }
        }
    }

    /// Whether a session reads the log of `node`, and lacks this message. It counts as received from now on.
    pub(crate) fn record_if_missing(
        &mut self,
        node: NodeTag,
        session: SessionHandle,
        position: MessageId,
        id: MessageId,
    ) -> bool {
        let source = self.for_node(node).filter(|source| source.reading.sessions.contains(&session));
        let Some(source) = source else { return false };
        // A message from an earlier process of the node has a new position.
        let is_missing = |gap: &&mut Gap| !gap.watermarks.covers(position) && !gap.watermarks.covers(id);
        let Some(gap) = source.gaps.get_mut(&session).filter(is_missing) else { return false };
        source.unstored.entry(session).or_insert_with(|| gap.clone());
        gap.watermarks.advance(position);
        gap.watermarks.advance(id);
        if is_sent_once(id) { !self.record_and_check_duplicate(session, id) } else { !gap.received.remove(&id) }
    }
}

impl NodeGaps {
    fn is_open(&self, session: SessionHandle) -> bool {
        self.reading.sessions.contains(&session) || self.waiting.sessions.contains(&session)
    }

    pub(crate) fn needs_log(&self) -> bool {
        !self.reading.sessions.is_empty() || !self.waiting.sessions.is_empty()
    }

    pub(crate) fn has_unstored(&self) -> bool {
        !self.unstored.is_empty()
    }

    pub(crate) fn mark_all_stored(&mut self) {
        self.closed.extend(self.unstored.drain().map(|(session, _)| session));
    }

    pub(crate) fn may_fill_soon(&self, session: SessionHandle) -> bool {
        !self.is_unreachable && self.is_open(session)
    }

    pub(crate) const fn set_unreachable(&mut self, is_unreachable: bool) {
        self.is_unreachable = is_unreachable;
    }

    /// Lets the waiting sessions read. Returns false if there are none.
    pub(crate) fn begin_read(&mut self) -> bool {
        self.reading = std::mem::take(&mut self.waiting);
        !self.reading.sessions.is_empty()
    }

    pub(crate) fn readers(&self) -> impl ExactSizeIterator<Item = SessionHandle> {
        self.reading.sessions.iter().copied()
    }

    pub(crate) fn holds_messages(&self) -> bool {
        !self.reading.held.is_empty() || !self.waiting.held.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.reading.held.len().max(self.waiting.held.len()) > MAX_HELD
    }

    pub(crate) fn take_held(&mut self, most: usize) -> Vec<HeldMessage> {
        self.reading.held.drain(..most.min(self.reading.held.len())).collect()
    }

    /// Marks the gaps of the readers as filled. Returns the receipts of their held messages.
    pub(crate) fn end_read(&mut self, now: Instant) -> Vec<Arc<OnDelivered>> {
        let LogReaders { sessions, receipts, .. } = std::mem::take(&mut self.reading);
        for session in sessions {
            self.gaps.entry(session).and_modify(|gap| gap.since = now);
            self.closed.push(session);
        }
        receipts
    }

    /// Forgets sessions that are gone, and gaps that have been open for too long. Returns the number of the latter.
    pub(crate) fn sweep(&mut self, longest: Duration, exists: impl Fn(SessionHandle) -> bool) -> u64 {
        let (mut expired, now) = (0, Instant::now());
        self.gaps.retain(|session, gap| {
            let is_there = exists(*session);
            let stays = is_there && now.saturating_duration_since(gap.since) < longest;
            if !stays && (self.reading.sessions.remove(session) | self.waiting.sessions.remove(session)) {
                expired += u64::from(is_there);
                self.closed.push(*session);
            }
            stays
        });
        expired
    }

    /// Forgets the gaps that were filled before this time. Returns the highest watermarks among them.
    pub(crate) fn forget_filled(&mut self, before: Instant) -> Watermarks {
        let mut marks = Watermarks::default();
        self.gaps.retain(|session, gap| {
            let stays = gap.since >= before
                || self.reading.sessions.contains(session)
                || self.waiting.sessions.contains(session);
            if !stays {
                gap.watermarks.all().chain(gap.received.iter().copied()).for_each(|id| marks.advance(id));
            }
            stays
        });
        marks
    }

    pub(crate) fn take_closed(&mut self) -> Vec<SessionHandle> {
        std::mem::take(&mut self.closed)
    }

    /// How many messages have not fitted into the duplicate filters since the last call.
    pub(crate) fn take_overflow_count(&mut self) -> u64 {
        std::mem::take(&mut self.unrecorded)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn record_keeps_its_gap_until_the_store_has_the_messages() {
        let node = NodeTag::of_name("n1");
        let session = SessionHandle { slot: Slot(0), incarnation: 0 };
        let id = |sequence| MessageId { origin: node.origin(1), worker: 0, sequence };
        let mut marks = Watermarks::default();
        marks.advance(id(3));
        let mut gaps = MessageGaps::default();
        gaps.open(node, session, marks, BTreeSet::new());
        gaps.for_node(node).unwrap().begin_read();
        assert!(gaps.record_if_missing(node, session, id(4), id(4)));
        assert_eq!(gaps.stored(session).watermarks, [id(3)]);
        gaps.for_node(node).unwrap().end_read(Instant::now());
        assert_eq!(gaps.stored(session).nodes, [node]);
        gaps.for_node(node).unwrap().mark_all_stored();
        assert_eq!(gaps.stored(session).nodes, []);
    }
}
