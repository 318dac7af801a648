//! Traces the routing and delivery of messages, and the packets that leave.

use brokerd_base::router::{Forward, Matches, PeerSet, Subscriber, Target};
use brokerd_base::trace;
use brokerd_base::trace::{EventContext, Fields};
use mqtt::Message;
use mqtt::message::SharedMessage;
use mqtt::session::Tally;
use platform::hash::HashMap;

use crate::worker::parts::tracer::{OutputPosition, Tracer, event_context};
use crate::worker::sessions::table::{Sessions, Slot};

const MAX_NAMES: usize = 10;

/// The state before a delivery, to see its result.
pub(crate) struct BeforeDelivery {
    tally: Tally,
    queued: usize,
}

impl BeforeDelivery {
    #[cold]
    pub(crate) fn new(sessions: &Sessions, slot: Slot, tally: Tally) -> Self {
        Self { tally, queued: sessions.at(slot).map_or(0, |entry| entry.session.depths().2) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DeliveryResult {
    Sent,
    Queued,
    /// The reason, named like the metrics of `delivery.dropped`.
    Dropped(&'static str),
}

#[derive(Default)]
pub(crate) struct DeliverySummary {
    /// Whether a trace follows the message itself, and not only some of its receivers.
    is_followed: bool,
    sent: u64,
    queued: u64,
    dropped: u64,
    names: Vec<String>,
    filters: Vec<String>,
}

impl DeliverySummary {
    fn add(&mut self, client_id: &str, outcome: DeliveryResult) {
        *match outcome {
            DeliveryResult::Sent => &mut self.sent,
            DeliveryResult::Queued => &mut self.queued,
            DeliveryResult::Dropped(_) => &mut self.dropped,
        } += 1;
        if self.names.len() < MAX_NAMES {
            self.names.push(client_id.to_owned());
        }
    }

    fn add_filter(&mut self, filter: &str) {
        if self.filters.len() < MAX_NAMES && !self.filters.iter().any(|known| known == filter) {
            self.filters.push(filter.to_owned());
        }
    }

    fn describe(&self, fields: &mut Fields) {
        let more = self.sent + self.queued + self.dropped - self.names.len() as u64;
        let more = if more == 0 { String::new() } else { format!(" and {more} more") };
        fields.text("to", self.names.join(", ") + &more);
        fields.text_if("filters", Some(&*self.filters.join(", ")).filter(|filters| !filters.is_empty()));
        for (name, count) in [("sent", self.sent), ("queued", self.queued), ("dropped", self.dropped)] {
            fields.number_if(name, Some(count).filter(|count| *count > 0));
        }
    }
}

impl Tracer {
    /// Traces the routing of a message. From here on, traces of its publisher or topic also follow its deliveries.
    #[cold]
    pub(crate) fn routed(
        &self,
        sessions: &Sessions,
        forward: &dyn Forward,
        message: &SharedMessage,
        from: Option<Slot>,
        matches: &Matches,
        peers: PeerSet,
    ) {
        let client = from.map_or_else(EventContext::default, |slot| event_context(sessions, slot));
        let about = EventContext { topic: Some(message.topic()), ..client };
        if !self.traces.concern(&about) {
            return;
        }
        self.traces.follow(&about, message.id);
        let members = |is_here: bool| {
            let is_there = move |target: &Target| matches!(target, Target::Here(_)) == is_here;
            matches.shared.iter().filter(move |chosen| is_there(&chosen.target)).count()
        };
        let here = matches.local.len() + members(true);
        let is_nobodys = here == 0 && members(false) == 0 && peers.is_empty();
        self.traces.tell(&about, if is_nobodys { "dropped" } else { "routed" }, |fields| {
            fields.text("topic", message.topic());
            fields.number("qos", message.qos as u8);
            fields.flag("retain", message.retain);
            fields.number("size", message.payload().len() as u64);
            if is_nobodys {
                return fields.text("reason", "no_subscribers");
            }
            fields.number("subscriptions", here as u64);
            let nodes = forward.names(peers).join(", ");
            fields.text_if("nodes", Some(&*nodes).filter(|nodes| !nodes.is_empty()));
        });
    }

    #[cold]
    pub(crate) fn delivered_to_member(
        &self,
        sessions: &Sessions,
        slot: Slot,
        step: (&BeforeDelivery, &Tally),
        message: &SharedMessage,
        group: &str,
    ) {
        let (outcome, mut outcomes) = (
            self.outcome(sessions, slot, step, message),
            DeliverySummary { is_followed: true, ..DeliverySummary::default() },
        );
        if let Some(entry) = sessions.at(slot) {
            outcomes.add(entry.session.client_id(), outcome);
        }
        self.end_delivery(message, &outcomes, Some(group));
    }

    /// Determines the result of a delivery. Reports it to the session's traces, unless they see the sent packet anyway.
    fn outcome(
        &self,
        sessions: &Sessions,
        slot: Slot,
        (before, is): (&BeforeDelivery, &Tally),
        message: &SharedMessage,
    ) -> DeliveryResult {
        let was = &before.tally;
        let queued = sessions.at(slot).map_or(0, |entry| entry.session.depths().2);
        let dropped = [
            ("queue_full", is.queue_full > was.queue_full),
            ("qos0_msg", is.qos0_away > was.qos0_away),
            ("too_large", is.too_large > was.too_large),
            ("control_character", is.control_character > was.control_character),
            ("expired", is.expired > was.expired),
        ];
        let reason = dropped.iter().find(|(_, is_so)| *is_so).map(|(reason, _)| *reason);
        let outcome = match reason {
            _ if is.all_published() > was.all_published() => DeliveryResult::Sent,
            _ if queued > before.queued => DeliveryResult::Queued,
            Some(reason) => DeliveryResult::Dropped(reason),
            None => DeliveryResult::Dropped("no_local"), // or a duplicate
        };
        let event = match outcome {
            DeliveryResult::Sent => return outcome,
            DeliveryResult::Queued => "queued",
            DeliveryResult::Dropped(_) => "dropped",
        };
        self.traces.tell(&event_context(sessions, slot), event, |fields| {
            fields.text("topic", message.topic());
            fields.number("size", message.payload().len() as u64);
            fields
                .text_if("reason", reason.or(if outcome == DeliveryResult::Queued { None } else { Some("no_local") }));
            fields.number("waiting", queued as u64);
        });
        outcome
    }

    /// Traces a buffer that was refilled after it had been empty.
    #[cold]
    pub(crate) fn trace_refilled_output(&mut self, sessions: &Sessions, slot: Slot) {
        self.positions.remove(&slot);
        self.trace_output(sessions, slot);
    }

    /// Traces the last output of a connection, and forgets its position for the next one.
    #[cold]
    pub(crate) fn trace_last_output(&mut self, sessions: &Sessions, slot: Slot) {
        self.trace_output(sessions, slot);
        self.positions.remove(&slot);
    }

    /// Traces the part of a connection's write buffer that was not traced yet. Returns whether the connection is
    /// traced.
    #[cold]
    pub(crate) fn trace_output(&mut self, sessions: &Sessions, slot: Slot) -> bool {
        let round = self.traces.round();
        if self.generation != round {
            (self.generation, self.positions) = (round, HashMap::default());
        }
        let about = event_context(sessions, slot);
        let Some(entry) = sessions.at(slot).filter(|_| self.traces.concern(&about)) else {
            return false;
        };
        let Some(conn) = &entry.conn else { return false };
        let known = self.positions.get(&slot).filter(|place| place.session == entry.handle(slot));
        let (length, free) = (conn.wire.len(), conn.sendable());
        // Skip the rest of a packet that was partly sent before the trace began.
        let from = known.map_or(if conn.is_blocked { free } else { 0 }, |place| place.traced).min(free);
        let apart = conn.large.as_ref().and_then(|large| Some((large.at.checked_sub(from)?, large.message.payload())));
        trace::for_each_sent(entry.session.version(), &conn.wire[from..free], apart, |packet| {
            let named = |alias| entry.session.connection()?.topic_behind(alias);
            self.traces.tell(&about, "sent", |fields| packet.describe(fields, named));
        });
        let place = OutputPosition { session: entry.handle(slot), traced: free, length };
        self.positions.insert(slot, place);
        true
    }

    /// Adjusts the traced position after a write.
    #[cold]
    pub(crate) fn after_write(&mut self, sessions: &Sessions, slot: Slot) {
        let conn = sessions.at(slot).and_then(|entry| entry.conn.as_ref());
        let left = conn.map_or((0, false), |conn| (conn.wire.len(), conn.is_blocked));
        if let Some(place) = self.positions.get_mut(&slot) {
            place.traced = place.traced.saturating_sub(place.length.saturating_sub(left.0));
            place.length = left.0;
            if place.traced == 0 && !left.1 {
                self.positions.remove(&slot);
            }
        }
    }

    /// `None` if no trace concerns the message or one of these subscribers.
    #[cold]
    pub(crate) fn begin_delivery(
        &self,
        sessions: &Sessions,
        message: &Message,
        subscribers: &[Subscriber],
    ) -> Option<DeliverySummary> {
        let is_followed = self.traces.concern(&message_context(message));
        let is_traced = is_followed || self.is_any_traced(sessions, subscribers.iter().map(|one| Slot(one.session)));
        is_traced.then(|| DeliverySummary { is_followed, ..DeliverySummary::default() })
    }

    /// Records the step that has delivered a message through these subscriptions of one session.
    pub(crate) fn delivered(
        &self,
        sessions: &Sessions,
        of_session: &[Subscriber],
        step: (&BeforeDelivery, &Tally),
        message: &SharedMessage,
        outcomes: &mut DeliverySummary,
    ) {
        let outcome = self.outcome(sessions, Slot(of_session[0].session), step, message);
        if let Some(entry) = sessions.at(Slot(of_session[0].session)).filter(|_| outcomes.is_followed) {
            outcomes.add(entry.session.client_id(), outcome);
            let matched = of_session.iter().filter_map(|one| entry.session.subscription(one.serial));
            matched.for_each(|granted| outcomes.add_filter(&granted.filter));
        }
    }

    pub(crate) fn end_delivery(&self, message: &Message, outcomes: &DeliverySummary, group: Option<&str>) {
        if outcomes.is_followed {
            self.traces.tell(&message_context(message), "delivered", |fields| {
                fields.text("topic", message.topic());
                fields.text_if("group", group);
                outcomes.describe(fields);
            });
        }
    }

    pub(crate) fn is_any_traced(&self, sessions: &Sessions, slots: impl Iterator<Item = Slot>) -> bool {
        self.traces.concern_any(slots.map(|slot| event_context(sessions, slot)))
    }
}

fn message_context(message: &Message) -> EventContext<'_> {
    EventContext { topic: Some(message.topic()), message: message.id, ..EventContext::default() }
}
