//! Gives up a session that another node owns now. The session stays until that node has it, and accepts late messages.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::batch::Moved;
use brokerd_base::registry::{Claim, Deletion, Epoch, Loss, Owned};
use mqtt::session::Granted;
use mqtt::{ReasonCode, Time};
use tokio::sync::oneshot;

use crate::worker::mailbox::command::{Command, Task};
use crate::worker::parts::takeover::TransferResult;
use crate::worker::parts::takeover::claims::{default_claim, ownership_of};
use crate::worker::sessions::entry::{Entry, MoveState};
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::{Shard, ended_members, exclusive, handover, open_publications, superseded};

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// With a shared store: how long a departed session stays if its new owner does not confirm it.
const SHARED_DEPARTURE_TIMEOUT: Duration = Duration::from_secs(10);
/// Microseconds after which no CONNECT waits for the previous node any more.
const STALE_TAKEOVER_MICROS: u64 = 1_000_000;
/// How long a session stays after it moved, and how long its new owner may take to request it.
pub(crate) const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a session stays after the last request of an unfinished transfer. Its client was refused and tries again.
const UNFINISHED_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a new owner may take to request a session that can be merged later. A stop does not wait much longer.
const MERGE_TIMEOUT: Duration = Duration::from_secs(2);

impl Shard {
    /// Handles the notification that another node owns the client id. `done` is dropped when all receivers have the
    /// will of the old connection. If the session moves, `done` also waits until the store has all its changes.
    pub(crate) fn handle_superseded(&mut self, client_id: &str, loss: Loss, done: oneshot::Sender<()>) {
        let done = Arc::new(done);
        self.begin_turn();
        self.takeovers.take_unfinished(client_id); // another node finds the session now
        let is_late = self.is_stale_takeover(loss);
        // With replicas, only a will from a loaded store is undecided. Its client may have sent new messages already.
        self.decide_will(client_id, !is_late && !self.turn.service.is_replicated());
        // With replicas, a client gets its stored session only from this node. So it has sent no newer messages yet.
        let may_stay = self.turn.service.is_replicated() && !loss.is_clean;
        if is_late && let Some(slot) = self.sessions.find_if(client_id, |entry| !(may_stay && entry.sid().is_some())) {
            self.delete_will(slot);
        }
        self.release_session(client_id, loss, &done);
        self.mark_pending_wills_outdated(client_id);
        self.wills.add_waiter(client_id, &done);
    }

    /// Whether the client connected to another node long ago. Its will would then arrive after its newer messages.
    /// Clocks may differ, so the age alone is not enough. In addition, no node must be waiting for this node, or this
    /// node must have been out of contact.
    fn is_stale_takeover(&self, loss: Loss) -> bool {
        let age = self.shared.hybrid_clock.now().saturating_sub(loss.epoch.0);
        age > STALE_TAKEOVER_MICROS && (!loss.is_awaited || self.shared.forward.may_have_been_away())
    }

    fn release_session(&mut self, client_id: &str, loss: Loss, done: &Arc<oneshot::Sender<()>>) {
        self.takeovers.record_ownership_loss(client_id, loss);
        let found = self.sessions.find_entry(client_id).filter(|(_, entry)| entry.epoch < loss.epoch);
        let Some((slot, entry)) = found else { return await_session_ends(self, done) };
        if entry.move_state == MoveState::Incomplete {
            return; // its move is aborted
        }
        let (session, is_stored) = (entry.handle(slot), entry.sid().is_some());
        if entry.conn.is_some() {
            self.counters.inc(Counter::SessionTakenover);
            self.drop_taken_over(slot, loss.is_clean);
        }
        let is_store_shared = self.journal.moves.is_store_shared;
        // A session without a store entry ends with its connection, unless nodes have separate stores. Then it is
        // transferred like a stored one.
        let is_kept = self.sessions.get(session).is_some_and(|entry| entry.sid().is_some() || !is_store_shared);
        if is_kept && !loss.is_clean {
            self.mark_departing(slot);
            if is_store_shared {
                self.flush_departed(session, done.clone(), self.turn.now);
            }
        } else if is_kept && self.takeovers.is_move_confirmed(client_id) {
            drop_confirmed(self, slot); // its new node ends it
        } else if self.sessions.get(session).is_some() {
            let shares_jobs = is_store_shared && ended_members::may_have_jobs(self, slot);
            self.end_session(slot, Counter::SessionDiscarded);
            // The session must not return with a failover. Nor must its new node find its jobs, and hand them over again.
            if (self.turn.service.is_replicated() || shares_jobs) && is_stored {
                self.submit();
                self.journal.moves.flush_waiters.push_back((self.journal.last_batch(), done.clone()));
            }
        }
    }

    /// Drops `done` when the shared store has all changes of a session. The packet identifier of a QoS 2 PUBLISH is stored only
    /// after its routing.
    pub(super) fn flush_departed(&mut self, session: SessionHandle, done: Arc<oneshot::Sender<()>>, since: Time) {
        self.begin_turn();
        if open_publications::must_wait(self, session, self.turn.now.since(since)) {
            return self.schedule(POLL_INTERVAL, Command::FlushDeparted(session, done, since));
        }
        self.submit();
        let last = self.journal.last_batch();
        if !self.journal.is_batch_finished(last) {
            self.journal.moves.flush_waiters.push_back((last, done));
        }
    }

    /// Marks an offline session as owned by another node. It stays while messages for it may still arrive here.
    pub(super) fn mark_departing(&mut self, slot: Slot) {
        let is_store_shared = self.journal.moves.is_store_shared;
        if is_store_shared {
            self.remove_reassigned(slot);
        }
        self.catch_up(slot);
        self.submit();
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| !entry.is_departing) else { return };
        entry.is_departing = true;
        self.log().session_state(slot, "another node owns a session now");
        let Some(session) = self.sessions.handle(slot) else { return };
        if !is_store_shared {
            return self.await_fetches(session);
        }
        self.unload_bodies(slot);
        self.delete_will(slot); // its new owner has it
        self.set_member_offline(slot);
        self.schedule(SHARED_DEPARTURE_TIMEOUT, Command::CheckStoredOwner(session));
    }

    pub(super) fn check_stored_owner(&self, session: SessionHandle) {
        if self.sessions.get(session).is_some_and(|entry| entry.is_departing) {
            self.shared.mailboxes.get(self.worker).spawn(Task::SettleDeparture(session));
        }
    }

    pub(crate) fn drop_departed(&mut self, session: SessionHandle) {
        if self.sessions.get(session).is_some_and(|entry| entry.is_departing) {
            let (worker, slot) = (self.worker, session.slot);
            tracing::debug!(worker, slot = slot.0, "no node confirmed a transferred session: deleting it here");
            self.drop_moved(slot);
        }
    }

    /// Deletes this node's copy of a session that lives on another node. Publishes no will, and does not delete the
    /// session from a shared store.
    pub(super) fn drop_moved(&mut self, slot: Slot) {
        self.begin_turn();
        if !self.journal.moves.is_store_shared {
            self.unstore_session(slot);
            self.delete_will(slot); // its new owner has it
            self.takeovers.end_departure(&self.sessions.client_id(slot));
        }
        self.log().session_state(slot, "deleted a session that has moved");
        let Some((client_id, epoch)) = self.evict_session(slot) else { return };
        self.counters.inc(Counter::SessionMoved);
        // If the registrar did not learn of the new owner, it still lists this node.
        self.shared.cluster.release(&client_id, epoch);
    }

    /// Removes an offline session from this worker. The store and other nodes are not notified.
    pub(super) fn evict_session(&mut self, slot: Slot) -> Option<(Arc<str>, Epoch)> {
        exclusive::remove_session(self, slot);
        let entry = self.sessions.at_mut(slot)?;
        let (client_id, session, epoch) = (entry.session.client_id().clone(), entry.handle(slot), entry.epoch);
        entry.session.keep(false);
        let of_others: Vec<Granted> = entry.session.subscriptions_of_others().cloned().collect();
        let gone = entry.session.end_subscriptions();
        self.backpressure.forget(session);
        self.unindex_all(slot, &of_others, gone);
        self.sessions.remove(slot);
        self.offline.remove(slot);
        self.sweep_timers();
        Some((client_id, epoch))
    }

    /// Keeps a session that was about to leave, unless it was live elsewhere and has ended there. Returns whether there
    /// was one.
    pub(crate) fn keep_departing_session(&mut self, client_id: &str, outcome: TransferResult) -> bool {
        let may_keep = !self.takeovers.is_move_confirmed(client_id) || outcome == TransferResult::NoResponse;
        may_keep && self.sessions.find(client_id).is_some_and(|slot| self.cancel_departure(slot))
    }

    /// Ends the departure of a session. Returns whether there was one.
    pub(super) fn cancel_departure(&mut self, slot: Slot) -> bool {
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| entry.is_departing) else { return false };
        entry.is_departing = false;
        if entry.sid().is_none() {
            entry.session.unnumber();
        }
        let client_id = self.sessions.client_id(slot);
        if self.takeovers.is_move_confirmed(&client_id) {
            for granted in self.groups_of(slot) {
                self.add_to_index(slot, &granted);
            }
            self.set_member_offline(slot);
        }
        self.takeovers.end_departure(&client_id);
        self.arm_timer(slot);
        self.recount_soon(slot);
        true
    }

    /// Withdraws a departing session from its shared groups. A plain subscriber gets later messages on both nodes, but
    /// a group's message goes to one member only, and would be deleted with the session here.
    pub(super) fn leave_groups(&self, slot: Slot) {
        for granted in self.groups_of(slot) {
            self.unindex(slot, &granted.filter);
        }
    }

    /// Deletes the outdated copy of a session that continued on another node and has ended.
    pub(crate) fn drop_departing(&mut self, client_id: &str) {
        if let Some(slot) = self.sessions.find_if(client_id, |entry| entry.is_departing)
            && !end_outdated_member(self, client_id, Epoch(u64::MAX))
        {
            self.drop_moved(slot);
        }
    }

    /// Deletes a transferred session once the store has answered for all its messages. True if it is gone.
    pub(crate) fn try_finish_departure(&mut self, client_id: &str, epoch: Epoch, last: &mut Option<u64>) -> bool {
        let is_store_shared = self.journal.moves.is_store_shared;
        if is_store_shared && self.takeovers.has_earlier_transfer(client_id, epoch) {
            return false; // an earlier CONNECT is about to give up
        }
        let Some((slot, entry)) = self.sessions.find_entry(client_id) else { return true };
        if !is_store_shared
            && self.arrivals.by_slot(&self.sessions, slot).is_some_and(|arrival| arrival.is_receiving_forwards())
        {
            return false; // it has just arrived, and still collects messages from its previous owner
        }
        if !entry.is_departing || entry.epoch >= epoch {
            return true; // it belongs to this node, possibly again
        }
        if last.is_none() {
            self.flush();
        }
        let last = *last.get_or_insert(self.journal.last_batch());
        let is_over = self.journal.is_batch_finished(last);
        if is_over {
            self.drop_moved(slot);
        }
        is_over
    }

    fn await_fetches(&mut self, session: SessionHandle) {
        self.set_member_offline(session.slot);
        let (client_id, now) = (self.sessions.client_id(session.slot), self.turn.now);
        if let Some(entry) = self.sessions.get_mut(session).filter(|entry| entry.sid().is_none()) {
            entry.session.number();
        }
        let twice_the_queue =
            self.sessions.get(session).map_or(0, |it| it.session.last_seq() + it.session.depths().2 as u64);
        let is_copied = are_sessions_copied(self);
        self.takeovers.begin_departure(&client_id, now, twice_the_queue, is_copied);
        let timeout = if is_mergeable(self, session.slot) { MERGE_TIMEOUT } else { DEPARTURE_TIMEOUT };
        self.schedule(timeout, Command::CheckDeparture(session));
    }

    pub(super) fn check_departure(&mut self, session: SessionHandle) {
        self.begin_turn();
        let Some(entry) = self.sessions.get(session).filter(|entry| entry.is_departing) else { return };
        let client_id = entry.session.client_id();
        let timeout = if self.takeovers.is_move_confirmed(client_id) { DEPARTURE_TIMEOUT } else { UNFINISHED_TIMEOUT };
        match self.takeovers.idle_time(client_id, self.turn.now) {
            Some(silence) if silence < timeout => self.schedule(timeout - silence, Command::CheckDeparture(session)),
            _ => self.queue_unclaimed(session),
        }
    }

    pub(super) fn queue_unclaimed(&mut self, session: SessionHandle) {
        if self.takeovers.push_unclaimed(session) {
            self.shared.mailboxes.get(self.worker).spawn(Task::ResolveUnclaimed);
        }
    }

    /// See [`brokerd_base::registry::Owners::has_later`].
    pub(crate) fn has_later_session(&self, client_id: &str, epoch: Epoch) -> Option<bool> {
        // Nodes that are alone can choose the same epoch. The registrar then has all but one of these sessions depart.
        let wins_tie = |entry: &Entry| entry.epoch == epoch && !entry.is_departing && !are_sessions_copied(self);
        match self.sessions.by_id(client_id) {
            Some(entry) if entry.epoch > epoch || wins_tie(entry) => {
                (entry.move_state == MoveState::Settled).then_some(true)
            }
            _ => Some(false),
        }
    }

    /// The claim with which this node takes a departing session back.
    pub(crate) fn claim_for_departing(&mut self, session: SessionHandle) -> Option<Claim> {
        let entry = self.sessions.get_mut(session).filter(|entry| entry.is_departing)?;
        Some(Claim {
            needs_registrar: true,
            is_orphan: true,
            ..default_claim(ownership_of(entry), entry.session.expiry())
        })
    }

    pub(crate) fn take_session_back(&mut self, session: SessionHandle, epoch: Epoch) {
        self.begin_turn();
        let Some(entry) = self.sessions.get_mut(session).filter(|entry| entry.is_departing) else { return };
        entry.epoch = entry.epoch.max(epoch);
        self.cancel_departure(session.slot);
        self.save_session(session.slot);
    }

    pub(crate) fn drop_unclaimed(&mut self, session: SessionHandle) {
        self.begin_turn();
        let Some(entry) = self.sessions.get_mut(session).filter(|entry| entry.is_departing) else {
            return;
        };
        let client_id = entry.session.client_id().clone();
        // Without replicas, the later session is live before it has fetched its last messages from this one.
        let is_fetched =
            self.takeovers.idle_time(&client_id, self.turn.now).is_some_and(|idle| idle < DEPARTURE_TIMEOUT);
        if is_fetched && !self.turn.service.is_replicated() {
            return self.schedule(DEPARTURE_TIMEOUT, Command::CheckDeparture(session));
        }
        if self.takeovers.is_move_confirmed(&client_id) {
            return drop_confirmed(self, session.slot); // the new owner has the session, but did not ask for its deletion
        }
        end_unrequested(self, session.slot);
    }

    /// Whether another node has claimed a session without fetching it. The session would end with this node.
    pub(crate) fn is_claimed_but_not_fetched(&self, entry: &Entry) -> bool {
        entry.is_departing
            && !self.turn.service.is_replicated()
            && !self.takeovers.is_move_confirmed(entry.session.client_id())
    }

    /// Handles the sessions that are still here after their offer. This node takes them back if no other node has them.
    pub(crate) fn finish_session_offer(&mut self, sessions: Vec<(Owned, Moved)>) {
        for (Owned { client_id, epoch, .. }, moved) in sessions {
            let is_unchanged = |(_, entry): &(Slot, &Entry)| entry.epoch == epoch && entry.conn.is_none();
            let Some((slot, entry)) = self.sessions.find_entry(&client_id).filter(is_unchanged) else { continue };
            let session = entry.handle(slot);
            match moved {
                Moved::Yes => self.drop_moved(slot), // the request to delete it was lost
                Moved::Unknown => {
                    self.mark_departing(slot);
                    self.queue_unclaimed(session);
                }
                _ => {}
            }
        }
    }

    pub(crate) fn delete_offered_session(&mut self, Owned { client_id, epoch, .. }: &Owned) -> Deletion {
        let Some(slot) = self.sessions.find(client_id) else { return Deletion::Deleted };
        if !self.sessions.at(slot).is_some_and(|entry| entry.is_departing && entry.epoch < *epoch) {
            return Deletion::Refused;
        }
        self.delete_will(slot); // its new owner has it
        self.discard_duplicate_session(slot);
        self.counters.inc(Counter::SessionMoved);
        Deletion::Deleted
    }

    pub(crate) fn delete_moved(&mut self, client_id: &str, epoch: Epoch) -> Deletion {
        self.begin_turn();
        match self.sessions.find_entry(client_id) {
            Some((slot, entry)) if entry.is_departing && entry.epoch < epoch => self.drop_moved(slot),
            Some((_, entry)) if entry.sid().is_some() => return Deletion::Refused,
            _ => {} // it is gone, or a clean session has replaced it
        }
        Deletion::Deleted
    }

    /// Like [`Self::keep_departing_session`], under a new epoch that keeps earlier claims from fetching the session.
    pub(crate) fn keep_with_new_epoch(&mut self, client_id: &str, outcome: TransferResult, epoch: Epoch) -> bool {
        let is_kept = self.keep_departing_session(client_id, outcome);
        if is_kept && let Some(entry) = self.sessions.by_id_mut(client_id) {
            entry.epoch = entry.epoch.max(epoch);
        }
        is_kept
    }
}

/// Ends a session that a later one replaces, if no node has fetched its messages. Returns whether there was one.
pub(crate) fn end_outdated_member(shard: &mut Shard, client_id: &str, later: Epoch) -> bool {
    if shard.turn.service.is_replicated() || shard.takeovers.last_fetcher(client_id).is_some() {
        return false;
    }
    let is_outdated = |entry: &Entry| entry.epoch < later && entry.move_state == MoveState::Settled;
    let found = shard.sessions.find_if(client_id, is_outdated);
    let Some(slot) = found.filter(|slot| ended_members::may_have_jobs(shard, *slot) || is_mergeable(shard, *slot))
    else {
        return false;
    };
    shard.begin_turn();
    shard.disconnect(slot, ReasonCode::SessionTakenOver);
    if shard.sessions.find(client_id) == Some(slot) {
        shard.delete_will(slot); // its client has connected again
        end_unrequested(shard, slot);
    }
    shard.submit();
    true
}

/// With replicas or a database, a later session is a copy of the earlier one.
fn are_sessions_copied(shard: &Shard) -> bool {
    shard.journal.moves.is_store_shared || shard.turn.service.is_replicated()
}

/// Whether the later session may lack the messages of this one. The cluster may have got replicas since it began.
fn is_mergeable(shard: &Shard, slot: Slot) -> bool {
    let Some(entry) = shard.sessions.at(slot) else { return false };
    if are_sessions_copied(shard) && !shard.takeovers.is_only_copy(entry.session.client_id()) {
        return false;
    }
    let has_ended = shard.shared.cluster.clean_since(entry.session.client_id()) > entry.epoch;
    let has_messages = ended_members::count_own_messages(shard, slot) > 0 || superseded::may_lack_messages(shard, slot);
    entry.is_bridge() || !has_ended && has_messages
}

/// The jobs go to the members of their groups, and the other messages to the later session.
fn end_unrequested(shard: &mut Shard, slot: Slot) {
    // A segment gets no new messages, so its later copy has all that are still needed.
    if store::segment_id(&shard.sessions.client_id(slot)).is_some() {
        shard.drop_moved(slot);
    } else if is_mergeable(shard, slot) && !ended_members::has_unread_jobs(shard, slot) {
        let jobs = ended_members::take_jobs(shard, slot);
        if !superseded::set_aside(shard, slot) {
            drop_unmerged(shard, slot);
        }
        if let Some(jobs) = jobs {
            handover::send(shard, jobs);
        }
    } else {
        drop_unmerged(shard, slot);
    }
}

fn drop_unmerged(shard: &mut Shard, slot: Slot) {
    let client_id = shard.sessions.client_id(slot);
    let lost = ended_members::count_own_messages(shard, slot);
    tracing::warn!(client = &*client_id, lost, "deleted a session that another node owns and did not request");
    shard.counters.add(Counter::DeliveryDropped, lost);
    shard.counters.add(Counter::DroppedSuperseded, lost);
    shard.end_session(slot, Counter::SessionTerminated);
}

/// Deletes a session that is live on its new node, but may have ended there before it had fetched all jobs.
fn drop_confirmed(shard: &mut Shard, slot: Slot) {
    let jobs = ended_members::take_unfetched_jobs(shard, slot);
    shard.drop_moved(slot);
    if let Some(jobs) = jobs {
        handover::send(shard, jobs);
    }
}

/// Holds `done` while a shared store may still have a session that has ended here. Its next node would resume it.
fn await_session_ends(shard: &mut Shard, done: &Arc<oneshot::Sender<()>>) {
    if shard.journal.is_batch_finished(shard.journal.moves.last_session_end) {
        return;
    }
    shard.submit();
    let last = shard.journal.last_batch();
    if !shard.journal.is_batch_finished(last) {
        shard.journal.moves.flush_waiters.push_back((last, done.clone()));
    }
}
