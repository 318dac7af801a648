//! Events about clients, for `$presence/CLIENTID` and for event rules. Another node holds the last event of each
//! client, in case this one fails.

pub(crate) mod order;
pub(crate) mod scope;
pub(crate) mod sys_events;

use std::collections::BTreeSet;
use std::sync::Arc;

use brokerd_base::metrics::Counters;
use brokerd_base::registry::{ClientEvent, Epoch, EventDetails, LastWill, event_id, last_event_key, order_text};
use brokerd_base::router::derived_key;
use brokerd_base::time::wall_millis;
use brokerd_config::HIDDEN_EVENTS;
use mqtt::session::{Closing, Will};
use mqtt::{Message, MessageId, Metadata, Qos};

use crate::worker::parts::client_log::close_reason;
use crate::worker::parts::presence::order::EventOrder;
use crate::worker::sessions::entry::Entry;
use mqtt::session::EndCause;

/// Seconds in which a client of a failed node can reconnect without causing a `disconnected` event.
pub(crate) const RECONNECT_GRACE_SECS: u32 = 3;
/// The disconnect reason for the clients of a failed node.
pub(crate) const NODE_FAILED: &str = "its node failed";
/// The MQTT 5 property Payload Format Indicator, set to UTF-8.
const UTF8_PAYLOAD: [u8; 2] = [1, 1];
/// The maximum bytes of filters in one event. The rest follows in the next event.
const MAX_FILTER_BYTES: usize = 64 << 10;

fn event_message(event: &ClientEvent, topic: &str) -> Message {
    let mut message = Message::new(topic, &UTF8_PAYLOAD, &event.to_json());
    message.qos = Qos::AtLeastOnce;
    message
}

/// The client ids and epochs of connections that ended with their node.
pub(crate) type InterruptedClients = Vec<(Arc<str>, Epoch)>;

pub(crate) struct PresenceEvents {
    node: Arc<str>,
    /// Stays true after the last event rule is removed, because other nodes hold the last events of the connected clients.
    is_on: bool,
    /// Whether rules select events. Events then have the scope of their client.
    needs_scope: bool,
    /// Whether a clean start is closing the earlier connection of its client.
    is_discarding: bool,
    last_number: u64,
    order: EventOrder,
    /// The connections that restored sessions had. Their last events wait for the end of the start or import.
    interrupted: InterruptedClients,
    /// The sessions that had a connection at the last crash, until their event. Their records still say so.
    pub(crate) unreported: BTreeSet<store::Sid>,
}

impl PresenceEvents {
    pub(crate) fn new(node: Arc<str>) -> Self {
        let (order, interrupted, unreported) = <_>::default();
        Self {
            node,
            is_on: false,
            needs_scope: false,
            is_discarding: false,
            last_number: 0,
            order,
            interrupted,
            unreported,
        }
    }

    pub(crate) const fn is_on(&self) -> bool {
        self.is_on
    }

    pub(crate) const fn enable_if(&mut self, is_needed: bool) {
        self.is_on |= is_needed;
    }

    pub(crate) fn set_has_rules(&mut self, has_rules: bool) {
        self.needs_scope = has_rules;
    }

    /// The tenant, mountpoint and attributes of a client, if rules may read them.
    pub(crate) fn scope_of(&self, entry: &Entry) -> Option<String> {
        self.needs_scope.then(|| scope::to_json(&entry.identity)).flatten()
    }

    /// Adds the result of [`Self::scope_of`] to an event.
    pub(crate) fn with_scope(&self, event: Message, scope: Option<&str>) -> Message {
        match scope.filter(|_| self.needs_scope) {
            client_scope @ Some(_) => event.with_metadata(Metadata { client_scope, ..Metadata::default() }),
            None => event,
        }
    }

    pub(crate) const fn set_closing_for_clean_start(&mut self, is_discarding: bool) {
        self.is_discarding = is_discarding;
    }

    pub(crate) const fn end_cause(&self, closing: Closing) -> EndCause {
        EndCause::of(closing, self.is_discarding)
    }

    /// See [`EventOrder::admits`].
    #[inline]
    pub(crate) fn admits(&mut self, id: MessageId, counters: &Counters) -> bool {
        self.order.admits(id, counters)
    }

    pub(crate) const fn next_event_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Remembers the clients without a saved end of their connection.
    pub(crate) fn add_interrupted(&mut self, sessions: &[store::SessionHead]) {
        let connected = sessions.iter().filter(|head| head.record.as_ref().is_some_and(|it| it.detached_at.is_none()));
        self.interrupted.extend(connected.map(|head| ((*head.client_id).into(), Epoch(head.epoch))));
    }

    /// Takes up to `limit` interrupted clients, and returns whether more are left.
    pub(crate) fn take_interrupted(&mut self, limit: usize) -> (InterruptedClients, bool) {
        match self.interrupted.len().saturating_sub(limit) {
            0 => (std::mem::take(&mut self.interrupted), false),
            rest => (self.interrupted.split_off(rest), true),
        }
    }

    fn new_event(&self, entry: &Entry, event: &str, address: String) -> ClientEvent {
        ClientEvent {
            event: event.to_owned(),
            client: entry.session.client_id().to_string(),
            at: wall_millis(),
            node: self.node.to_string(),
            address,
            user: entry.username().map(str::to_owned),
            ..ClientEvent::default()
        }
    }

    /// An event of a connected client, or `None` if events are off.
    pub(crate) fn event(&self, entry: &Entry, event: &str) -> Option<ClientEvent> {
        let conn = entry.conn.as_ref().filter(|_| self.is_on && !entry.is_bridge())?;
        let (protocol, connected_at) = (Some(entry.protocol_level()), Some(entry.history.last_change_at()));
        let details = EventDetails { protocol, connected_at, ..EventDetails::default() };
        Some(ClientEvent { details, ..self.new_event(entry, event, conn.connected.peername()) })
    }

    pub(crate) fn connected(&self, entry: &Entry) -> Option<ClientEvent> {
        let mut event = self.event(entry, "connected")?;
        let (details, connection) = (&mut event.details, entry.session.connection());
        (details.keepalive, details.is_bridge) = connection.map(|it| (it.keep_alive, it.is_bridge)).unzip();
        (details.clean_start, details.session_expiry) = (Some(entry.clean_start), Some(entry.session.expiry()));
        Some(event)
    }

    /// Completes an event that was made while the connection still existed.
    pub(crate) fn disconnected(&self, mut event: ClientEvent, closing: Closing) -> ClientEvent {
        (event.reason, event.details.cause) =
            (Some(close_reason(closing).1), Some(self.end_cause(closing).name().to_owned()));
        event
    }

    /// The last event of a connection that has ended with its node. `None` if the client has connected again.
    pub(crate) fn interrupted(&self, entry: &Entry, epoch: Epoch) -> Option<ClientEvent> {
        let event = || self.new_event(entry, "disconnected", entry.identity.ip().to_string());
        let is_offline = entry.epoch == epoch && entry.conn.is_none() && !entry.is_bridge();
        is_offline.then(|| ClientEvent { reason: Some(NODE_FAILED.to_owned()), ..event() })
    }

    /// The event that another node publishes if this one fails.
    pub(crate) fn last_will(&self, entry: &Entry) -> Option<LastWill> {
        let event = ClientEvent { reason: Some(NODE_FAILED.to_owned()), ..self.event(entry, "disconnected")? };
        let message = self.with_scope(event_message(&event, &event.topic()), self.scope_of(entry).as_deref());
        mqtt::topic::valid_name(message.topic()).then(|| LastWill {
            client_id: last_event_key(&event.client),
            epoch: entry.will_epoch,
            user: None,
            ip: entry.identity.ip(),
            will: Will { message, delay: RECONNECT_GRACE_SECS, expiry: None },
            session_expiry: u32::MAX,
            due_in: None,
        })
    }
}

/// Copies of `event` that list these filters, each within the limit for one event.
pub(crate) fn with_filters<'f>(
    event: &ClientEvent,
    filters: impl Iterator<Item = (&'f Arc<str>, Qos)>,
) -> Vec<ClientEvent> {
    let (mut events, mut bytes) = (Vec::new(), MAX_FILTER_BYTES);
    for (filter, qos) in filters {
        if bytes >= MAX_FILTER_BYTES {
            events.push(event.clone());
            bytes = 0;
        }
        bytes += filter.len();
        if let Some(event) = events.last_mut() {
            event.details.qos.push(qos as u8);
            event.filters.push(mqtt::topic::abbreviate_queue(filter).to_owned());
        }
    }
    events
}

/// With `hash_clientid`, an event goes to the same member of a group as the messages of its client.
pub(crate) fn key_of(event: &Message) -> Option<u64> {
    Some(derived_key(&ClientEvent::from_json(event.payload())?.client))
}

/// The last event of a connection has no number. Only rules see an event that is not public.
pub(crate) fn to_message(event: ClientEvent, epoch: Epoch, number: Option<u64>, is_public: bool) -> Message {
    let (id, mut topic) = (event_id(&event.client, epoch, number.map(|number| number as u32)), event.topic());
    if !is_public {
        topic = topic.replacen("$presence/", HIDDEN_EVENTS, 1);
    }
    let mut message = event_message(&ClientEvent { order: order_text(epoch, number), ..event }, &topic);
    message.id = id;
    message
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use mqtt::ReasonCode;

    use super::*;
    use crate::worker::parts::testing;
    use crate::worker::sessions::table::Slot;

    #[test]
    fn many_filters_are_split_over_events() {
        let filters: Vec<Arc<str>> =
            ["a", "b", "c"].iter().map(|name| name.repeat(MAX_FILTER_BYTES / 2).into()).collect();
        let events = with_filters(&ClientEvent::default(), filters.iter().map(|filter| (filter, Qos::AtLeastOnce)));
        assert_eq!(
            events.iter().map(|it| (it.filters.len(), it.details.qos.len())).collect::<Vec<_>>(),
            [(2, 2), (1, 1)]
        );
        assert!(with_filters(&ClientEvent::default(), [].into_iter()).is_empty());
    }

    #[test]
    fn interrupted_event_ends_with_reconnect() {
        let (presence, sessions) = (PresenceEvents::new("n1".into()), testing::sessions(&["pump"]));
        let entry = sessions.at(Slot(0)).unwrap();
        assert!(presence.interrupted(entry, Epoch(entry.epoch.0 + 1)).is_none());
        let event = presence.interrupted(entry, entry.epoch).unwrap();
        assert_eq!((&*event.node, event.reason.as_deref()), ("n1", Some(NODE_FAILED)));
        assert_eq!(to_message(event.clone(), entry.epoch, None, true).topic(), "$presence/pump");
        assert!(to_message(event, entry.epoch, None, false).topic().starts_with(HIDDEN_EVENTS));
    }

    #[test]
    fn clean_start_has_cause_discarded() {
        let (mut presence, closing) = (PresenceEvents::new("n1".into()), Closing::Server(ReasonCode::SessionTakenOver));
        let causes = [false, true].map(|is_discarding| {
            presence.set_closing_for_clean_start(is_discarding);
            presence.disconnected(ClientEvent::default(), closing).details.cause.unwrap()
        });
        assert_eq!(causes, ["takenover", "discarded"]);
    }
}
