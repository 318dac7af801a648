//! Publishes what clients do to `$presence/CLIENTID`, if `mqtt.presence` is on, or else for event rules only. Another node has the last event of each
//! client, in case this one fails.

use std::sync::Arc;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::{ClientEvent, Epoch, EventDetails, LastWill, Service, event_id, held_event, order_text};
use brokerd_base::router::OnDelivered;
use brokerd_base::time::wall_millis;
use brokerd_config::HIDDEN_EVENTS;
use mqtt::session::{Closing, Will};
use mqtt::{Message, Qos, ReasonCode, Version};

use crate::worker::shard::story::ending;
use crate::worker::shard::turn::Waiting;
use crate::worker::shard::workers::Workers;
use crate::worker::shard::{Entry, Shard};

/// Seconds in which a client of a failed node can connect again, so that nobody learns that it was gone.
pub(crate) const RETURN: u32 = 3;
/// The reason of a client whose node could not say goodbye.
pub(crate) const NODE_FAILED: &str = "its node failed";
/// UTF-8 text, as a property of MQTT 5.0.
const IS_TEXT: [u8; 2] = [1, 1];
/// The most bytes of filters in one event. The rest follows in the next one.
const FILTERS: usize = 64 << 10;

impl Shard {
    /// Returns an event of a connected client. `None` if nobody wants to know.
    pub(crate) fn event(&self, slot: u32, event: &str) -> Option<ClientEvent> {
        if !self.ruling.has_events {
            return None;
        }
        let entry = self.sessions.at(slot).filter(|entry| !entry.is_bridge())?;
        Some(ClientEvent {
            event: event.to_owned(),
            client: entry.session.client_id().to_string(),
            at: wall_millis(),
            node: self.shared.node.to_string(),
            address: entry.conn.as_ref()?.connected.peername(),
            user: entry.username().map(str::to_owned),
            details: EventDetails {
                protocol: Some(match entry.session.version() {
                    Version::V31 => 3,
                    Version::V311 => 4,
                    Version::V5 => 5,
                }),
                connected_at: Some(entry.history.since()),
                ..EventDetails::default()
            },
            ..ClientEvent::default()
        })
    }

    pub(crate) fn tell_connected(&mut self, slot: u32) {
        let Some((mut event, entry)) = self.event(slot, "connected").zip(self.sessions.at(slot)) else { return };
        let (details, connection) = (&mut event.details, entry.session.connection());
        (details.keepalive, details.is_bridge) = connection.map(|it| (it.keep_alive, it.is_bridge)).unzip();
        (details.clean_start, details.session_expiry) = (Some(entry.clean_start), Some(entry.session.expiry()));
        self.tell_event(slot, &event);
        if let Some(last) = self.sessions.at(slot).and_then(|entry| self.event_to_entrust(slot, entry)) {
            self.shared.elsewhere.will_waits(last);
        }
    }

    /// The event that another node publishes if this one fails.
    pub(crate) fn event_to_entrust(&self, slot: u32, entry: &Entry) -> Option<LastWill> {
        let event = self.event(slot, "disconnected")?;
        let event = ClientEvent { reason: Some(NODE_FAILED.to_owned()), ..event };
        let message = message(&event, &event.topic());
        mqtt::topic::valid_name(message.topic()).then(|| LastWill {
            client_id: held_event(&event.client),
            epoch: entry.will_epoch,
            user: None,
            ip: entry.identity.ip(),
            will: Will { message, delay: RETURN, expiry: None },
            session_expiry: u32::MAX,
            due_in: None,
        })
    }

    /// Tells which subscriptions a client has made or ended.
    pub(crate) fn tell_subscriptions<'f>(
        &mut self,
        slot: u32,
        event: &str,
        filters: impl IntoIterator<Item = (&'f Arc<str>, Qos)>,
    ) {
        let Some(mut event) = self.event(slot, event) else { return };
        let mut bytes = 0;
        for (filter, qos) in filters {
            event.details.qos.push(qos as u8);
            bytes += filter.len();
            event.filters.push(mqtt::topic::abbreviate_queue(filter).to_owned());
            if bytes >= FILTERS {
                self.tell_event(slot, &event);
                event.filters.clear();
                event.details.qos.clear();
                bytes = 0;
            }
        }
        if !event.filters.is_empty() {
            self.tell_event(slot, &event);
        }
    }

    fn tell_event(&mut self, slot: u32, event: &ClientEvent) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let epoch = entry.will_epoch;
        self.last_event += 1;
        self.publish_event(event.clone(), epoch, Some(self.last_event), None);
    }

    /// Tells that a connection has ended. `event` was made before that.
    pub(crate) fn tell_disconnected(&mut self, slot: u32, event: Option<ClientEvent>, closing: Closing) {
        let Some((event, entry)) = event.zip(self.sessions.at(slot)) else { return };
        let epoch = entry.will_epoch;
        let mut event = ClientEvent { reason: Some(ending(closing).1), ..event };
        event.details.cause = Some(cause(closing, self.ruling.is_discarding));
        let held = held_event(&event.client);
        let (elsewhere, forward) = (self.shared.elsewhere.clone(), self.shared.forward.clone());
        let withdraw = OnDelivered::patient(move |outcome| {
            if !(outcome.is_refusal() && forward.service() == Service::Refusing) {
                elsewhere.withdraw(&held, epoch);
            }
        });
        // With replicas, the other node keeps the event until all receivers have it.
        self.publish_event(
            event,
            epoch,
            None,
            (self.turn.service.is_replicated() && !self.is_stopping).then(|| withdraw.clone()),
        );
    }

    /// The last event of a connection has no number.
    pub(crate) fn publish_event(
        &mut self,
        event: ClientEvent,
        epoch: Epoch,
        number: Option<u64>,
        done: Option<Arc<OnDelivered>>,
    ) {
        let message = self.numbered(event, epoch, number);
        if !mqtt::topic::valid_name(message.topic()) || !self.shared.elsewhere.is_first_copy(message.id) {
            return; // the client id is too long for a topic, or the client has connected to another node
        }
        self.counters.inc(Metric::PresenceEvents);
        // Nobody waits for an event, but peers must confirm it, so that it outlives a broken link.
        let ticket = |shard: &mut Self, count| Some(shard.turn.wait(shard.worker, Waiting::redispatched(done, count)));
        let under_pressure = self.turn.under_pressure;
        let message = Arc::new(message);
        self.route(&message, message.topic(), 0, None, None, ticket);
        self.turn.under_pressure = under_pressure;
    }

    fn numbered(&self, event: ClientEvent, epoch: Epoch, number: Option<u64>) -> Message {
        let (id, mut topic) = (event_id(&event.client, epoch, number.map(|number| number as u32)), event.topic());
        if !self.shared.settings.presence {
            topic = topic.replacen("$presence/", HIDDEN_EVENTS, 1);
        }
        let mut message = message(&ClientEvent { order: order_text(epoch, number), ..event }, &topic);
        message.id = id;
        message
    }
}

/// Why a connection has ended, in the words of EMQX.
fn cause(closing: Closing, is_discarding: bool) -> String {
    let cause = match closing {
        Closing::Normal => "normal",
        Closing::WithWill => "disconnect_with_will_message",
        Closing::Lost => "tcp_closed",
        Closing::Violation(_) => "protocol_error",
        Closing::Redirected => "use_another_server",
        Closing::Server(ReasonCode::SessionTakenOver) if is_discarding => "discarded",
        Closing::Server(ReasonCode::SessionTakenOver) => "takenover",
        Closing::Server(ReasonCode::AdministrativeAction) => "kicked",
        Closing::Server(ReasonCode::KeepAliveTimeout) => "keepalive_timeout",
        Closing::Server(ReasonCode::NotAuthorized) => "not_authorized",
        Closing::Server(ReasonCode::Banned) => "banned",
        Closing::Server(ReasonCode::ServerShuttingDown) => "server_shutting_down",
        Closing::Server(ReasonCode::ServerBusy) => "server_busy",
        Closing::Server(ReasonCode::QuotaExceeded) => "quota_exceeded",
        Closing::Server(_) => "internal_error",
    };
    cause.to_owned()
}

fn message(event: &ClientEvent, topic: &str) -> Message {
    let mut message = Message::new(topic, &IS_TEXT, &event.to_json());
    message.qos = Qos::AtLeastOnce;
    message
}

impl Workers {
    /// Publishes the last event about a client of a node that has failed.
    pub(crate) async fn send_event_of(&self, client: String, last: LastWill) {
        let Some(event) = ClientEvent::from_json(last.will.message.payload()) else { return };
        let event = ClientEvent { at: wall_millis(), ..event };
        let send = move |shard: &mut Shard| {
            shard.begin_turn();
            if !shard.complete_broadcast(&shard.numbered(event.clone(), last.epoch, None)) {
                shard.publish_event(event, last.epoch, None, None);
            }
        };
        let _ = self.ask(self.worker_of(&client), send).await; // the node may stop meanwhile
    }
}
