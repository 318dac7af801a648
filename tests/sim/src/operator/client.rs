//! The clients of the operator's cluster. The user name of a client is its tenant.

use std::collections::BTreeMap;

use guarantees::Guarantee;

use super::Operator;
use super::ledger::Receiver;
use crate::clock::{self, Millis};
use crate::packet::{self, Connect, PublishOut, Version};
use crate::read::{Connack, Packet};

pub(super) const TENANTS: [&str; 2] = ["acme", "bolt"];
pub(super) const DELAY: Millis = 20_000;
/// Longer than `mqtt.connect_timeout`.
const ANSWER_TIMEOUT: Millis = 15_000;
/// A device leaves after this time without a message.
const IDLE_TIME: Millis = 300;
const STEP: Millis = 10;
const PUBACK: u8 = 0x40;

/// A client that connects, publishes a few messages and leaves. It never resends one.
pub(super) struct Publisher {
    socket: u64,
    node: usize,
    tenant: &'static str,
    count: u16,
    /// The numbers of the messages without an answer, by their packet identifiers.
    unanswered: BTreeMap<u16, usize>,
    deadline: Millis,
    is_in_cluster: bool,
}

impl Operator {
    pub(super) fn start_publisher(&mut self, node: usize, count: u16) -> Publisher {
        let tenant = self.random.pick(&TENANTS);
        let connect = Connect::v5(&format!("office{}", clock::now())).login(tenant, "any");
        Publisher {
            socket: self.connections.open(&mut self.world, node, connect),
            node,
            tenant,
            count,
            unanswered: BTreeMap::new(),
            deadline: clock::now() + ANSWER_TIMEOUT,
            is_in_cluster: self.members.contains(&node),
        }
    }

    /// Returns whether all messages were acknowledged, once the publisher has left.
    pub(super) fn poll_publisher(&mut self, publisher: &mut Publisher) -> Option<bool> {
        let is_accepted = loop {
            match self.connections.next(&mut self.world, publisher.socket) {
                None if clock::now() < publisher.deadline => return None,
                Some(Some(Packet::Connack(Connack { code: 0, .. }))) => self.send_messages(publisher),
                Some(Some(Packet::Puback(id, 0..0x80))) => {
                    let number = publisher.unanswered.remove(&id).expect("a known packet identifier");
                    tracing::debug!("n{} acknowledges message {number}", publisher.node + 1);
                    match publisher.is_in_cluster {
                        true => self.world.observed.ledger.acknowledge(number),
                        false => self.world.observed.ledger.acknowledge_outside(number),
                    }
                    if publisher.unanswered.is_empty() {
                        break true;
                    }
                }
                _ => break false,
            }
        };
        self.connections.close(&self.world, publisher.socket);
        Some(is_accepted)
    }

    fn send_messages(&mut self, publisher: &mut Publisher) {
        for id in 1..=publisher.count {
            let is_delayed = self.random.one_in(5);
            let number = self.world.observed.ledger.send(publisher.tenant, is_delayed);
            let topic = if is_delayed { format!("$delayed/{}/m/later", DELAY / 1000) } else { "m/now".to_owned() };
            tracing::debug!(topic, publisher.tenant, "message {number} goes to n{}", publisher.node + 1);
            let publish = PublishOut::new(&topic, number.to_string().as_bytes(), 1, id).encode(Version::V5);
            self.world.sockets.send(publisher.socket, Some(publish));
            publisher.unanswered.insert(id, number);
        }
    }

    /// Returns whether the node has acknowledged all messages.
    pub(super) fn try_publish(&mut self, node: usize, count: u16) -> bool {
        let mut publisher = self.start_publisher(node, count);
        loop {
            if let Some(is_accepted) = self.poll_publisher(&mut publisher) {
                return is_accepted;
            }
            self.wait(STEP);
        }
    }

    fn await_packet(&mut self, socket: u64, timeout: Millis) -> Option<Packet> {
        let until = clock::now() + timeout;
        loop {
            match self.connections.next(&mut self.world, socket) {
                None if clock::now() < until => self.wait(STEP),
                packet => return packet.flatten(),
            }
        }
    }

    /// A device subscribes, and reads its queue. Returns whether the node has accepted it.
    pub(super) fn try_visit(&mut self, node: usize, device: Receiver, must_have_session: bool) -> bool {
        let Receiver::Device(tenant, client_id) = device else { unreachable!("only a device connects") };
        let connect = Connect::v5(client_id).persistent().login(tenant, "any");
        let socket = self.connections.open(&mut self.world, node, connect);
        let mut is_subscribed = false;
        while let Some(packet) = self.await_packet(socket, if is_subscribed { IDLE_TIME } else { ANSWER_TIMEOUT }) {
            let observed = &mut self.world.observed;
            match packet {
                Packet::Connack(Connack { code: 0, session_present, .. }) => {
                    tracing::info!(session_present, "{device:?} connects to n{}", node + 1);
                    if must_have_session && !session_present && observed.ledger.is_subscribed(device) {
                        observed.report(Guarantee::SessionPresent, &format!("{device:?} has lost its session"));
                    }
                    self.world.sockets.send(socket, Some(packet::subscribe(Version::V5, 1, &[("m/#", 1)])));
                }
                Packet::Suback(_, codes) if codes == [1] => {
                    is_subscribed = true;
                    observed.ledger.subscribe(device);
                }
                Packet::Publish(message) => {
                    let number = message.text().parse().expect("a number");
                    if !observed.ledger.is_meant_for(device, number) {
                        observed
                            .report(Guarantee::OnlySubscribed, &format!("{device:?} gets another tenant's message"));
                    }
                    observed.ledger.receive(device, number);
                    self.world.sockets.send(socket, Some(packet::acknowledge(PUBACK, message.id)));
                }
                _ => break,
            }
        }
        self.connections.close(&self.world, socket);
        is_subscribed
    }
}
