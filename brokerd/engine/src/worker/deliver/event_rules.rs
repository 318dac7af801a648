//! Runs the rules for events of clients. The events come from the queue of one bridge in the cluster, which keeps their order
//! and also has those of a failed node's clients.

use std::collections::VecDeque;

use brokerd_base::registry::ClientEvent;
use brokerd_base::router::Outcome;
use brokerd_base::time::wall_millis;
use mqtt::ReasonCode;
use rules::{Context, Event, Input, MAX_STEPS};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::presence::NODE_FAILED;
use super::route::Routed;
use crate::worker::shard::Shard;
use crate::worker::shard::turn::Waiting;
use crate::worker::shard::workers::Workers;

/// What a worker has done with some events in one turn.
#[derive(Default)]
struct Piece {
    /// For each event, whether all receivers have its outputs. `None` if nobody has to confirm any.
    confirmations: Vec<Option<oneshot::Receiver<bool>>>,
    refusal: Option<ReasonCode>,
    rest: VecDeque<Context>,
}

impl Workers {
    /// Runs the rules for events in order. Each event has its unique id and its JSON. Returns how many of the first ones are
    /// done, with all their outputs confirmed, and why the others are not.
    pub async fn run_event_rules(&self, events: &[(u128, &[u8])]) -> (usize, Option<ReasonCode>) {
        let (mut rest, mut ends) = (VecDeque::new(), Vec::new());
        for &(id, json) in events {
            rest.extend(ClientEvent::from_json(json).iter().flat_map(|event| contexts(event, id)));
            ends.push(rest.len());
        }
        let (mut confirmations, mut refusal) = (Vec::new(), None);
        while !rest.is_empty() && refusal.is_none() {
            let stopping = Piece { refusal: Some(ReasonCode::ServerShuttingDown), ..Piece::default() };
            let piece = self.ask(0, move |shard| shard.run_event_rules(rest)).await.unwrap_or(stopping);
            confirmations.extend(piece.confirmations);
            (rest, refusal) = (piece.rest, piece.refusal);
        }
        let mut done = 0;
        for confirmation in confirmations {
            if let Some(confirmation) = confirmation
                && confirmation.await != Ok(true)
            {
                refusal = Some(ReasonCode::QuotaExceeded);
                break;
            }
            done += 1;
        }
        (ends.partition_point(|end| *end <= done), refusal)
    }
}

impl Shard {
    /// Stops at a refusal, or when the rules have used the steps of a turn.
    fn run_event_rules(&mut self, rest: VecDeque<Context>) -> Piece {
        self.begin_turn();
        let (mut piece, mut steps) = (Piece { rest, ..Piece::default() }, 0);
        while steps < MAX_STEPS
            && piece.refusal.is_none()
            && let Some(event) = piece.rest.pop_front()
        {
            let ruled = self.ruling.active.clone().and_then(|active| {
                let outcome = self.evaluate(&active, Input::Context(&event), wall_millis());
                steps += outcome.steps;
                self.take_outcome(active, outcome)
            });
            let Some(ruled) = ruled else {
                piece.confirmations.push(None);
                continue;
            };
            piece.refusal = self.refusal_of_outputs(&ruled);
            if piece.refusal.is_none() {
                let (told, confirmation) = oneshot::channel();
                let ticket =
                    self.turn.wait(self.worker, Waiting::Published { told, remaining: 1, worst: Outcome::Done });
                let routed = self.route_with_outputs(*ruled, None, Some(ticket), |_, _| Routed::default());
                piece.confirmations.push(routed.ticket.map(|_| confirmation));
            }
        }
        piece
    }
}

/// An event with the fields of EMQX. An event about subscriptions becomes one for each filter.
fn contexts(event: &ClientEvent, id: u128) -> Vec<Context> {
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
