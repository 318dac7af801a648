//! Applies backpressure: slow consumers delay their publishers, and full queues with `when_full = "refuse"` refuse
//! messages. The index has the filters of full queues, so that every node refuses a message before anybody gets it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use brokerd_base::metrics::Metric;
use brokerd_base::router::{
    Mailboxes, Matches, OnDelivered, Outcome, PeerSet, Subscriber, Target, Ticket, full_queue_filter,
};
use mqtt::session::Granted;
use mqtt::{Qos, topic};

use crate::worker::parts::backpressure::{Flow, WaitingPublishers};
use crate::worker::shard::Shard;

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

    pub(crate) fn release_publishers(&mut self, slot: u32) {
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

    /// Checks a queue with its own limits after a step that changed it. It accepts messages again when an eighth of it is
    /// free, because each change reaches all nodes.
    pub(crate) fn follow_own_queue(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let (limits, bytes) = (&self.shared.settings.own_queues.at(entry.own_queue()).queue, entry.session.depths().3);
        let is_full = self.backlog.full.contains_key(&slot);
        if is_full && bytes < limits.bytes - limits.bytes / 8 {
            self.accept_again(slot);
        } else if !is_full && limits.refuses(bytes) {
            self.refuse_from_now(slot);
        }
    }

    #[cold]
    pub(crate) fn refuse_from_now(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at(slot) else { return };
        // Other members get the messages of a shared subscription. QoS 0 is dropped and counted.
        let is_refused = |one: &&Granted| !one.is_shared() && one.options.qos != Qos::AtMostOnce;
        let filters = entry.session.subscriptions().filter(is_refused);
        let filters = filters.map(|one| full_queue_filter(one.plain())).filter(|filter| topic::valid_filter(filter));
        let filters: Vec<Arc<str>> = filters.map(Into::into).collect();
        for filter in &filters {
            let subscriber = Subscriber {
                session: slot,
                serial: 0,
                subscription_id: 0,
                worker: self.worker,
                qos: Qos::AtLeastOnce,
                flags: 0,
            };
            self.shared.index.subscribe(filter, subscriber, || self.shared.forward.route_changed(filter, true));
        }
        let (client, waiting) = (&**entry.session.client_id(), entry.session.depths().2);
        self.shared.settings.own_queues.troubles.full.lock().insert(client.to_owned());
        if let Some(unsaid) = self.shared.refusals.losing.allows(self.shared.now()) {
            tracing::warn!(client, waiting, unsaid, "a queue is full, and its publishers are refused");
        }
        self.backlog.full.insert(slot, filters);
    }

    /// Accepts messages again, because there is room, or because the session or its subscriptions change. A queue that is
    /// still full refuses them again after the next message.
    pub(crate) fn accept_again(&mut self, slot: u32) {
        let Some(filters) = self.backlog.full.remove(&slot) else { return };
        for filter in filters {
            let last = || {
                self.shared.forward.route_changed(&filter, false);
            };
            self.shared.index.unsubscribe(&filter, self.worker, slot, last);
        }
        if let Some(entry) = self.sessions.at(slot) {
            let client = &**entry.session.client_id();
            self.shared.settings.own_queues.troubles.full.lock().remove(client);
        }
    }

    /// Whether a full queue refuses this topic. A client never waits for itself: a bridge could not empty its queue if
    /// that queue refused what the bridge fetches.
    #[cold]
    pub(crate) fn is_refused(&mut self, topic: &str, from: Option<u32>) -> bool {
        let mut matches = std::mem::take(&mut self.turn.matches);
        matches.clear();
        self.shared.index.full_queues(topic, &mut matches);
        let is_own = |one: &Subscriber| one.worker == self.worker && Some(one.session) == from;
        let is_refused = !matches.local.iter().all(is_own) || !matches.remote.intersection(self.turn.up).is_empty();
        self.turn.matches = matches;
        if is_refused {
            self.counters.inc(Metric::MessagesDropped);
            self.counters.inc(Metric::QueueRefused);
        }
        is_refused
    }

    /// Resumes reading a client once the broker no longer owes it too many answers.
    pub(crate) fn resume_reading(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let session = entry.handle(slot);
        let Some(conn) = entry.conn.as_mut().filter(|conn| conn.is_owed) else {
            return;
        };
        if !entry.session.owes_too_many() {
            conn.is_owed = false;
            self.intake.look_again(conn, session);
            entry.session.heard(self.turn.now);
        }
    }

    /// Resumes reading publishers that were paused because a queue was full.
    pub(crate) fn resume_paused(&mut self) {
        let now = self.turn.now;
        self.turn.feeders.retain(|session, peers| {
            self.turn.paused.contains(session) && self.shared.forward.is_any_congested(*peers)
        });
        for session in std::mem::take(&mut self.turn.paused) {
            if self.turn.feeders.contains_key(&session) {
                self.turn.paused.insert(session);
            } else if let Some(entry) = self.sessions.get_mut(session)
                && let Some(conn) = &mut entry.conn
            {
                conn.is_congested = false;
                self.intake.look_again(conn, session);
                entry.session.heard(now);
            }
        }
    }

    #[cold]
    pub(crate) fn pause_feeder(&mut self, from: Option<u32>, peers: PeerSet) {
        (self.turn.under_pressure, self.turn.has_fed_full_peer) = (from, true);
        self.turn.feeders.extend(from.and_then(|slot| self.sessions.handle(slot)).map(|session| (session, peers)));
    }
}

/// Half of the waiting messages, but at least 1 and at most a quarter of the queue's limit.
fn half(messages: usize, depth: usize) -> u64 {
    (messages.min(depth / 2) as u64).div_ceil(2).max(1)
}
