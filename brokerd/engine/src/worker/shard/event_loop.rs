//! One round of a worker: it reads ready sockets, runs due timers, and sends all output. Also handles mail.

use std::time::Duration;

use brokerd_base::overload::Step;
use mqtt::Time;

use crate::transport::Sockets;
use crate::worker::mailbox::Mail;
use crate::worker::parts::indexing::{Late, MAX_CHANGES_PER_CLIENT, MAX_CHANGES_PER_TURN};
use crate::worker::sessions::entry::NEVER;
use crate::worker::shard::Shard;

/// Milliseconds between two runs.
const SWEEP_INTERVAL: u64 = 1000;
/// Sessions and messages per run, which take a few hundred microseconds.
const SWEEP_BATCH: usize = 16 * 1024;
/// Smaller tables are not worth shrinking.
const MIN_SHRINK_SLOTS: usize = 1024;

impl Shard {
    /// Runs one round. Returns how long the worker may sleep.
    pub(crate) fn go_round(&mut self, sockets: &Sockets) -> Duration {
        self.close_all_after_pause();
        for (slot, ready) in sockets.ready() {
            self.socket_is_ready(slot, ready);
        }
        self.read_again();
        if self.first_due().is_some_and(|first| first <= self.turn.now) {
            self.run_due();
        }
        if self.wakeup.sweep.0 <= self.turn.now {
            self.sweep();
            self.review_routinely();
        }
        self.end_turn();
        if self.has_more() {
            return Duration::ZERO;
        }
        let sweep = self.wakeup.sweep.0;
        self.wakeup.until = self.first_due().map_or(sweep, |first| first.min(sweep));
        if let Some(due) = self.journal.delay.wakeup(self.turn.now, self.shared.settings.write_delay) {
            self.wakeup.until = self.wakeup.until.min(due);
        }
        Duration::from_millis(self.wakeup.until.since(self.turn.now))
    }

    /// Whether the worker must wake up after another thread has worked on its state.
    pub(crate) fn is_to_wake(&self) -> bool {
        let is_early = |due: Option<Time>| due.is_some_and(|due| due < self.wakeup.until);
        self.has_more()
            || !self.intake.parted.is_empty()
            || is_early(self.first_due())
            || is_early(self.journal.delay.due())
    }

    pub(crate) fn has_more(&self) -> bool {
        // Any traffic hides a missing request, so only a quiet worker would show it, by never answering.
        debug_assert!(self.turn.steps > 0 || !self.needs_flush(), "output waits, but nobody has asked for a flush");
        self.turn.steps > 0 || self.indexing.is_behind() || !self.intake.again.is_empty()
    }

    /// Sends the output of the turn, then continues postponed index changes.
    pub(crate) fn end_turn(&mut self) {
        self.watch_members();
        if !self.journal.delay.is_empty() {
            self.release_batches();
        }
        if self.turn.steps > 0 || self.indexing.is_behind() {
            self.flush();
            self.index_postponed();
        }
        // Stop the timing of a turn without output. Otherwise it would include the sleep.
        self.turn.watch.forget();
        for answer in self.turn.answers.drain(..) {
            answer();
        }
    }

    /// Makes postponed index changes, a few for each client in turn.
    pub(crate) fn index_postponed(&mut self) {
        let mut left = MAX_CHANGES_PER_TURN;
        while left > 0
            && let Some(late) = self.indexing.waiting.pop_front()
        {
            let most = left.min(MAX_CHANGES_PER_CLIENT);
            let (session, done) = match late {
                Late::Live(making) => (Some(making.session), self.make_some_live(*making, most)),
                Late::Ending(ending) => (Some(ending.session), self.unsubscribe_some(ending, most)),
                Late::Gone(slot, gone) => (None, self.take_out(slot, gone, most)),
                Late::Deferred(session) => (Some(session), left),
            };
            left -= done;
            if let Some(session) = session.filter(|session| !self.indexing.is_busy_with(*session)) {
                self.read_on(session);
            }
        }
    }

    pub(crate) fn first_due(&self) -> Option<Time> {
        if !self.wakeup.runs_timers() {
            return None;
        }
        let others = [self.intake.paced.until.first(), self.backlog.until.first()];
        [self.timers.first(), self.delayed.first()].into_iter().chain(others).flatten().min()
    }

    pub(crate) fn run_due(&mut self) {
        self.begin_turn();
        self.release_delayed();
        self.release_paced();
        self.give_up_waiting();
        let now = self.turn.now;
        for _ in 0..MAX_CHANGES_PER_TURN {
            let Some((at, session)) = self.timers.pop_due(now) else { break };
            let Some(entry) = self.sessions.get_mut(session) else {
                continue;
            };
            if entry.armed != at {
                continue; // superseded by an earlier timer
            }
            entry.armed = NEVER;
            self.session_due(session.slot);
            self.arm(session.slot);
        }
    }

    pub(crate) fn sweep(&mut self) {
        let next = self.sweep_from(self.wakeup.sweep.1, SWEEP_BATCH);
        self.wakeup.sweep = (self.turn.now.after_millis(SWEEP_INTERVAL), next);
    }

    /// Sweeps from a slot on. Returns where the next run continues.
    pub(crate) fn sweep_from(&mut self, from: u32, at_once: usize) -> u32 {
        if from == 0 {
            self.limits.queue.slow_qos0 = !self.shared.overload.sheds(Step::WaitingQos0);
            self.give_back();
            self.watching.topics.expire(self.turn.now);
            if !std::mem::take(&mut self.is_stirred) {
                return 0; // skip the scan if all sessions are idle
            }
        }
        self.refresh_now();
        let (mut slot, mut looked) = (from, 0);
        while looked < at_once {
            if slot >= self.sessions.places() {
                return 0;
            }
            let queued = self.sessions.at_mut(slot).map_or(0, |entry| {
                entry.session.rest();
                self.is_stirred |= !entry.session.is_at_rest();
                entry.session.depths().2
            });
            if queued > 0 {
                self.step(slot, |session, _, now, out| session.drop_expired(now, out));
            }
            looked += 1 + queued;
            slot += 1;
        }
        slot
    }

    pub(crate) fn give_back(&mut self) {
        self.buffer_pool.halve();
        let places = self.sessions.places() as usize;
        if places > MIN_SHRINK_SLOTS && self.sessions.len() < places / 8 {
            self.sessions.shrink_to_fit();
            self.shrink_timers();
        }
    }

    /// Handles small mail on another thread while the worker sleeps. Returns whether the worker must still wake up.
    pub(crate) fn handle_while_asleep(&mut self, mail: Mail) -> bool {
        self.handle(mail);
        self.end_turn();
        self.is_to_wake()
    }

    pub(crate) fn handle(&mut self, mail: Mail) {
        self.refresh_now();
        match mail {
            Mail::Deliver(batch, done, transaction) => self.delivered(batch, done, transaction),
            Mail::Joined => self.submit_ready(),
            Mail::Settled(tickets) => self.settled(tickets),
            Mail::Kept(kept) => self.kept(kept),
            Mail::Room => self.room(),
            Mail::Late => self.late(),
            Mail::Uncongested => {
                self.resume_paused();
                self.route_outbox();
            }
            Mail::Superseded(client_id, loss, done) => self.superseded(&client_id, loss, done),
            Mail::Ask(question) => question(self),
            // `live` handles these, because they need the runtime.
            Mail::Run(_)
            | Mail::Spawn(_)
            | Mail::Accepted(_)
            | Mail::Attach(_)
            | Mail::Shutdown(_)
            | Mail::Rematch(..)
            | Mail::Unclaimed
            | Mail::LoadedMembers(_)
            | Mail::Adopt(..) => {}
            Mail::Fetch(..) | Mail::Take(..) => {}
        }
    }

    pub(crate) fn send_cut_off_away(&mut self) {
        self.begin_turn();
        let conn = |slot: u32| self.sessions.at(slot).and_then(|entry| entry.conn.as_ref());
        let is_cut_off = |slot: &u32| conn(*slot).is_some_and(|conn| conn.connected.is_cut_off());
        let slots: Vec<u32> = self.sessions.slots().filter(is_cut_off).collect();
        for slot in slots {
            self.say_and_drop(slot, mqtt::ReasonCode::ServerShuttingDown);
        }
    }

    /// Disconnects all clients. Their wills leave with this last turn.
    pub(crate) fn shut_down(&mut self) {
        self.begin_turn();
        self.is_stopping = true;
        let slots: Vec<u32> = self.sessions.slots().collect();
        for slot in slots {
            self.say_and_drop(slot, mqtt::ReasonCode::ServerShuttingDown);
            self.send_last_will(slot);
        }
        self.settle_all_pending();
        self.forget_wills_under_way();
        self.flush_all();
    }

    /// Publishes the will of a session that exists only in memory, because it ends with the process [MQTT-3.1.2-8].
    pub(crate) fn send_last_will(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return; // it ended with its connection
        };
        if entry.sid().is_some() || entry.is_departing {
            return; // the session and its will return with the node, or belong to another node
        }
        let will = entry.session.take_will(self.turn.now);
        let (client_id, identity) = (entry.session.client_id().clone(), entry.identity.clone());
        let epoch = entry.will_epoch;
        if let Some(will) = will {
            self.send_will(&client_id, &identity, epoch, will, false);
        }
    }
}
