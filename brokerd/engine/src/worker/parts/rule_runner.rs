//! The rules that a worker runs, and the steps that they have taken for a client in this turn.

use std::sync::Arc;

use brokerd_base::registry::ClientEvent;
use brokerd_base::rulebook::Active;
use mqtt::Time;
use rules::{Context, Event, Output};
use serde_json::{Value, json};

use crate::worker::parts::presence::NODE_FAILED;
use crate::worker::sessions::table::SessionHandle;

/// Well below the steps of a rule, so that two expensive messages never share a turn.
const STEPS_OF_TURN: usize = rules::MAX_STEPS / 4;
/// Stands for the client id in delayed messages of rules. No rule runs for them, because their chain is forgotten. No client
/// may have this id.
pub(crate) const RULE: &str = rules::TOPIC_PREFIX;

#[derive(Default)]
pub(crate) struct RuleRunner {
    pub(crate) active: Option<Arc<Active>>,
    /// Whether events of clients are published. That goes on after the last event rule is removed, because other nodes hold
    /// the last events of the connected clients.
    pub(crate) has_events: bool,
    /// Whether a clean start is closing the earlier connection of its client.
    pub(crate) is_discarding: bool,
    /// The last client with its turn, and its steps. A worker handles the packets of one read in a row.
    spent: Option<((Option<SessionHandle>, Time), usize)>,
}

impl RuleRunner {
    pub(crate) fn follow(&mut self, active: Option<Arc<Active>>, has_presence: bool) {
        self.has_events |= has_presence || active.as_ref().is_some_and(|active| active.has_events());
        self.active = active;
    }

    /// Returns whether the other packets of this client must wait for the next turn. `None` stands for all senders
    /// without a connection.
    pub(crate) fn charge(&mut self, client: (Option<SessionHandle>, Time), steps: usize) -> bool {
        let steps = steps + self.spent.filter(|(last, _)| *last == client).map_or(0, |(_, steps)| steps);
        self.spent = (steps < STEPS_OF_TURN).then_some((client, steps));
        self.spent.is_none()
    }
}

/// What the rules have made of a message. Nothing of it is routed yet.
pub(crate) struct Ruled {
    pub(crate) active: Arc<Active>,
    pub(crate) outputs: Vec<Output>,
    pub(crate) is_rejected: bool,
}

/// An event with the fields of EMQX. An event about subscriptions becomes one for each filter.
pub(crate) fn event_contexts(event: &ClientEvent, id: u128) -> Vec<Context> {
    let Some(kind) = Event::ALL.into_iter().find(|kind| kind.name().rsplit('.').next() == Some(&event.event)) else {
        return Vec::new();
    };
    let address = event.address.parse::<std::net::SocketAddr>().ok();
    let (peerhost, details) = (address.map_or_else(|| event.address.clone(), |it| it.ip().to_string()), &event.details);
    let common = json!({
        "event": kind.name(), "clientid": event.client, "username": event.user, "timestamp": event.at, "node": event.node,
        "peername": event.address, "peerhost": peerhost, "client_attrs": {}, "connected_at": details.connected_at,
        "proto_ver": details.protocol, "proto_name": details.protocol.map(|it| if it == 3 { "MQIsdp" } else { "MQTT" }),
    });
    let own = match kind {
        Event::Connected => vec![json!({
            "keepalive": details.keepalive, "clean_start": details.clean_start, "expiry_interval": details.session_expiry,
            "is_bridge": details.is_bridge,
        })],
        Event::Disconnected => {
            let of_node = (event.reason.as_deref() == Some(NODE_FAILED)).then_some("node_down");
            let reason = of_node.or(details.cause.as_deref()).or(event.reason.as_deref());
            vec![json!({"disconnected_at": event.at, "reason": reason})]
        }
        Event::Subscribed | Event::Unsubscribed => {
            let own = |(at, filter)| json!({"topic": filter, "qos": details.qos.get::<usize>(at)});
            event.filters.iter().enumerate().map(own).collect()
        }
    };
    let context = |(own, number): (Value, u128)| {
        let fields =
            [&common, &own].into_iter().filter_map(Value::as_object).flatten().filter(|(_, value)| !value.is_null());
        let fields = fields.map(|(name, value)| (name.clone(), value.clone())).collect();
        Context { fields, payload: None, seed: id ^ number << 96 }
    };
    own.into_iter().zip(0..).map(context).collect()
}
