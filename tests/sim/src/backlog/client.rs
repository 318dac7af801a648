//! A client that does what the story says: a device that publishes, or a worker that needs time for each message. It
//! reconnects by itself only if a node ends its connection.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use guarantees::Guarantee;

use super::record::{Delivery, Message, Target};
use crate::clock::{self, Millis};
use crate::packet::{self, Connect, PublishOut, Version, acknowledge};
use crate::read::{self, Connack, Packet};
use crate::world::World;

const GROUP_FILTER: &str = "$share/workers/jobs/+";
const ORDINARY_FILTER: &str = "news/+";
const RETRY_DELAY: Millis = 150;
/// A node has ended a connection at most this long before its client notices.
const MAX_CLOSE_DELAY: Millis = 60;
/// Less than a socket holds, because a simulated client cannot wait for it.
const MAX_IN_FLIGHT_BYTES: usize = 100_000;
const RECEIVE_MAXIMUM: u8 = 0x21;
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBREL: u8 = 0x62;
const PUBCOMP: u8 = 0x70;
const DUP_FLAG: u8 = 0x08;
const MIN_ERROR_CODE: u8 = 0x80;

#[derive(Clone, Copy, Debug)]
pub(super) struct Profile {
    pub(super) qos: u8,
    /// The limit of unacknowledged messages, in both directions.
    pub(super) window: u16,
    pub(super) is_persistent: bool,
    pub(super) has_ordinary_subscription: bool,
}

pub(super) struct Client {
    pub(super) name: String,
    pub(super) profile: Profile,
    /// The node of its latest CONNECT.
    pub(super) node: usize,
    pub(super) wants_membership: bool,
    /// The time for one message. `None` while the worker is stalled.
    pub(super) work_time: Option<Millis>,
    number: usize,
    state: State,
    input: Vec<u8>,
    output: Vec<u8>,
    has_session: bool,
    subscription: Subscription,
    /// Packet identifiers and message numbers. A worker forgets these messages when its connection ends.
    unprocessed: VecDeque<(u16, usize, Delivery)>,
    worked_at: Millis,
    /// The identifiers of processed QoS 2 messages whose PUBREL has not arrived.
    unreleased: BTreeSet<u16>,
    /// The PUBLISH or PUBREL to send again. The identifier of a message is its number plus 1.
    in_flight: BTreeMap<u16, Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Offline,
    Retrying { at: Millis },
    Connecting { socket: u64 },
    Connected { socket: u64 },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Subscription {
    Confirmed {
        is_member: bool,
    },
    Requested,
    /// The connection ended before the answer.
    Unknown,
}

impl Client {
    pub(super) fn new(number: usize, role: &str, profile: Profile) -> Self {
        let name = format!("{role}{number}");
        tracing::info!(client = name, ?profile, "appears");
        Self {
            name,
            profile,
            node: 0,
            wants_membership: false,
            work_time: Some(0),
            number,
            state: State::Offline,
            input: Vec::new(),
            output: Vec::new(),
            has_session: false,
            subscription: Subscription::Confirmed { is_member: false },
            unprocessed: VecDeque::new(),
            worked_at: 0,
            unreleased: BTreeSet::new(),
            in_flight: BTreeMap::new(),
        }
    }

    pub(super) fn is_offline(&self) -> bool {
        self.state == State::Offline
    }

    pub(super) const fn is_connected(&self) -> bool {
        matches!(self.state, State::Connected { .. })
    }

    /// Whether the client waits for no answer.
    pub(super) fn is_settled(&self) -> bool {
        let wanted = Subscription::Confirmed { is_member: self.wants_membership };
        self.is_offline() || (self.is_connected() && self.subscription == wanted && self.in_flight.is_empty())
    }

    pub(super) fn can_publish(&self) -> bool {
        let bytes: usize = self.in_flight.values().map(Vec::len).sum();
        self.is_connected() && self.in_flight.len() < usize::from(self.profile.window) && bytes < MAX_IN_FLIGHT_BYTES
    }

    const fn socket(&self) -> Option<u64> {
        match self.state {
            State::Connecting { socket } | State::Connected { socket } => Some(socket),
            State::Offline | State::Retrying { .. } => None,
        }
    }

    /// An existing connection stays open, so the new one takes its session over.
    pub(super) fn connect(&mut self, node: usize, world: &mut World) {
        tracing::info!(client = self.name, "connects to n{}", node + 1);
        self.forget_connection(clock::now(), world);
        let window = packet::property_u16(RECEIVE_MAXIMUM, self.profile.window);
        let mut connect = Connect::v5(&self.name).keep_alive(0).property(window);
        if self.profile.is_persistent {
            connect = connect.persistent();
        }
        let socket = world.sockets.connect(self.number, node);
        world.sockets.send(socket, Some(connect.encode()));
        self.node = node;
        self.state = State::Connecting { socket };
    }

    pub(super) fn close(&mut self, world: &mut World) {
        if let Some(socket) = self.socket() {
            world.sockets.send(socket, None);
        }
        self.forget_connection(clock::now(), world);
    }

    fn retry(&mut self, why: &str, world: &mut World) {
        tracing::info!(client = self.name, "{why} at n{}", self.node + 1);
        self.close(world);
        self.forget_connection(clock::now().saturating_sub(MAX_CLOSE_DELAY), world);
        self.state = State::Retrying { at: clock::now() + RETRY_DELAY };
    }

    fn forget_connection(&mut self, ended_at: Millis, world: &mut World) {
        self.state = State::Offline;
        self.input.clear();
        self.output.clear();
        self.unprocessed.clear();
        if !self.profile.is_persistent {
            self.subscription = Subscription::Confirmed { is_member: false };
            world.observed.backlog.leave(self.number, ended_at);
        } else if self.subscription == Subscription::Requested {
            self.subscription = Subscription::Unknown;
        }
    }

    pub(super) fn publish(&mut self, target: Target, size: usize, world: &mut World) {
        let messages = &mut world.observed.backlog.messages;
        let number = messages.len();
        let sent_at = clock::now();
        messages.push(Message { device: self.number, target, sent_at, acknowledged_at: None, deliveries: Vec::new() });
        let topic = format!("{}/{}", if target == Target::Group { "jobs" } else { "news" }, self.number);
        tracing::debug!(client = self.name, topic, "publishes message {number}");
        let mut payload = number.to_string().into_bytes();
        payload.resize(size, b' ');
        let id = u16::try_from(number + 1).expect("a short story");
        let mut publish = PublishOut::new(&topic, &payload, self.profile.qos, id).encode(Version::V5);
        self.output.extend(&publish);
        publish[0] |= DUP_FLAG;
        self.in_flight.insert(id, publish);
    }

    /// With `may_roam`, a client that has lost its connection tries the next node.
    pub(super) fn tick(&mut self, now: Millis, may_roam: bool, world: &mut World) {
        match self.state {
            State::Retrying { at } if at <= now => {
                self.connect((self.node + usize::from(may_roam)) % world.nodes.len(), world);
            }
            State::Connected { socket } => {
                self.update_subscription(world);
                self.work(now, world);
                if !self.output.is_empty() {
                    world.sockets.send(socket, Some(std::mem::take(&mut self.output)));
                }
            }
            State::Offline | State::Retrying { .. } | State::Connecting { .. } => {}
        }
    }

    fn update_subscription(&mut self, world: &mut World) {
        match self.subscription {
            Subscription::Requested => return,
            Subscription::Confirmed { is_member } if is_member == self.wants_membership => return,
            Subscription::Confirmed { .. } | Subscription::Unknown => self.subscription = Subscription::Requested,
        }
        if self.wants_membership {
            let mut filters = vec![(GROUP_FILTER, self.profile.qos)];
            filters.extend(self.profile.has_ordinary_subscription.then_some((ORDINARY_FILTER, self.profile.qos)));
            self.output.extend(packet::subscribe(Version::V5, 1, &filters));
        } else {
            world.observed.backlog.leave(self.number, clock::now());
            self.output.extend(packet::unsubscribe(Version::V5, 1, &[GROUP_FILTER]));
        }
    }

    fn work(&mut self, now: Millis, world: &mut World) {
        while let Some(time) = self.work_time
            && self.worked_at + time <= now
            && let Some((id, number, delivery)) = self.unprocessed.pop_front()
        {
            self.worked_at = now;
            self.output.extend(acknowledge(if delivery.qos == 1 { PUBACK } else { PUBREC }, id));
            if delivery.qos == 1 || self.unreleased.insert(id) {
                tracing::debug!(client = self.name, "has processed message {number}");
                world.observed.backlog.messages[number].deliveries.push(delivery);
            }
        }
    }

    /// Handles bytes from a node. `None` is the end of the connection.
    pub(super) fn receive(&mut self, socket: u64, bytes: Option<Vec<u8>>, world: &mut World) {
        if self.socket() != Some(socket) {
            return;
        }
        let Some(bytes) = bytes else { return self.retry("is disconnected", world) };
        self.input.extend(bytes);
        while let Some((packet, length)) = read::packet(&self.input, Version::V5).expect("a valid packet") {
            self.input.drain(..length);
            self.handle(packet, socket, world);
        }
    }

    fn handle(&mut self, packet: Packet, socket: u64, world: &mut World) {
        match packet {
            Packet::Connack(Connack { code: 0, session_present, .. }) => {
                tracing::info!(client = self.name, session_present, "is accepted by n{}", self.node + 1);
                if self.has_session && !session_present {
                    world.observed.report(Guarantee::SessionPresent, &format!("{} has lost its session", self.name));
                }
                self.has_session = self.profile.is_persistent;
                self.state = State::Connected { socket };
                self.output.extend(self.in_flight.values().flatten());
            }
            Packet::Connack(Connack { code, .. }) | Packet::Disconnect(code) => {
                self.retry(&format!("gets {code:#04x}"), world);
            }
            Packet::Suback(_, codes) | Packet::Unsuback(_, codes)
                if codes.iter().any(|code| *code >= MIN_ERROR_CODE) =>
            {
                self.retry("cannot change its subscription", world);
            }
            Packet::Suback(..) => {
                tracing::info!(client = self.name, "is a member");
                self.subscription = Subscription::Confirmed { is_member: true };
                world.observed.backlog.join(self.number, clock::now());
            }
            Packet::Unsuback(..) => self.subscription = Subscription::Confirmed { is_member: false },
            Packet::Publish(publish) => {
                let number = publish.text().split(' ').next().and_then(|it| it.parse().ok()).expect("a number");
                tracing::debug!(client = self.name, publish.id, publish.qos, "gets message {number}");
                let delivery = Delivery { worker: self.number, qos: publish.qos, arrived_at: clock::now() };
                self.unprocessed.push_back((publish.id, number, delivery));
            }
            Packet::Pubrel(id, _) => {
                self.unreleased.remove(&id);
                self.output.extend(acknowledge(PUBCOMP, id));
            }
            Packet::Puback(id, code) | Packet::Pubrec(id, code) => self.handle_ack(id, code, world),
            Packet::Pubcomp(id, _) => drop(self.in_flight.remove(&id)),
            other => world.observed.report(Guarantee::Protocol, &format!("{} got {other:?}", self.name)),
        }
    }

    fn handle_ack(&mut self, id: u16, code: u8, world: &mut World) {
        let number = usize::from(id) - 1;
        tracing::debug!(client = self.name, code, "gets the acknowledgement of message {number}");
        self.in_flight.remove(&id);
        if code >= MIN_ERROR_CODE {
            world.observed.backlog.refused += 1;
            return;
        }
        world.observed.backlog.messages[number].acknowledged_at.get_or_insert(clock::now());
        if self.profile.qos == 2 {
            self.output.extend(acknowledge(PUBREL, id));
            self.in_flight.insert(id, acknowledge(PUBREL, id));
        }
    }
}
