//! The steps of a worker for a session that arrives from another node's store. The tasks in `transfer` call them.

use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Deletion, Epoch, MovingPage, Service, Unfetched};
use brokerd_base::router::{LogEntry, NodeTag, OnDelivered, Outcome, Subscriber};
use brokerd_base::time::Reading;
use mqtt::session::{Delivery, Session};
use mqtt::{MessageId, ReasonCode};
use store::{Op, Sid};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::worker::journal::records;
use crate::worker::parts::takeover::late_messages::MAX_SESSIONS;
use crate::worker::parts::takeover::seen::DuplicateFilter;
use crate::worker::parts::takeover::watermarks::Watermarks;
use crate::worker::sessions::entry::MoveState;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::Shard;
use crate::worker::shard::close::CLAIM_GRACE;
use crate::worker::shard::exclusive::{self, SessionSource};
use crate::worker::turn::ConfirmWaiter;
use store::SessionDetails;

/// A session that is built from the pages of another node.
pub(crate) struct FetchedSession {
    pub(crate) session: Session,
    pub(crate) details: SessionDetails,
    pub(crate) identity: Identity,
    pub(crate) sid: Option<Sid>,
    pub(crate) epoch: Epoch,
    pub(crate) detached_at: store::UnixMillis,
    pub(crate) last_seq: u64,
    /// The messages that the session has received. `page_watermarks` also contains its gap markers.
    pub(crate) watermarks: Watermarks,
    /// Its messages that no watermark covers, such as wills. They may still be on their way to this node.
    pub(crate) seen: DuplicateFilter,
    pub(crate) page_watermarks: Vec<MessageId>,
    pub(crate) unfetched: Option<Unfetched>,
    pub(crate) is_in_batch: bool,
}

impl Shard {
    /// Makes a session live, unless a later one exists. Returns its handle, and the version of its routes.
    pub(crate) fn insert_fetched(&mut self, fetched: FetchedSession) -> Option<(SessionHandle, u64)> {
        self.begin_turn();
        let FetchedSession { mut session, details, identity, sid, epoch, .. } = fetched;
        let client_id = session.client_id().clone();
        if self.sessions.by_id(&client_id).is_some_and(|entry| entry.epoch > epoch) {
            sid.into_iter().for_each(|sid| self.push_op(Op::DropSession { sid, epoch: epoch.0 }));
            return None;
        }
        self.drop_outdated_session(&client_id);
        // It must outlast its move, even if it has expired while it waited for that.
        session.postpone_expiry(self.turn.now.after_millis(CLAIM_GRACE));
        let stay = if fetched.is_in_batch || self.turn.service.is_replicated() {
            MoveState::Incomplete
        } else {
            MoveState::Settled
        };
        let (slot, version) = self.insert_offline(session, identity, details, sid, (epoch, stay), fetched.detached_at);
        exclusive::add_session(self, slot, SessionSource::OtherNode);
        self.save_session(slot);
        self.begin_arrival(slot, fetched.last_seq, true);
        if let Some(Unfetched { node, after }) = fetched.unfetched {
            self.expect_late_messages(&client_id, node.into(), after);
        }
        self.log().session_state(slot, "a session has arrived from another node");
        let session = self.sessions.handle(slot)?;
        if let Some(arrival) = self.arrivals.get_mut(session) {
            arrival.set_received(fetched.watermarks, fetched.seen);
            arrival.record_gaps(&fetched.page_watermarks);
        }
        if self.turn.service == Service::Degraded {
            self.recovered.add_arrived_session(session);
            self.delete_watermarks();
        }
        Some((session, version))
    }

    /// Removes the client's local session, because a later one has arrived from another node.
    pub(super) fn drop_outdated_session(&mut self, client_id: &str) {
        let Some(slot) = self.sessions.find(client_id) else { return };
        self.disconnect(slot, ReasonCode::SessionTakenOver);
        if self.sessions.find(client_id) == Some(slot) {
            self.drop_moved(slot);
        }
    }

    /// Returns a receiver that fires when every peer knows the routes of this version, or sends this node all messages.
    /// `None` if they do already.
    pub(crate) fn when_routes_known(&mut self, version: u64) -> Option<oneshot::Receiver<Outcome>> {
        let (known_tx, known) = oneshot::channel();
        let ticket = self.turn.add_waiter(ConfirmWaiter::Routes(known_tx), 1);
        let is_known = self.shared.forward.when_live(version, ticket);
        if is_known {
            self.turn.cancel_wait(ticket);
        }
        (!is_known).then_some(known)
    }

    /// Ends the move of a session in a batch, after its former node has answered the request to delete it.
    pub(crate) fn end_batch_move(&mut self, session: SessionHandle, deletion: Deletion) {
        self.end_move(session, deletion);
        let Some(entry) = self.sessions.get_mut(session).filter(|entry| !entry.is_departing) else { return };
        if entry.sid().is_none() {
            entry.session.unnumber();
        }
        self.unload_bodies(session.slot);
        self.replicate_will(session.slot);
    }

    /// Delivers an entry of a partition log to one session that is still moving here.
    pub(crate) fn deliver_to_moving_session(&mut self, session: SessionHandle, entry: &LogEntry) {
        let mut subscribers = self.local_subscribers(entry.message.topic());
        subscribers.retain(|one| self.sessions.handle(Slot(one.session)) == Some(session));
        self.deliver_local(&entry.message, &subscribers, self.find_publisher(&subscribers, entry.publisher), true);
    }

    /// Forgets a node's gaps that are no longer needed. Returns how many have expired unfilled. With `filled_before`,
    /// the queue of that node has arrived, so the watermarks of older gaps are valid for all sessions.
    pub(crate) fn sweep_gaps(&mut self, node: NodeTag, filled_before: Option<Instant>) -> Option<u64> {
        let (source, settings) = (self.arrivals.gaps().for_node(node)?, &self.shared.settings);
        let expired =
            source.sweep(settings.offline_time.max(settings.dedup_window), |it| self.sessions.get(it).is_some());
        self.counters.add(Counter::DuplicateFilterFull, source.take_overflow_count());
        if let Some(before) = filled_before {
            source.forget_filled(before).all().for_each(|id| self.arrivals.record_received(id));
        }
        Some(expired)
    }

    /// Deletes an outdated session from the store. It still collects messages until the later session is live.
    pub(crate) fn delete_outdated_from_store(&mut self, client_id: &str) {
        let Some(slot) = self.sessions.find_if(client_id, |entry| entry.is_departing) else { return };
        self.unstore_session(slot);
        if let Some(entry) = self.sessions.at_mut(slot) {
            entry.session.keep(true); // its messages keep their numbers
        }
    }

    /// Whether the session here is newer than the one in the page. The other node did not learn that its session has
    /// ended.
    pub(crate) fn is_local_session_newer(&self, client_id: &str, page: &MovingPage) -> bool {
        let entry = self.sessions.by_id(client_id);
        entry.is_some_and(|entry| page.epoch != Epoch::default() && entry.epoch > page.epoch)
    }

    /// Delivers late messages from the previous node, unless the client has unsubscribed here. Returns the number of
    /// the last complete message, and the received bytes of the next one.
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
            arrival.record_gaps(&page.marks);
        }
        // No other member of the group has this copy.
        let is_wanted = |shard: &Self, one: &Delivery| {
            one.shared.is_some() || shard.arrivals.was_subscribed(&shard.sessions, session.slot, one.message.topic())
        };
        for message in page.messages {
            piece.extend_from_slice(&message.entry);
            if message.missing > 0 {
                return (after, piece.len());
            }
            let delivery = records::decode_delivery(piece, clock).ok();
            piece.clear();
            after = message.seq;
            let is_there = self.sessions.get_mut(session).is_some();
            let Some(delivery) = delivery.filter(|delivery| is_there && is_wanted(self, delivery)) else { continue };
            if let Some(arrival) = self.arrivals.get_mut(session) {
                arrival.record_collected(delivery.copy_id());
            }
            if !self.arrivals.is_duplicate(session, delivery.copy_id(), &self.counters) {
                self.deliver_late(session.slot, &delivery);
            }
        }
        (after.max(page.up_to), 0)
    }

    /// Completes a transfer. If another node owns the session by now, its messages keep their numbers, because that
    /// node requests them by number.
    pub(crate) fn complete_transfer(&mut self, session: SessionHandle) {
        self.counters.inc(Counter::SessionFollowed);
        let Some(entry) = self.sessions.get_mut(session).filter(|entry| !entry.is_departing) else { return };
        if entry.sid().is_none() {
            entry.session.unnumber();
        }
    }

    /// Saves the record of a complete session, or discards an incomplete one. Returns whether the move goes on.
    pub(crate) fn end_fetch(&mut self, session: SessionHandle, is_complete: bool) -> bool {
        let Some(entry) = self.sessions.get_mut(session) else { return false };
        if is_complete {
            entry.move_state = MoveState::Complete;
            self.finish_late_messages(session);
            self.save_session(session.slot);
        } else {
            self.discard_duplicate_session(session.slot);
        }
        is_complete
    }

    pub(crate) fn end_move(&mut self, session: SessionHandle, deletion: Deletion) {
        self.begin_turn();
        if deletion == Deletion::Refused {
            return self.discard_duplicate_session(session.slot);
        }
        self.counters.inc(Counter::SessionFollowed);
        self.confirm_ownership(session.slot);
    }

    /// Marks a session as owned by this node for certain, and starts its timers.
    pub(super) fn confirm_ownership(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        entry.move_state = MoveState::Settled;
        if !entry.is_departing {
            self.set_member_offline(slot);
            self.arm_timer(slot);
            self.recount_soon(slot);
        }
    }

    /// Deletes a session that another store has. The registrar is not notified, because the session has not ended.
    pub(super) fn discard_duplicate_session(&mut self, slot: Slot) {
        self.log().session_state(slot, "discarded a session that another node has");
        self.unstore_session(slot);
        if let Some((client_id, _)) = self.evict_session(slot) {
            self.takeovers.end_departure(&client_id);
        }
    }

    /// Records that `node` still has messages for a session of this node, after number `after`.
    pub(crate) fn expect_late_messages(&mut self, client_id: &Arc<str>, node: Arc<str>, after: u64) {
        if !self.takeovers.late_message_sources_mut().insert(client_id, node, after) {
            self.counters.inc(Counter::LateMessagesMissed);
            let limit = format!("a worker fetches late messages for at most {MAX_SESSIONS} sessions");
            self.log().node_limit("moved sessions that wait for their previous node", &limit);
        }
    }

    /// Whether a linked node still has messages for a session. The session cannot move again before they arrive.
    pub(crate) fn awaits_late_messages(&self, client_id: &str) -> bool {
        self.takeovers
            .late_message_sources()
            .awaited_node(client_id)
            .is_some_and(|node| self.shared.cluster.hears(node))
    }

    /// Starts the duplicate filter, because late messages may arrive twice. `None` if the session has ended or moved.
    pub(crate) fn begin_late_fetch(&mut self, client_id: &str, after: u64) -> Option<(SessionHandle, Epoch)> {
        self.begin_turn();
        let (slot, entry) = self.sessions.find_entry(client_id)?; // if it departs, its next node waits for these messages
        let found = (entry.handle(slot), entry.epoch);
        if self.arrivals.by_slot(&self.sessions, slot).is_none() {
            self.begin_arrival(slot, after, false);
        }
        Some(found)
    }

    /// Returns whether a session lacked the message.
    pub(crate) fn deliver_log_entry(
        &mut self,
        node: NodeTag,
        entry: &LogEntry,
        from: Option<Slot>,
        done: &Arc<OnDelivered>,
    ) -> bool {
        let subscribers = self.local_subscribers(entry.message.topic());
        // The gaps must not intercept this delivery.
        let mut gaps = std::mem::take(self.arrivals.gaps());
        let lacks = |of: &&[Subscriber]| {
            self.sessions
                .handle(Slot(of[0].session))
                .is_some_and(|it| gaps.record_if_missing(node, it, entry.position, entry.message.id))
        };
        let lacking: Vec<_> =
            subscribers.chunk_by(|one, next| one.session == next.session).filter(lacks).flatten().copied().collect();
        if !lacking.is_empty() {
            let from = from.or_else(|| self.find_publisher(&lacking, entry.publisher));
            self.deliver_local(&entry.message, &lacking, from, true);
            self.backpressure.hold_receipt(&lacking, Some(done));
        }
        *self.arrivals.gaps() = gaps;
        !lacking.is_empty()
    }

    /// Batch moves need this: without replicas, only a single move finds the messages that wait behind a partition.
    pub(crate) fn reaches_all_peers(&self) -> bool {
        self.shared.forward.unreachable(0).is_empty()
    }
}
