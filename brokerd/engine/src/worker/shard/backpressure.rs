//! Applies backpressure: slow consumers delay their publishers, and full queues refuse messages.
//! The index has the filters of full queues, so that every node refuses a message before anybody gets it.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::router::{Mailboxes, Matches, Outcome, PeerSet, Subscriber, Ticket, full_queue_filter};
use mqtt::session::Granted;
use mqtt::{Qos, topic};

use crate::worker::mailbox::command::Task;
use crate::worker::parts::backpressure::{FlowChange, QueueState};
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, queue_shares, queue_space};

impl Shard {
    /// Returns the receivers for which the publisher must wait, by worker and slot.
    pub(super) fn slow_receivers(&mut self, matches: &Matches, from: Option<Slot>) -> Vec<(u16, Slot)> {
        // Keep reading a publisher that has messages in flight itself. Otherwise two clients that send to each other
        // could wait forever.
        let is_owing = |slot: Slot| self.sessions.at(slot).is_some_and(|entry| entry.session.depths().0 > 0);
        self.backpressure.awaited_receivers(matches, from.filter(|slot| !is_owing(*slot)))
    }

    /// Makes a publication wait for these sessions. Sessions that have caught up meanwhile confirm at once.
    pub(super) fn wait_for_receivers(&self, held: &[(u16, Slot)], ticket: Option<Ticket>) {
        let Some(ticket) = ticket else { return };
        self.counters.inc(Counter::PublishersWaited);
        let confirmed = self.backpressure.wait_for(held, ticket);
        if !confirmed.is_empty() {
            self.shared.mailboxes.settled(ticket.worker, confirmed);
        }
    }

    /// Checks the queue of a session after a step that changed it.
    pub(super) fn check_queue(&mut self, slot: Slot) {
        if self.out.has_drops() {
            self.record_drop_events(slot);
        }
        let all_lost = self.out.tally.queue_full;
        if all_lost > self.turn.reported_drops {
            self.turn.dropping_client = self.sessions.handle(slot).or(self.turn.dropping_client);
            let lost = all_lost - std::mem::replace(&mut self.turn.reported_drops, all_lost);
            self.log().lost_messages(slot, lost);
            queue_space::record_overflow(self, slot);
        }
        if std::mem::take(&mut self.out.has_outgrown) {
            queue_space::schedule_disconnect(self, slot);
        }
        self.update_member(slot);
        self.read_ahead(slot);
        if self.sessions.at(slot).is_some_and(|entry| queue_space::needs_check(self, entry)) {
            queue_space::check(self, slot);
        }
        let is_awaited = |entry: &&Entry| entry.queue_limits_index() == 0 && entry.conn.is_some();
        let Some(entry) = self.sessions.at(slot).filter(is_awaited) else { return };
        let (queue, limits, wait) = (QueueState::new(entry), &self.limits.queue, self.shared.settings.queue_wait);
        if let Some(change) = self.backpressure.update(entry.handle(slot), queue, limits, wait, self.turn.now) {
            self.apply_flow_change(slot, change);
        } else if entry.session.owes_too_many() && !self.indexing.is_busy_with(entry.handle(slot)) {
            self.resume_reading(slot); // publishers may have begun to wait for its acknowledgements
        }
    }

    /// Starts reading if a connected client is about to run out of loaded messages.
    fn read_ahead(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at(slot).filter(|entry| entry.sid().is_some()) else { return };
        let (session, limits) = (entry.handle(slot), self.shared.settings.limits_of(&entry.session));
        if !self.paging.is_reading(session) && entry.session.next_page(limits).is_some() {
            self.paging.reader(session).has_task = true;
            self.shared.mailboxes.get(self.worker).spawn(Task::LoadPages(session));
        }
    }

    #[cold]
    fn record_drop_events(&mut self, slot: Slot) {
        let (drops, Some(entry)) = (self.out.take_drops(), self.sessions.at(slot)) else { return };
        drops.iter().for_each(|dropped| self.message_events.record_session_drop(entry, dropped));
        self.schedule_message_events();
    }

    /// Releases the publishers of a session, because it has caught up or lost its connection.
    pub(super) fn end_backlog(&mut self, slot: Slot) {
        if let Some(change) = self.backpressure.end_backlog(slot) {
            self.apply_flow_change(slot, change);
        }
    }

    /// Checks the sessions that are still behind after `persistence.queue_wait`.
    pub(super) fn check_slow_sessions(&mut self) {
        loop {
            let (queue_of, wait) =
                (|slot| self.sessions.at(slot).map(QueueState::new), self.shared.settings.queue_wait);
            let slow = self.backpressure.next_slow_session(queue_of, &self.limits.queue, wait, self.turn.now);
            let Some((slot, change)) = slow else { return };
            self.apply_flow_change(slot, change);
            self.log().report_slow_reader(slot);
        }
    }

    fn apply_flow_change(&mut self, slot: Slot, FlowChange { is_flowing, mut released }: FlowChange) {
        if let Some((entry, is_flowing)) = self.sessions.at_mut(slot).zip(is_flowing) {
            entry.session.flow(is_flowing);
            self.update_member(slot);
        }
        released.tickets.sort_unstable_by_key(|ticket| ticket.worker);
        for of_worker in released.tickets.chunk_by(|a, b| a.worker == b.worker) {
            let settled = of_worker.iter().map(|ticket| (ticket.token, Outcome::Done)).collect();
            self.shared.mailboxes.settled(of_worker[0].worker, settled);
        }
        if released.are_paused {
            self.shared.mailboxes.uncongested();
        }
    }

    #[cold]
    pub(super) fn begin_refusing(&mut self, slot: Slot, refuses_jobs: bool) {
        let Some(entry) = self.sessions.at(slot).filter(|_| !self.backpressure.is_refusing(slot)) else { return };
        // QoS 0 is dropped and counted.
        let is_refused = |one: &&Granted| (refuses_jobs || !one.is_shared()) && one.options.qos != Qos::AtMostOnce;
        let filters = entry.session.subscriptions().filter(is_refused);
        let filters = filters.map(|one| full_queue_filter(one.plain())).filter(|filter| topic::valid_filter(filter));
        let mut filters: Vec<Arc<str>> = filters.map(Into::into).collect();
        filters.sort_unstable();
        filters.dedup(); // groups can have the same filter
        for filter in &filters {
            let subscriber = Subscriber {
                session: slot.0,
                serial: 0,
                subscription_id: 0,
                worker: self.worker,
                qos: Qos::AtLeastOnce,
                flags: 0,
            };
            self.shared.index.subscribe(filter, subscriber, || self.shared.forward.route_changed(filter, true));
        }
        let (client, waiting) = (&**entry.session.client_id(), entry.session.depths().2);
        self.shared.settings.custom_queues.problems.full.lock().insert(client.to_owned());
        self.log().queue_full(client, waiting);
        self.backpressure.begin_refusing(slot, filters);
    }

    /// Accepts messages again, because the queue has capacity, or because the session or its subscriptions change. A
    /// queue that is still full refuses again after the next message.
    pub(super) fn end_refusing(&mut self, slot: Slot) {
        let Some(filters) = self.backpressure.end_refusing(slot) else { return };
        for filter in filters {
            let last = || {
                self.shared.forward.route_changed(&filter, false);
            };
            self.shared.index.unsubscribe(&filter, self.worker, slot.0, last);
        }
        if let Some(entry) = self.sessions.at(slot) {
            let client = &**entry.session.client_id();
            self.shared.settings.custom_queues.problems.full.lock().remove(client);
        }
    }

    /// Whether a full queue refuses this topic. A client never waits for itself: a bridge could not empty its queue if
    /// that queue refused what the bridge fetches.
    #[cold]
    pub(super) fn hits_full_queue(&mut self, topic: &str, tenant: &str, from: Option<Slot>) -> bool {
        let mut matches = std::mem::take(&mut self.turn.matches);
        matches.clear();
        self.shared.index.full_queues(topic, &mut matches);
        if !tenant.is_empty() {
            self.shared.index.full_queues(&queue_shares::for_tenant(tenant, topic), &mut matches);
        }
        let is_own = |one: &Subscriber| one.worker == self.worker && Some(Slot(one.session)) == from;
        let is_refused = !matches.local.iter().all(is_own) || !matches.remote.intersection(self.turn.up).is_empty();
        self.turn.matches = matches;
        if is_refused {
            self.counters.inc(Counter::MessagesDropped);
            self.counters.inc(Counter::QueueRefused);
        }
        is_refused
    }

    /// Resumes reading a client once it no longer has too many outstanding acknowledgements.
    pub(super) fn resume_reading(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let session = entry.handle(slot);
        let Some(conn) = entry.conn.as_mut().filter(|conn| conn.owes_acks) else {
            return;
        };
        if !self.backpressure.must_await_acks(slot, &entry.session) {
            conn.owes_acks = false;
            self.intake.schedule_read(conn, session);
            entry.session.heard(self.turn.now);
        }
    }

    /// Resumes reading publishers that were paused because a queue was full.
    pub(super) fn resume_paused(&mut self) {
        self.backpressure.resume_all(
            |peers| self.shared.forward.is_any_congested(peers),
            |session| {
                if let Some(entry) = self.sessions.get_mut(session)
                    && let Some(conn) = &mut entry.conn
                {
                    conn.is_congested = false;
                    self.intake.schedule_read(conn, session);
                    entry.session.heard(self.turn.now);
                }
            },
        );
    }

    #[cold]
    pub(super) fn pause_for_peers(&mut self, from: Option<Slot>, peers: PeerSet) {
        self.backpressure.pause_for_peers(from.and_then(|slot| self.sessions.handle(slot)), peers);
    }
}
