//! A client's side of a session: its subscription, and the exchanges of QoS 1 and 2 in both directions.

use std::collections::BTreeSet;

use guarantees::Guarantee;

use super::Role;
use crate::clock;
use crate::observations::{Arrival, Kind, Message, Observations};
use crate::packet::{self, PublishOut, Version, acknowledge};
use crate::read::{Packet, Publish};

/// A publisher sends no new message while this many are in flight.
const WINDOW: usize = 5;
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBREL: u8 = 0x62;
const PUBCOMP: u8 = 0x70;
const DUP_FLAG: u8 = 0x08;
const MIN_ERROR_CODE: u8 = 0x80;

#[derive(Default)]
pub(super) struct Session {
    /// Whether a node has accepted this session, and must still have it.
    pub(super) exists: bool,
    /// Packets to send.
    pub(super) output: Vec<u8>,
    /// How often the client has connected to another node than before.
    pub(super) moves: u32,
    subscription: SubscriptionState,
    /// In the order of publishing.
    in_flight: Vec<InFlight>,
    /// The packet identifiers of QoS 2 messages whose PUBREL has not arrived.
    received: BTreeSet<u16>,
}

#[derive(Default, PartialEq, Eq)]
enum SubscriptionState {
    #[default]
    No,
    Requested,
    Confirmed,
}

struct InFlight {
    id: u16,
    message: usize,
    /// `None` after PUBREC.
    publish: Option<Vec<u8>>,
}

impl Session {
    pub(super) const fn has_capacity(&self) -> bool {
        self.in_flight.len() < WINDOW
    }

    pub(super) fn waiting_reason(&self) -> Option<&'static str> {
        if self.subscription == SubscriptionState::Requested {
            Some("waits for SUBACK")
        } else if !self.in_flight.is_empty() {
            Some("waits for an acknowledgement")
        } else {
            (!self.received.is_empty()).then_some("waits for PUBREL")
        }
    }

    /// Sends again what is unacknowledged [MQTT-4.4.0-1], or discards it if the node has no session [MQTT-3.2.2-5].
    pub(super) fn resume(&mut self, is_present: bool, role: Role, version: Version) {
        if !is_present {
            *self = Self { moves: self.moves, ..Self::default() };
        }
        self.exists = role.is_persistent();
        for InFlight { id, publish, .. } in &mut self.in_flight {
            publish.iter_mut().for_each(|publish| publish[0] |= DUP_FLAG);
            self.output.extend(publish.clone().unwrap_or_else(|| acknowledge(PUBREL, *id)));
        }
        let filter = match role {
            Role::Subscriber { .. } | Role::RetainedReader { .. } => "m/#",
            Role::RuleSubscriber => "copy/#",
            Role::GroupMember => "$share/group/m/now/+",
            Role::Publisher { .. } | Role::WillOwner { .. } => return,
        };
        if self.subscription != SubscriptionState::Confirmed {
            self.subscription = SubscriptionState::Requested;
            self.output.extend(packet::subscribe(version, 1, &[(filter, 2)]));
        }
    }

    /// `delay` is in seconds, and applies to a delayed message.
    pub(super) fn publish(&mut self, number: usize, delay: u64, message: &Message, version: Version) {
        // The lowest free identifier, so that a node that remembers one for too long swallows a message.
        let id = (1..).find(|id| self.in_flight.iter().all(|other| other.id != *id)).expect("a free identifier");
        let topic = match message.kind {
            Kind::Delayed => format!("$delayed/{delay}/m/later/{}", message.publisher),
            _ => format!("m/now/{}", message.publisher),
        };
        tracing::debug!(client = message.publisher, id, topic, "publishes message {number}");
        let (payload, retain) = (number.to_string(), message.kind == Kind::Retained);
        let publish =
            PublishOut { retain, ..PublishOut::new(&topic, payload.as_bytes(), message.qos, id) }.encode(version);
        self.output.extend(&publish);
        self.in_flight.push(InFlight { id, message: number, publish: Some(publish) });
    }

    /// `name` identifies the subscription. Returns false if the node has refused it.
    pub(super) fn handle(&mut self, packet: Packet, role: Role, name: &str, observed: &mut Observations) -> bool {
        match packet {
            Packet::Suback(_, codes) if codes != [2] => return false,
            Packet::Suback(..) => {
                tracing::debug!("has subscribed");
                self.subscription = SubscriptionState::Confirmed;
                if let Role::RetainedReader { node } = role {
                    observed.retained.entry(node).or_default();
                } else {
                    let subscription = observed.subscriptions.entry(name.to_owned()).or_default();
                    subscription.confirmed_at.get_or_insert(clock::now());
                }
            }
            Packet::Publish(publish) => self.handle_publish(&publish, role, name, observed),
            Packet::Pubrel(id, _) => {
                tracing::trace!(id, "gets PUBREL");
                self.received.remove(&id);
                self.output.extend(acknowledge(PUBCOMP, id));
            }
            Packet::Puback(id, code) => self.handle_ack(id, code, observed),
            Packet::Pubrec(id, code) => self.handle_ack(id, code, observed),
            Packet::Pubcomp(id, code) => {
                tracing::trace!(id, code, "gets PUBCOMP");
                self.in_flight.retain(|flight| flight.id != id || flight.publish.is_some());
            }
            other => observed.report(Guarantee::Protocol, &format!("{name} got {other:?}")),
        }
        true
    }

    fn handle_ack(&mut self, id: u16, code: u8, observed: &mut Observations) {
        let Some(index) = self.in_flight.iter().position(|flight| flight.id == id) else {
            return observed
                .report(Guarantee::Protocol, &format!("packet {id} was acknowledged, but is not in flight"));
        };
        let number = self.in_flight[index].message;
        tracing::debug!(id, code, "gets the acknowledgement of message {number}");
        let message = &mut observed.messages[number];
        if code < MIN_ERROR_CODE {
            message.acknowledged_at.get_or_insert(clock::now());
            message.moves_at_acknowledgement = self.moves;
        }
        if code < MIN_ERROR_CODE && message.qos == 2 {
            self.in_flight[index].publish = None;
            self.output.extend(acknowledge(PUBREL, id));
        } else {
            self.in_flight.remove(index);
        }
    }

    fn handle_publish(&mut self, publish: &Publish, role: Role, name: &str, observed: &mut Observations) {
        let Publish { id, qos, dup, retain, .. } = *publish;
        if qos == 1 && self.received.contains(&id) {
            observed.report(Guarantee::Protocol, &format!("{name} got packet {id} at QoS 1 before its PUBREL"));
        }
        let is_new = qos < 2 || self.received.insert(id);
        if qos > 0 {
            self.output.extend(acknowledge(if qos == 1 { PUBACK } else { PUBREC }, id));
        }
        let message = publish.text().parse().expect("the number of a message");
        tracing::debug!(id, qos, dup, retain, is_new, "gets message {message}");
        match role {
            Role::RetainedReader { node } if retain => drop(observed.retained.insert(node, Some(message))),
            Role::Subscriber { .. } | Role::GroupMember | Role::RuleSubscriber if is_new && !retain => {
                let arrival = Arrival { message, qos, at: clock::now(), moves: self.moves, has_dup_flag: dup };
                observed.subscriptions.entry(name.to_owned()).or_default().arrivals.push(arrival);
            }
            _ => {}
        }
    }
}
