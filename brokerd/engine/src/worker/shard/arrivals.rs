//! Filters duplicates for sessions that have moved here from another node, because messages may reach them by two
//! paths.

use brokerd_base::metrics::Metric;
use brokerd_base::registry::is_from_outbox;
use brokerd_base::router;
use mqtt::MessageId;
use mqtt::session::{CopyId, Delivery};

use super::Shard;
use crate::worker::sessions::arrival::Arrival;
use crate::worker::sessions::seen::Noted;

impl Shard {
    pub(crate) fn arrived(&mut self, slot: u32, after: u64, is_collecting: bool) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let session = entry.handle(slot);
        self.arrivals.begin(session, after, entry.session.serials(), is_collecting);
        self.later(self.shared.settings.arrival, move |shard| {
            if !shard.shared.settings.has_replicas && !shard.journal.moves.is_store_shared {
                shard.arrivals.absorb(session, &shard.shared.forward.unreachable(0));
            }
            shard.arrivals.end(session);
        });
    }

    /// The filter of a session that has arrived recently. Costs one check if there are none.
    pub(crate) fn arrival(&self, slot: u32) -> Option<&Arrival> {
        if self.arrivals.is_empty() { None } else { self.arrivals.get(self.sessions.handle(slot)?) }
    }

    pub(crate) fn has_arrived(&self, client_id: &str) -> bool {
        self.sessions.find(client_id).is_some_and(|slot| self.arrival(slot).is_some())
    }

    pub(crate) fn arrival_mut(&mut self, slot: u32) -> Option<&mut Arrival> {
        if self.arrivals.is_empty() { None } else { self.arrivals.get_mut(self.sessions.handle(slot)?) }
    }

    /// Logs what a session has, for those who look for a message.
    pub(crate) fn trace_session(&self, slot: u32, what: &'static str) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let (in_flight, _, queued, _) = entry.session.depths();
        tracing::debug!(client = &**entry.session.client_id(), epoch = entry.epoch.0, in_flight, queued, "{what}");
    }

    /// Starts the filter for a session that was restored with its node. Other nodes may hold messages for it.
    pub(crate) fn start_duplicate_filter(&mut self, slot: u32) {
        let last = self.sessions.at(slot).map(|entry| entry.session.kept().last_seq);
        self.arrived(slot, last.unwrap_or_default(), false);
    }

    /// Whether other nodes may forward messages for a subscription of this session.
    pub(crate) fn accepts_forwarded(&self, slot: u32, serial: u32) -> bool {
        let is_of_first = |arrival: &Arrival| {
            let entry = self.sessions.at(slot);
            entry.is_some_and(|entry| entry.session.is_of_first(arrival.serials(), serial))
        };
        self.arrival(slot).is_none_or(is_of_first)
    }

    /// Like [`Self::is_second_copy`], but also true for a message that reached the session's previous node sooner, or
    /// that has to wait for earlier ones.
    // These lookups are rare, so they stay out of the loop of a fan-out.
    #[cold]
    #[inline(never)]
    pub(crate) fn arrival_has(&mut self, slot: u32, delivery: &Delivery, from: Option<u32>) -> bool {
        self.arrival(slot).is_some_and(|arrival| arrival.had_before(delivery.message.id))
            || self.sessions.handle(slot).is_some_and(|it| self.arrivals.gaps().intercept(it, &delivery.message, from))
            || self.is_second_copy(slot, delivery.copy_id())
    }

    /// Notes how far the messages of other workers have arrived. A node without peers skips this, because no session
    /// can move.
    pub(crate) fn hear(&mut self, batch: &[router::Delivery]) {
        // The last turn may have begun before the first peer was up.
        if self.turn.up.is_empty()
            && !self.turn.is_logging
            && !self.shared.settings.has_replicas
            && self.shared.forward.up().is_empty()
        {
            return;
        }
        let worker = |delivery: &router::Delivery| (delivery.message.id.origin, delivery.message.id.worker);
        let runs = batch.chunk_by(|one, next| worker(one) == worker(next));
        // A group's message may have come by way of another member, ahead of earlier messages.
        let last = |run: &[router::Delivery]| {
            run.iter().filter(|one| one.shared.is_none()).map(|one| one.message.id).max_by_key(|id| id.sequence)
        };
        runs.filter_map(last).for_each(|id| self.hear_one(id));
    }

    pub(crate) fn hear_one(&mut self, id: MessageId) {
        self.arrivals.hear(id);
        if is_from_outbox(id) {
            self.outbox.proofs.advance(id);
        }
    }

    /// What a departing session has received.
    pub(crate) fn watermarks_of(&self, slot: u32) -> Vec<MessageId> {
        let own = MessageId { origin: self.shared.origin, worker: self.worker, sequence: self.last_sequence };
        self.sessions
            .handle(slot)
            .map(|session| self.arrivals.watermarks(session, own, !self.shared.settings.has_replicas))
            .unwrap_or_default()
    }

    /// Whether a recently arrived session already has this message. Call this once for each copy.
    pub(crate) fn is_second_copy(&mut self, slot: u32, copy: CopyId) -> bool {
        let Some(arrival) = self.arrival_mut(slot).filter(|_| copy.0.sequence != 0) else { return false };
        let noted = arrival.note(copy);
        self.counters.add(Metric::DuplicateFilterFull, u64::from(noted == Noted::Unrecorded));
        noted == Noted::Duplicate
    }
}
