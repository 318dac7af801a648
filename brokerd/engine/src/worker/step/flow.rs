//! Back-pressure from slow consumers. Once a client's queue is half full, its publishers wait for their
//! acknowledgements. At twice the message limit, or three quarters of the byte limit, they are not read either,
//! whatever their QoS. What they have already sent still joins the queue. A client that hardly reads anything for
//! `persistence.queue_wait` is slow: nobody waits for it until it has caught up. The session itself drops messages.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use brokerd_base::metrics::Metric;
use brokerd_base::router::{Mailboxes, Matches, OnDelivered, Outcome, Subscriber, Target, Ticket};

use crate::worker::shard::Shard;
use crate::worker::shard::backlog::{Flow, WaitingPublishers};

/// Minimum milliseconds between checks of a slow session.
const STILL: u64 = 10_000;

impl Shard {
    /// Returns the receivers for which the publisher must wait, by worker and slot. Also pauses the publisher if one of
    /// them is nearly full.
    pub(crate) fn slow_receivers(&mut self, matches: &Matches, from: Option<u32>) -> Vec<(u16, u32)> {
        let members = matches.shared.iter().filter_map(|chosen| match &chosen.target {
            Target::Here(member) => Some(member),
            Target::There(_) => None,
        });
        // Keep reading a publisher that has messages in flight itself. Otherwise two clients that send to each other
        // could wait forever.
        let is_owing = |slot: u32| self.sessions.at(slot).is_some_and(|entry| entry.session.depths().0 > 0);
        let may_pause = from.filter(|slot| !is_owing(*slot));
        let sessions = self.shared.backlogs.sessions.lock();
        let mut held = Vec::new();
        for subscriber in matches.local.iter().chain(members) {
            let place = (subscriber.worker, subscriber.session);
            if let Some(awaited) = sessions.get(&place) {
                held.push(place);
                if awaited.is_nearly_full && may_pause.is_some() {
                    self.turn.under_pressure = may_pause;
                }
            }
        }
        held
    }

    /// Makes a publication wait for these sessions. Sessions that have caught up meanwhile confirm at once.
    pub(crate) fn wait_for(&self, held: &[(u16, u32)], ticket: Option<Ticket>) {
        let Some(ticket) = ticket.filter(|_| !held.is_empty()) else { return };
        self.counters.inc(Metric::PublishersWaited);
        let mut sessions = self.shared.backlogs.sessions.lock();
        let mut answered = Vec::new();
        for place in held {
            match sessions.get_mut(place) {
                Some(awaited) => awaited.tickets.push(ticket),
                None => answered.push((ticket.token, Outcome::Done)),
            }
        }
        drop(sessions);
        if !answered.is_empty() {
            self.shared.boxes.settled(ticket.worker, answered);
        }
    }

    /// The same for publishers on other nodes, which wait for `done`.
    pub(crate) fn hold_for(&mut self, subscribers: &[Subscriber], done: Option<&Arc<OnDelivered>>) {
        let Some(done) = done.filter(|_| !self.backlog.is_empty()) else { return };
        for subscriber in subscribers {
            let flow = self.backlog.sessions.get_mut(&subscriber.session).filter(|flow| !flow.is_slow);
            if let Some(flow) = flow {
                flow.held.push(done.clone());
            }
        }
    }

    /// Checks the queue of a session after a step that changed it.
    pub(crate) fn follow(&mut self, slot: u32) {
        if self.out.tally.queue_full > self.turn.told_full {
            self.log_lost_messages(slot);
        }
        let (wait, limits) = (self.shared.settings.queue_wait, &self.limits.queue);
        if self.sessions.at(slot).is_some_and(|entry| entry.own_queue() != 0) {
            return self.follow_own_queue(slot);
        }
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| entry.conn.is_some()) else { return };
        let (_, _, messages, bytes) = entry.session.depths();
        let is_over = |quarters: usize| messages * 4 >= limits.depth * quarters || bytes * 4 >= limits.bytes * quarters;
        let is_half_full = is_over(2);
        let place = (self.worker, slot);
        match self.backlog.sessions.get(&slot) {
            None if is_over(2) && wait > 0 => {
                let until = self.turn.now.after_millis(wait);
                let due = entry.history.delivered + half(messages, limits.depth);
                self.backlog.sessions.insert(slot, Flow { until, due, taken: 0, is_slow: false, held: Vec::new() });
                self.backlog.until.set(until, entry.handle(slot));
                self.shared.backlogs.sessions.lock().insert(place, WaitingPublishers::default());
                self.shared.backlogs.count.fetch_add(1, Ordering::Relaxed);
            }
            Some(_) if !is_over(1) => self.caught_up(slot),
            Some(flow) if !flow.is_slow && (messages >= limits.depth * 2 || bytes * 4 >= limits.bytes * 3) => {
                if let Some(awaited) = self.shared.backlogs.sessions.lock().get_mut(&place) {
                    awaited.is_nearly_full = true;
                }
            }
            _ => {}
        }
        let look = (slot, is_half_full);
        if messages > 0 && self.backlog.to_watch.last() != Some(&look) {
            self.backlog.to_watch.push(look);
        }
    }

    /// Releases the publishers of a session, because it has caught up or lost its connection.
    pub(crate) fn caught_up(&mut self, slot: u32) {
        let Some(flow) = self.backlog.sessions.remove(&slot) else { return };
        if !flow.is_slow {
            return self.release_publishers(slot);
        }
        if let Some(entry) = self.sessions.at_mut(slot) {
            entry.session.flow(true);
        }
    }

    /// Checks the sessions that are still behind after `persistence.queue_wait`.
    pub(crate) fn give_up_waiting(&mut self) {
        let (now, wait) = (self.turn.now, self.shared.settings.queue_wait);
        while let Some((until, session)) = self.backlog.until.pop_due(self.turn.now) {
            let slot = session.slot;
            let flow = self.backlog.sessions.get_mut(&slot).filter(|flow| flow.until == until);
            let (Some(flow), Some(entry)) = (flow, self.sessions.at(slot)) else { continue };
            let taken = std::mem::take(&mut flow.taken);
            let keeps_up = entry.history.delivered >= flow.due || taken >= self.limits.queue.bytes / 4;
            if !flow.is_slow && keeps_up {
                flow.until = now.after_millis(wait);
                flow.due = entry.history.delivered + half(entry.session.depths().2, self.limits.queue.depth);
                self.backlog.until.set(flow.until, session);
                continue;
            }
            // Check again later, so that the alarm stays while the client is slow.
            flow.until = now.after_millis(wait.max(STILL));
            self.backlog.until.set(flow.until, session);
            if !std::mem::replace(&mut flow.is_slow, true) {
                drop(std::mem::take(&mut flow.held));
                if let Some(entry) = self.sessions.at_mut(slot) {
                    entry.session.flow(false);
                }
                self.release_publishers(slot);
            }
            self.report_slow_reader(slot);
        }
    }

    fn release_publishers(&mut self, slot: u32) {
        let Some(awaited) = self.shared.backlogs.sessions.lock().remove(&(self.worker, slot)) else { return };
        self.shared.backlogs.count.fetch_sub(1, Ordering::Relaxed);
        let mut tickets = awaited.tickets;
        tickets.sort_unstable_by_key(|ticket| ticket.worker);
        for of_worker in tickets.chunk_by(|a, b| a.worker == b.worker) {
            let settled = of_worker.iter().map(|ticket| (ticket.token, Outcome::Done)).collect();
            self.shared.boxes.settled(of_worker[0].worker, settled);
        }
        if awaited.is_nearly_full {
            self.shared.boxes.uncongested();
        }
    }
}

/// Half of the waiting messages, but at least 1 and at most a quarter of the queue's limit.
fn half(messages: usize, depth: usize) -> u64 {
    (messages.min(depth / 2) as u64).div_ceil(2).max(1)
}
