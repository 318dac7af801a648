//! Queues with `when_full = "refuse"`. The index has the filters of full queues, so that every worker and node refuses a
//! message before anybody gets it. Without such a queue, a message costs one look at a number.

use std::sync::Arc;

use brokerd_base::metrics::Metric;
use brokerd_base::router::{Subscriber, full_queue_filter};
use mqtt::session::Granted;
use mqtt::{Qos, topic};

use crate::worker::shard::Shard;

impl Shard {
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
    fn refuse_from_now(&mut self, slot: u32) {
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
}
