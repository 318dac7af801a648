//! Releases a session that another node owns now. Its connection ends, but the session stays while messages for it may
//! still arrive.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::{Boxed, Epoch, Loss, exclusive_filter};
use mqtt::Time;
use mqtt::session::Granted;
use tokio::sync::oneshot;

use super::fetch::TransferResult;
use super::serve::ROUTING;
use crate::worker::sessions::entry::Stay;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::mailbox::Mail;
use crate::worker::shard::workers::Workers;

/// How long a transferred session stays if its new owner does not confirm it.
const MAX_DEPARTURE: Duration = Duration::from_secs(10);
/// Microseconds after which no CONNECT waits for the previous node any more.
const LATE: u64 = 1_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Shard {
    /// Handles the news that another node owns the client id. `done` is dropped when all receivers have the will of the
    /// old connection. If the session moves, `done` also waits until the store has all its changes.
    pub(crate) fn superseded(&mut self, client_id: &str, loss: Loss, done: oneshot::Sender<()>) {
        let done = Arc::new(done);
        self.begin_turn();
        self.claims.takeovers.take_unfinished(client_id); // another node finds the session now
        let is_late = self.is_late(loss);
        self.decide_will(client_id, !is_late);
        // With replicas, a client gets its stored session only from this node. So it has sent no newer messages yet.
        let may_stay = self.turn.service.is_replicated() && !loss.is_clean;
        let is_stored = |slot| self.sessions.at(slot).is_some_and(|it| it.sid().is_some());
        if is_late && let Some(slot) = self.sessions.find(client_id).filter(|slot| !(may_stay && is_stored(*slot))) {
            self.delete_will(slot);
        }
        self.let_go_to(client_id, loss, &done);
        crate::worker::deliver::undecided::client_has_returned(self, client_id);
        self.claims.wills.hold(client_id, &done);
    }

    /// Whether the client connected elsewhere long ago. Its will would then arrive after its newer messages. Clocks may
    /// differ, so the age alone is not enough. In addition, nobody must be waiting for this node, or this node must
    /// have been out of contact.
    fn is_late(&self, loss: Loss) -> bool {
        let age = self.shared.hybrid.now().saturating_sub(loss.epoch.0);
        age > LATE && (!loss.is_awaited || self.shared.forward.may_have_been_away())
    }

    fn let_go_to(&mut self, client_id: &str, loss: Loss, done: &Arc<oneshot::Sender<()>>) {
        self.claims.pending.superseded(client_id, loss.epoch);
        self.claims.adopting.superseded(client_id, loss.epoch);
        if loss.is_clean {
            self.claims.pending.note_clean_start(client_id, loss.epoch);
        }
        let Some(slot) = self.sessions.find(client_id) else { return };
        let Some(entry) = self.sessions.at(slot).filter(|entry| entry.epoch < loss.epoch) else { return };
        if entry.stay == Stay::Incomplete {
            return; // its move is aborted
        }
        let (session, is_stored) = (entry.handle(slot), entry.sid().is_some());
        if entry.conn.is_some() {
            self.counters.inc(Metric::SessionTakenover);
            self.drop_taken_over(slot, loss.is_clean);
        }
        let is_store_shared = self.journal.moves.is_store_shared;
        // A session without a store entry ends with its connection, unless nodes have separate stores. Then it is
        // transferred like a stored one.
        let is_kept = self.sessions.get(session).is_some_and(|entry| entry.sid().is_some() || !is_store_shared);
        if is_kept && !loss.is_clean {
            self.depart(slot);
            if is_store_shared {
                self.flush_departed(session, done.clone(), self.turn.now);
            }
        } else if is_kept && self.claims.takeovers.is_told(client_id) {
            self.drop_moved(slot); // its new node ends it
        } else if self.sessions.get(session).is_some() {
            self.end(slot, Metric::SessionDiscarded);
            if self.turn.service.is_replicated() && is_stored {
                self.submit(); // the session must not return with a failover
                self.journal.moves.flushes.push_back((self.journal.last(), done.clone()));
            }
        }
    }

    /// Drops `done` when the shared store has all changes of a session. The packet identifier of a QoS 2 PUBLISH is stored only
    /// after its routing.
    fn flush_departed(&mut self, session: SessionHandle, done: Arc<oneshot::Sender<()>>, since: Time) {
        self.begin_turn();
        let is_owed = self.sessions.get(session).is_some_and(|entry| entry.session.owed() > 0);
        if is_owed && self.turn.now.since(since) < ROUTING {
            return self.later(POLL_INTERVAL, move |shard| shard.flush_departed(session, done, since));
        }
        self.submit();
        let last = self.journal.last();
        if !self.journal.has_answered(last) {
            self.journal.moves.flushes.push_back((last, done));
        }
    }

    /// Marks an offline session as owned by another node. It stays while messages for it may still arrive here.
    pub(crate) fn depart(&mut self, slot: u32) {
        let is_store_shared = self.journal.moves.is_store_shared;
        if is_store_shared {
            self.remove_passing(slot);
        }
        self.submit();
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| !entry.is_departing) else { return };
        entry.is_departing = true;
        self.trace_session(slot, "another node owns a session now");
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let (session, worker) = (entry.handle(slot), self.worker);
        if !is_store_shared {
            return self.await_fetches(session);
        }
        entry.session.unload();
        self.delete_will(slot); // its new owner has it
        self.members_away(slot);
        self.later(MAX_DEPARTURE, move |shard| {
            let is_there = shard.sessions.get(session).is_some_and(|entry| entry.is_departing);
            if is_there {
                tracing::debug!(worker, slot, "no node confirmed a transferred session: deleting it here");
                shard.drop_moved(slot);
            }
        });
    }

    /// Deletes this node's copy of a session that lives on another node. Publishes no will, and does not delete the
    /// session from a shared store.
    pub(crate) fn drop_moved(&mut self, slot: u32) {
        self.begin_turn();
        if !self.journal.moves.is_store_shared {
            self.forget(slot);
            self.delete_will(slot); // its new owner has it
            self.claims.takeovers.end_departure(&self.sessions.client_id(slot));
        }
        self.trace_session(slot, "deleted a session that has moved");
        let Some((client_id, epoch)) = self.take_away(slot) else { return };
        self.counters.inc(Metric::SessionMoved);
        // If the registrar did not learn of the new owner, it still lists this node.
        self.shared.elsewhere.release(&client_id, epoch);
    }

    /// Removes a session without a connection from this worker. The store and other nodes are not told.
    pub(super) fn take_away(&mut self, slot: u32) -> Option<(Arc<str>, Epoch)> {
        let entry = self.sessions.at_mut(slot)?;
        let (client_id, session, epoch) = (entry.session.client_id().clone(), entry.handle(slot), entry.epoch);
        entry.session.keep(false);
        let of_others: Vec<Granted> = entry.session.subscriptions_of_others().cloned().collect();
        let gone = entry.session.end_subscriptions();
        self.turn.paused.remove(&session);
        self.unindex_all(slot, &of_others, gone);
        self.sessions.remove(slot);
        self.offline.remove();
        self.sweep_timers();
        Some((client_id, epoch))
    }

    /// Keeps a session that was about to leave, unless it was live elsewhere and has ended there. Returns whether there
    /// was one.
    pub(super) fn keep_departing_session(&mut self, client_id: &str, outcome: TransferResult) -> bool {
        let is_told = self.claims.takeovers.is_told(client_id);
        let Some(slot) = self.sessions.find(client_id).filter(|_| !is_told || outcome == TransferResult::Late) else {
            return false;
        };
        self.stay(slot)
    }

    /// Ends the departure of a session. Returns whether there was one.
    pub(super) fn stay(&mut self, slot: u32) -> bool {
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| entry.is_departing) else { return false };
        entry.is_departing = false;
        if entry.sid().is_none() {
            entry.session.unnumber();
        }
        let client_id = self.sessions.client_id(slot);
        if self.claims.takeovers.is_told(&client_id) {
            for granted in self.groups_of(slot) {
                self.index(slot, &granted);
            }
            self.members_away(slot);
        }
        self.claims.takeovers.end_departure(&client_id);
        self.arm(slot);
        true
    }

    fn groups_of(&self, slot: u32) -> Vec<Granted> {
        self.sessions.at(slot).map(|entry| entry.session.shared_subscriptions().cloned().collect()).unwrap_or_default()
    }

    /// Withdraws a departing session from its shared groups. A plain subscriber gets later messages on both nodes, but
    /// a group's message goes to one member only, and would be deleted with the session here.
    pub(super) fn leave_groups(&self, slot: u32) {
        for granted in self.groups_of(slot) {
            self.unindex(slot, &granted.filter);
        }
    }

    /// Deletes the outdated copy of a session that continued on another node and has ended.
    pub(crate) fn drop_copy(&mut self, client_id: &str) {
        let Some(slot) = self.sessions.find(client_id) else { return };
        if self.sessions.at(slot).is_some_and(|entry| entry.is_departing) {
            self.drop_moved(slot);
        }
    }

    /// Whether a transferred session is gone. It stays until the store has answered for all its messages.
    pub(crate) fn has_gone(&mut self, client_id: &str, epoch: Epoch, last: &mut Option<u64>) -> bool {
        let is_store_shared = self.journal.moves.is_store_shared;
        if is_store_shared && self.claims.takeovers.has_earlier(client_id, epoch) {
            return false; // an earlier CONNECT is about to give up
        }
        let Some(slot) = self.sessions.find(client_id) else { return true };
        let Some(entry) = self.sessions.at(slot) else { return true };
        if !is_store_shared && self.arrival(slot).is_some_and(|arrival| arrival.is_collecting()) {
            return false; // it has just arrived, and still collects messages from its previous owner
        }
        if !entry.is_departing || entry.epoch >= epoch {
            return true; // it belongs to this node, possibly again
        }
        if last.is_none() {
            self.flush();
        }
        let last = *last.get_or_insert(self.journal.last());
        let is_over = self.journal.has_answered(last);
        if is_over {
            self.drop_moved(slot);
        }
        is_over
    }
}

impl Workers {
    pub(crate) fn supersede(&self, client_id: &Arc<str>, loss: Loss) -> Boxed<'_, ()> {
        if let Some(filter) = exclusive_filter(client_id) {
            if let Some(loser) = self.exclusives.superseded(client_id, loss.epoch) {
                let (worker, filter) = (self.boxes.worker_of(&loser), filter.to_owned());
                let lose = move |shard: &mut Shard| shard.exclusive_lost(&loser, &filter);
                self.boxes.of(worker).post(Mail::Ask(Box::new(lose)));
            }
            return Box::pin(std::future::ready(()));
        }
        let (done, is_done) = oneshot::channel();
        let worker = self.boxes.worker_of(client_id);
        self.boxes.of(worker).post(Mail::Superseded(client_id.clone(), loss, done));
        if loss.is_awaited || self.is_store_shared.load(Ordering::Relaxed) {
            Box::pin(async { drop(is_done.await) }) // a worker that has ended has disconnected its clients
        } else {
            Box::pin(std::future::ready(()))
        }
    }

    /// Ends the current turn of every worker, so that all routed messages are in the queues to workers and peers.
    pub(crate) async fn end_all_turns(&self) {
        for worker in 0..self.boxes.iter().len() {
            let worker = u16::try_from(worker).unwrap_or(0);
            let _ = self.ask(worker, Shard::flush).await; // a worker that has ended has no messages
        }
    }

    pub(crate) async fn knows_session(&self, client_id: Arc<str>) -> bool {
        let worker = self.boxes.worker_of(&client_id);
        let knows =
            move |shard: &mut Shard| shard.sessions.find(&client_id).is_some() || shard.claims.pending.has(&client_id);
        self.ask(worker, knows).await == Some(true)
    }

    pub(crate) async fn let_go_of(&self, client_id: Arc<str>, epoch: Epoch) {
        self.end_all_turns().await;
        let worker = self.boxes.worker_of(&client_id);
        let mut last = None;
        loop {
            let client_id = client_id.clone();
            let look = move |shard: &mut Shard| {
                let is_gone = shard.has_gone(&client_id, epoch, &mut last);
                (is_gone, last)
            };
            match self.ask(worker, look).await {
                Some((false, known)) => last = known,
                Some((true, _)) | None => return,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
