//! The steps of a worker for a session that arrives from another node's store. The tasks in `transfer` call them.

use std::sync::Arc;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::{Deletion, Epoch, MovingPage};
use brokerd_base::router::{LogEntry, Matches, NodeTag, OnDelivered, Subscriber};
use brokerd_base::time::Reading;
use mqtt::session::Delivery;
use store::{Op, Sid};

use crate::worker::journal::records;
use crate::worker::parts::takeover::late_messages::MAX_SESSIONS;
use crate::worker::sessions::entry::Stay;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;

impl Shard {
    /// Frees the place of an outdated session in the store. It goes on collecting messages until the later session is live.
    pub(crate) fn free_place(&mut self, client_id: &str) {
        let is_outdated = |slot: &u32| self.sessions.at(*slot).is_some_and(|entry| entry.is_departing);
        let Some(slot) = self.sessions.find(client_id).filter(is_outdated) else { return };
        self.forget(slot);
        if let Some(entry) = self.sessions.at_mut(slot) {
            entry.session.keep(true); // its messages keep their numbers
        }
    }

    pub(crate) fn journal_drop(&mut self, sid: Option<Sid>, epoch: Epoch) {
        if let Some(sid) = sid {
            self.note(Op::DropSession { sid, epoch: epoch.0 });
        }
    }

    /// Whether the session here is newer than the one in the page. The other node did not learn that its session has
    /// ended.
    pub(crate) fn has_later(&self, client_id: &str, page: &MovingPage) -> bool {
        let entry = self.sessions.find(client_id).and_then(|slot| self.sessions.at(slot));
        entry.is_some_and(|entry| page.epoch != Epoch::default() && entry.epoch > page.epoch)
    }

    /// Delivers late messages from the previous node, unless the client has unsubscribed here. Returns the number of the last complete message, and the received
    /// bytes of the next one.
    pub(crate) fn deliver_late_messages(
        &mut self,
        session: SessionHandle,
        page: MovingPage,
        piece: &mut Vec<u8>,
        mut after: u64,
    ) -> (u64, usize) {
        self.begin_turn();
        let clock = Reading { now: self.turn.now, wall: page.wall };
        if let Some(arrival) = self.arrivals.get_mut(session) {
            arrival.note_gaps(&page.marks);
        }
        // No other member of the group has this copy.
        let is_wanted = |shard: &Self, one: &Delivery| {
            one.shared.is_some() || shard.was_subscribed(session.slot, one.message.topic())
        };
        for message in page.messages {
            piece.extend_from_slice(&message.entry);
            if message.missing > 0 {
                return (after, piece.len());
            }
            let delivery = records::decode_delivery(piece, clock);
            piece.clear();
            after = message.seq;
            let is_there = self.sessions.get_mut(session).is_some();
            let Some(delivery) = delivery.filter(|delivery| is_there && is_wanted(self, delivery)) else { continue };
            if let Some(arrival) = self.arrival_mut(session.slot) {
                arrival.note_collected(delivery.copy_id());
            }
            if !self.is_second_copy(session.slot, delivery.copy_id()) {
                self.step(session.slot, |session, limits, now, out| session.deliver(&delivery, limits, now, out));
            }
        }
        (after.max(page.up_to), 0)
    }

    /// Completes a transfer. If another node owns the session by now, its messages keep their numbers, because that
    /// node requests them by number.
    pub(crate) fn complete_transfer(&mut self, session: SessionHandle) {
        self.counters.inc(Metric::SessionFollowed);
        let Some(entry) = self.sessions.get_mut(session).filter(|entry| !entry.is_departing) else { return };
        if entry.sid().is_none() {
            entry.session.unnumber();
        }
        self.claim_exclusives(session.slot);
    }

    /// Saves the record of a complete session, or discards an incomplete one. Returns whether the move goes on.
    pub(crate) fn end_fetch(&mut self, session: SessionHandle, is_complete: bool) -> bool {
        let Some(entry) = self.sessions.get_mut(session) else { return false };
        if is_complete {
            entry.stay = Stay::Complete;
            self.end_collecting(session);
            self.save(session.slot);
        } else {
            self.discard(session.slot);
        }
        is_complete
    }

    pub(crate) fn end_move(&mut self, session: SessionHandle, deletion: Deletion) {
        self.begin_turn();
        if deletion == Deletion::Refused {
            return self.discard(session.slot);
        }
        self.counters.inc(Metric::SessionFollowed);
        self.settle_stay(session.slot);
    }

    /// The session belongs to this node for certain.
    pub(crate) fn settle_stay(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        entry.stay = Stay::Settled;
        if !entry.is_departing {
            self.members_away(slot);
            self.arm(slot);
            self.claim_exclusives(slot);
        }
    }

    /// Deletes a session that another store has. The registrar is not told, because the session has not ended.
    pub(crate) fn discard(&mut self, slot: u32) {
        self.trace_session(slot, "discarded a session that another node has");
        self.forget(slot);
        if let Some((client_id, _)) = self.take_away(slot) {
            self.claims.takeovers.end_departure(&client_id);
        }
    }

    /// `node` still has messages for a session of this node, after number `after`.
    pub(crate) fn expect_late_messages(&mut self, client_id: &Arc<str>, node: Arc<str>, after: u64) {
        if !self.claims.takeovers.late_mut().insert(client_id, node, after) {
            self.counters.inc(Metric::LateMessagesMissed);
            let limit = format!("a worker fetches late messages for at most {MAX_SESSIONS} sessions");
            self.log_node_limit("moved sessions that wait for their previous node", &limit);
        }
    }

    /// Whether messages for a session are still to come from a node that is linked. The session can move on afterwards.
    pub(crate) fn lacks_late(&self, client_id: &str) -> bool {
        self.claims.takeovers.late().awaited(client_id).is_some_and(|node| self.shared.elsewhere.hears(node))
    }

    /// Recognises from now on messages that reach the session on two paths. `None` if it has ended or moved on.
    pub(crate) fn expects_late(&mut self, client_id: &str, after: u64) -> Option<(SessionHandle, Epoch)> {
        self.begin_turn();
        let slot = self.sessions.find(client_id)?;
        let entry = self.sessions.at(slot)?; // if it departs, its next node waits for these messages
        let found = (entry.handle(slot), entry.epoch);
        if self.arrival(slot).is_none() {
            self.arrived(slot, after, false);
        }
        Some(found)
    }

    /// Returns whether a session lacked the message.
    pub(crate) fn deliver_log_entry(
        &mut self,
        node: NodeTag,
        entry: &LogEntry,
        from: Option<u32>,
        done: &Arc<OnDelivered>,
    ) -> bool {
        let mut matches = Matches::default();
        self.shared.index.matches(entry.message.topic(), &mut matches);
        matches.local.retain(|one| one.worker == self.worker);
        matches.local.sort_unstable_by_key(|one| (one.session, one.serial));
        // The gaps must not intercept this delivery.
        let mut gaps = std::mem::take(self.arrivals.gaps());
        let lacks = |of: &&[Subscriber]| {
            self.sessions.handle(of[0].session).is_some_and(|it| gaps.admit(node, it, entry.position, entry.message.id))
        };
        let lacking: Vec<_> =
            matches.local.chunk_by(|one, next| one.session == next.session).filter(lacks).flatten().copied().collect();
        if !lacking.is_empty() {
            let from = from.or_else(|| self.own_among(&lacking, entry.publisher));
            self.deliver_here(&entry.message, &lacking, from, true);
            self.hold_for(&lacking, Some(done));
        }
        *self.arrivals.gaps() = gaps;
        !lacking.is_empty()
    }

    /// Without replicas, only a single move finds the messages that wait behind a partition.
    pub(crate) fn reaches_all(&self) -> bool {
        self.shared.forward.unreachable(0).is_empty()
    }
}
