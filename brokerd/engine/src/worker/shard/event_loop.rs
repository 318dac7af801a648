//! One round of a worker: it reads ready sockets, runs due timers, and sends all output. Also handles mail.

use super::queue_space;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::overload::Step;
use brokerd_base::router::Ticket;
use mqtt::Time;

use crate::transport::Sockets;
use crate::worker::mailbox::Mail;
use crate::worker::mailbox::command::Command;
use crate::worker::parts::indexing::{MAX_CHANGES_PER_CLIENT, MAX_CHANGES_PER_TURN, PostponedWork};
use crate::worker::parts::sent_wills::DueWill;
use crate::worker::sessions::entry::NEVER;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{
    Shard, clean_members, exclusive, handover, history_limits, observe, outbox, reassign, redistribute, refusals,
    shared_store, sources, step, superseded, wills,
};

/// Milliseconds between two sweeps.
const SWEEP_INTERVAL: u64 = 1000;
/// Sessions and queue entries per sweep, which take a few hundred microseconds.
const SWEEP_BATCH: usize = 16 * 1024;
/// Smaller tables are not worth shrinking.
const MIN_SHRINK_SLOTS: usize = 1024;

impl Shard {
    /// Runs one round. Returns how long the worker may sleep.
    pub(crate) fn run_once(&mut self, sockets: &Sockets) -> Duration {
        self.close_if_suspended();
        for (slot, ready) in sockets.ready() {
            self.handle_socket_event(Slot(slot), ready);
        }
        self.read_scheduled();
        if self.next_timeout().is_some_and(|first| first <= self.turn.now) {
            self.run_timers();
        }
        if self.wakeup.sweep.0 <= self.turn.now {
            self.sweep();
            self.run_periodic_reviews();
        }
        self.end_turn();
        if self.has_more_work() {
            return Duration::ZERO;
        }
        let sweep = self.wakeup.sweep.0;
        self.wakeup.sleep_until = self.next_timeout().map_or(sweep, |first| first.min(sweep));
        if let Some(due) = self.journal.delay.wakeup(self.turn.now, self.shared.settings.write_delay) {
            self.wakeup.sleep_until = self.wakeup.sleep_until.min(due);
        }
        Duration::from_millis(self.wakeup.sleep_until.since(self.turn.now))
    }

    /// Whether the worker must wake up after another thread has worked on its state.
    fn needs_wakeup(&self) -> bool {
        let is_early = |due: Option<Time>| due.is_some_and(|due| due < self.wakeup.sleep_until);
        self.has_more_work()
            || !self.intake.closed.is_empty()
            || is_early(self.next_timeout())
            || is_early(self.journal.delay.due())
    }

    fn has_more_work(&self) -> bool {
        // Any traffic hides a missing flush request. Only an idle worker would show it, by never responding.
        debug_assert!(
            self.turn.flush_requests > 0 || !self.needs_flush(),
            "output waits, but nobody has asked for a flush"
        );
        self.turn.flush_requests > 0
            || self.indexing.is_behind()
            || !self.intake.read_queue.is_empty()
            || self.is_slice_due()
    }

    /// Each slice of a fan-out waits for the commit of the last one. Other clients' changes fit in between.
    fn is_slice_due(&self) -> bool {
        !self.fan_outs.is_empty() && self.journal.is_batch_finished(self.fan_outs.batch)
    }

    /// Sends the output of the turn, then continues postponed index changes.
    pub(super) fn end_turn(&mut self) {
        if !self.journal.delay.is_empty() {
            self.release_due_batches();
        }
        if !self.outbox_receipts.fan_outs.is_empty() {
            super::fan_out::delete_ended_notes(self);
        }
        if self.is_slice_due() {
            self.deliver_next_slice();
            self.turn.is_urgent = true; // the commit delay would add up
            self.flush();
            self.fan_outs.batch = self.journal.last_batch();
        }
        if self.turn.flush_requests > 0 || self.indexing.is_behind() {
            self.flush();
            self.apply_postponed_index_changes();
        }
        // Stop the timing of a turn without output. Otherwise it would include the sleep.
        self.turn.stopwatch.cancel();
        for answer in self.turn.callbacks.drain(..) {
            answer();
        }
    }

    /// Makes postponed index changes, a few for each client in turn.
    fn apply_postponed_index_changes(&mut self) {
        let mut left = MAX_CHANGES_PER_TURN;
        while left > 0
            && let Some(late) = self.indexing.next_postponed()
        {
            let most = left.min(MAX_CHANGES_PER_CLIENT);
            let session = late.session();
            left -= match late {
                PostponedWork::Subscribe(making) => self.continue_subscribe(*making, most),
                PostponedWork::Unsubscribe(ending) => self.continue_unsubscribe(ending, most),
                PostponedWork::Unindex(slot, gone) => self.continue_unindex(slot, gone, most),
                PostponedWork::Deferred(_) => left,
            };
            if let Some(session) = session.filter(|session| !self.indexing.is_busy_with(*session)) {
                self.handle_buffered(session);
            }
        }
    }

    fn next_timeout(&self) -> Option<Time> {
        if !self.wakeup.runs_timers() {
            return None;
        }
        let others = [self.intake.rate_limits.resume_timers.next_due(), self.backpressure.next_check_time()];
        let delayed = self.delayed.next_due().filter(|_| !super::delayed::stay_in_store(self));
        [self.timers.next_due(), delayed].into_iter().chain(others).flatten().min()
    }

    fn run_timers(&mut self) {
        self.begin_turn();
        self.publish_due_delayed();
        self.resume_rate_limited();
        self.check_slow_sessions();
        let now = self.turn.now;
        for _ in 0..MAX_CHANGES_PER_TURN {
            let Some((at, session)) = self.timers.pop_due(now) else { break };
            // An earlier timer may have superseded this one.
            let Some(entry) = self.sessions.get_mut(session).filter(|entry| entry.timer_at == at) else { continue };
            entry.timer_at = NEVER;
            self.handle_timeout(session.slot);
            self.arm_timer(session.slot);
        }
    }

    pub(super) fn sweep(&mut self) {
        let next = self.sweep_from(self.wakeup.sweep.1, SWEEP_BATCH);
        if next == 0 {
            queue_space::end_round(self);
        }
        queue_space::measure(self);
        self.wakeup.sweep = (self.turn.now.after_millis(SWEEP_INTERVAL), next);
        refusals::announce_next_sessions(self);
        self.report_offline_sessions();
        let now = Some(self.turn.now);
        for _ in 0..MAX_CHANGES_PER_TURN {
            if !step::save_next_drops(self, now) {
                break;
            }
        }
    }

    /// Sweeps from a slot on. Returns where the next run continues.
    fn sweep_from(&mut self, from: u32, at_once: usize) -> u32 {
        if from == 0 {
            self.limits.queue.slow_qos0 = !self.shared.overload.sheds(Step::WaitingQos0);
            self.release_memory();
            self.tracer.topic_sampler().expire(self.turn.now);
            if self.births.is_on() {
                observe::configure(self);
                self.births.sweep(&self.sessions, self.turn.now);
            }
            if !std::mem::take(&mut self.needs_sweep) {
                return 0; // skip the scan if all sessions are idle
            }
        }
        self.refresh_now();
        let (mut slot, mut looked) = (from, 0);
        while looked < at_once {
            if slot >= self.sessions.slot_count() {
                return 0;
            }
            let queued = self.sessions.at_mut(Slot(slot)).map_or(0, |entry| {
                entry.session.rest();
                self.needs_sweep |= !entry.session.is_at_rest();
                if entry.session.is_history() { 0 } else { entry.session.entry_count() }
            });
            if queued > 0 {
                self.step_session(Slot(slot), |session, _, now, out| session.drop_expired(now, out));
                self.update_member(Slot(slot));
                self.stop_holding_bodies(Slot(slot));
                self.recount_soon(Slot(slot));
            }
            if self.sessions.at(Slot(slot)).is_some_and(|entry| !entry.session.is_at_rest()) {
                queue_space::count(self, Slot(slot));
            }
            looked += 1 + queued + superseded::retire_if_unreachable(self, Slot(slot));
            slot += 1;
        }
        slot
    }

    pub(super) fn release_memory(&mut self) {
        self.buffer_pool.halve();
        let places = self.sessions.slot_count() as usize;
        if places > MIN_SHRINK_SLOTS && self.sessions.len() < places / 8 {
            self.sessions.shrink_to_fit();
            self.drop_stale_timers();
            self.timers.shrink_to_fit();
        }
    }

    /// Handles small mail on another thread while the worker sleeps. Returns whether the worker must still wake up.
    pub(crate) fn handle_while_asleep(&mut self, mail: Mail) -> bool {
        self.handle_mail(mail);
        self.end_turn();
        self.needs_wakeup()
    }

    pub(crate) fn handle_mail(&mut self, mail: Mail) {
        self.refresh_now();
        match mail {
            Mail::Deliver(batch, done, transaction) => self.handle_deliveries(batch, done, transaction),
            Mail::TransactionSubmitted => self.submit_ready(),
            Mail::Settled(tokens) => {
                let worker = self.worker;
                self.record_confirmations(
                    tokens.into_iter().map(|(token, outcome)| (Ticket::new(worker, token), outcome)),
                );
            }
            Mail::CommitResult(kept) => self.handle_commit(kept),
            Mail::StoreCapacity => self.handle_store_capacity(),
            Mail::StoreTimeout => self.handle_store_timeout(),
            Mail::Uncongested => {
                self.resume_paused();
                self.route_outbox();
            }
            Mail::Superseded(client_id, loss, done) => self.handle_superseded(&client_id, loss, done),
            Mail::Command(command) => self.execute(*command),
            Mail::Call(call) => call(self),
            Mail::Unfinished { .. } => {}
            Mail::Task(_) | Mail::Shutdown(_) => {} // `start::mail_loop` handles these, because they need the runtime
        }
    }

    fn execute(&mut self, command: Command) {
        match command {
            Command::AuthzAnswered(purpose, answers) => self.handle_authz_answers(purpose, answers),
            Command::StartReviews | Command::RetryReviews => {
                self.begin_turn();
                if matches!(command, Command::RetryReviews) {
                    self.authorizer.reviews().on_retry_timer();
                }
                self.start_reviews();
            }
            Command::DisconnectOutgrown(session) => self.disconnect_outgrown(session),
            Command::CheckPending => self.check_pending_authz(),
            Command::RetryPending => {
                self.authorizer.pending().on_retry_timer();
                self.check_pending_authz();
            }
            Command::ContinuePending(key) => {
                self.begin_turn();
                self.decide_pending(key, None);
                self.check_pending_authz();
            }
            Command::AuthStep(session, epoch, conversation, step) => {
                self.handle_auth_step(session, epoch, conversation, *step)
            }
            Command::ExclusivesClaimed(claim, answers) => exclusive::resume_subscribe(self, claim, answers),
            Command::ExclusiveReclaimed { client_id, key, answer } => {
                exclusive::finish_claim(self, &client_id, &key, answer);
            }
            Command::ExclusiveSuperseded { client_id, key } => exclusive::reclaim_later(self, client_id, key),
            Command::ReclaimExclusive { client_id, key } => exclusive::reclaim(self, client_id, key),
            Command::CheckDraining(session) => {
                self.begin_turn();
                self.check_draining(session);
            }
            Command::CheckHistoryWrites => history_limits::check_writes(self),
            Command::CheckMember(member) => self.check_member(member),
            Command::CheckRefusedFilters => refusals::check_announced(self),
            Command::Redistribute(due) => redistribute::run_pass(self, due),
            Command::JobsReplicated(number) => self.handovers.forget_unreplicated(number),
            Command::HandedOver(number, outcome) => handover::finish(self, number, outcome),
            Command::CheckJobCopies => clean_members::check(self),
            Command::Unpark => self.unpark_rows(),
            Command::AwaitReplica(receipts) => {
                self.journal.unreplicated.push(receipts);
                self.begin_turn();
                self.confirm_unreplicated();
            }
            Command::RelayEnded(relay) => shared_store::end_relay(self, relay),
            Command::Relayed { batch, is_done } => shared_store::confirm_relay(self, batch, is_done),
            Command::DecideWill { client_id, is_due } => {
                self.begin_turn();
                self.decide_will(&client_id, is_due);
            }
            Command::SendHeldWill(last, done) => self.send_held_will(last, done),
            Command::RedeliverWill(will) => self.redeliver_will(&will),
            Command::PublishInterrupted(former) => self.publish_failure_events(former),
            Command::EndArrival(session) => self.end_arrival(session),
            Command::ResumeReplay(session) => self.resume_replay(session),
            Command::FlushDeparted(session, done, since) => self.flush_departed(session, done, since),
            Command::CheckDeparture(session) => self.check_departure(session),
            Command::CheckStoredOwner(session) => self.check_stored_owner(session),
            Command::ForgetRecovered(change) => self.recovered.forget_recent(change),
            Command::AdoptDelayed(stored) => {
                self.counters.inc(Counter::DelayedAdopted);
                self.restore_delayed(stored, self.shared.clock());
            }
            Command::AgeDelayed(millis) => self.backdate_delayed(millis),
            Command::AgeSessions(millis, sessions) => self.age_restored_sessions(millis, &sessions),
            Command::SaveAll => {
                self.begin_turn();
                self.sessions.slots_where(|_| true).into_iter().for_each(|slot| self.save_session(slot));
                self.flush();
            }
        }
    }

    /// Lets timers run. In a cluster, the node first learns which sessions other nodes own.
    pub(crate) fn begin_timers(&mut self) {
        self.wakeup.timers_started = true;
        let (interrupted, _) = self.presence.take_interrupted(usize::MAX);
        self.schedule_failure_events(interrupted);
    }

    pub(crate) fn close_stopped_listeners(&mut self) {
        self.begin_turn();
        let conn = |slot: Slot| self.sessions.conn(slot);
        let is_cut_off = |slot: &Slot| conn(*slot).is_some_and(|conn| conn.connected.is_cut_off());
        let slots: Vec<Slot> = self.sessions.slots().filter(is_cut_off).collect();
        for slot in slots {
            self.disconnect(slot, mqtt::ReasonCode::ServerShuttingDown);
        }
    }

    /// Disconnects all clients. Their wills leave with this last turn.
    pub(crate) fn shut_down(&mut self) {
        self.begin_turn();
        self.is_stopping = true;
        while self.deliver_next_slice() {}
        outbox::route_waiting_wills(self);
        // The answers of the peers would come too late.
        for will in self.wills.take_all_undecided() {
            self.send_will(will);
        }
        let slots: Vec<Slot> = self.sessions.slots().collect();
        for (done, slot) in slots.into_iter().enumerate() {
            split_long_turn(self, done);
            self.disconnect(slot, mqtt::ReasonCode::ServerShuttingDown);
            wills::report_failure_now(self, slot);
            self.send_will_at_shutdown(slot);
            reassign::rescue_at_shutdown(self, slot);
        }
        let mut saved = 0;
        while step::save_next_drops(self, None) {
            saved += 1;
            split_long_turn(self, saved);
        }
        self.finish_all_pending();
        outbox::store_unrouted_wills(self);
        sources::stop_waiting(self);
        self.flush_all();
    }

    /// Publishes the will of a session that exists only in memory, because it ends with the process [MQTT-3.1.2-8].
    fn send_will_at_shutdown(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return; // it ended with its connection
        };
        if entry.sid().is_some() || entry.is_departing {
            return; // the session and its will return with the node, or belong to another node
        }
        if let Some(message) = entry.session.take_will(self.turn.now) {
            let will = DueWill::new(entry, message);
            self.send_will(will);
        }
    }

    pub(crate) fn at_end_of_turn(&mut self, answer: Box<dyn FnOnce() + Send>) {
        self.turn.callbacks.push(answer);
    }
}

/// One commit for all clients of a starting or stopping node could take so long that the store would count as hanging.
pub(super) fn split_long_turn(shard: &mut Shard, clients_done: usize) {
    if clients_done > 0 && clients_done.is_multiple_of(MAX_CHANGES_PER_TURN) {
        shard.flush_all();
        shard.begin_turn();
    }
}
