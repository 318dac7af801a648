//! A client: it connects, roams between nodes, retries after refusals, and gives up on a silent node.

mod session;

use guarantees::Guarantee;

use self::session::Session;
use crate::clock::{self, Millis};
use crate::observations::{GROUP, Kind, Message, Observations};
use crate::packet::{self, Connect, Version, Will};
use crate::random::Random;
use crate::read::{self, Connack, Packet};
use crate::sockets::Sockets;

const KEEP_ALIVE_SECONDS: u16 = 20;
const PING_INTERVAL: Millis = 5000;
/// Longer than any story.
pub(crate) const SESSION_EXPIRY_SECONDS: u32 = 86_400;
/// The longest time between two actions of an idle client. It still pings within its keep alive.
pub(crate) const IDLE_TICK: Millis = 15_000;
const SESSION_EXPIRY_INTERVAL: u8 = 0x11;
const WILL_DELAY_INTERVAL: u8 = 0x18;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Publisher {
        qos: u8,
        is_persistent: bool,
        kind: Kind,
    },
    Subscriber {
        is_often_offline: bool,
    },
    GroupMember,
    /// Subscribes to the outputs of a rule that copies every message.
    RuleSubscriber,
    /// Has a will with this delay in seconds, and vanishes at some point.
    WillOwner {
        will_delay: u32,
        is_persistent: bool,
    },
    /// Reads the retained message of one node.
    RetainedReader {
        node: usize,
    },
}

/// What the story wants from all clients now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ActivityLevel {
    /// Act rarely, because a fault lasts for a long time.
    Idle,
    Calm,
    /// Publish and roam more often, because a fault begins or ends.
    Busy,
    /// The same, and mostly try another node at once if CONNACK has not come.
    Impatient,
    /// Come online, stay, and publish nothing new.
    Ending,
}

/// How often a client changes nodes by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mobility {
    Roams,
    /// It reconnects as soon as it is accepted.
    Reconnects,
    Stays,
}

/// The world, as far as a client uses it.
pub(crate) struct Context<'a> {
    pub(crate) sockets: &'a mut Sockets,
    pub(crate) observed: &'a mut Observations,
    pub(crate) nodes: usize,
    pub(crate) pace: ActivityLevel,
}

pub(crate) struct Client {
    pub(crate) mobility: Mobility,
    /// The nodes that it connects to, if not all.
    pub(crate) nodes: Vec<usize>,
    pub(crate) name: String,
    number: usize,
    role: Role,
    version: Version,
    random: Random,
    /// How long it waits for an answer before it tries another node.
    timeout: Millis,
    state: State,
    exit: PlannedExit,
    last_node: Option<usize>,
    session: Session,
}

enum State {
    Offline { until: Millis },
    Online(Connection),
    Gone,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PlannedExit {
    Never,
    /// Its next accepted connection is the last one.
    StaysUntilDisconnected,
    Vanishes,
}

struct Connection {
    socket: u64,
    node: usize,
    is_accepted: bool,
    will: Option<usize>,
    input: Vec<u8>,
    pinged_at: Millis,
    /// Since when CONNACK or PINGRESP is due.
    waits_since: Option<Millis>,
}

impl Role {
    const fn is_persistent(self) -> bool {
        !matches!(
            self,
            Self::Publisher { is_persistent: false, .. }
                | Self::WillOwner { is_persistent: false, .. }
                | Self::RetainedReader { .. }
        )
    }
}

impl Client {
    pub(crate) fn new(number: usize, name: String, role: Role, mut random: Random) -> Self {
        let needs_v5 = matches!(role, Role::WillOwner { will_delay: 1.., .. });
        let version = if needs_v5 || random.one_in(2) { Version::V5 } else { Version::V311 };
        let (timeout, state) = (random.within(2000..12_000), State::Offline { until: 0 });
        tracing::info!(client = name, ?role, ?version, "appears");
        let (mobility, exit) = (Mobility::Roams, PlannedExit::Never);
        Self {
            mobility,
            nodes: Vec::new(),
            number,
            name,
            role,
            version,
            random,
            timeout,
            state,
            exit,
            last_node: None,
            session: Session::default(),
        }
    }

    /// The client never connects again once it has been accepted.
    pub(crate) const fn plan_exit(&mut self) {
        self.exit = if self.random.one_in(2) { PlannedExit::Vanishes } else { PlannedExit::StaysUntilDisconnected };
    }

    /// The client leaves for good. Its will is due only if it is connected now.
    pub(crate) fn leave_permanently(&mut self) {
        self.exit = PlannedExit::Vanishes;
        if !matches!(self.state, State::Online(Connection { is_accepted: true, .. })) {
            self.state = State::Gone;
        }
    }

    /// The will of the current connection.
    pub(crate) const fn will(&self) -> Option<usize> {
        if let State::Online(connection) = &self.state { connection.will } else { None }
    }

    /// The node that has accepted the client. The session of any other client may be anywhere.
    pub(crate) const fn node(&self) -> Option<usize> {
        if let State::Online(Connection { is_accepted: true, node, .. }) = self.state { Some(node) } else { None }
    }

    pub(crate) const fn may_have_session(&self) -> bool {
        self.role.is_persistent() || !matches!(self.state, State::Gone)
    }

    /// What the client still waits for.
    pub(crate) fn waiting_reason(&self) -> Option<String> {
        let what = match &self.state {
            State::Gone => return None,
            State::Online(Connection { is_accepted: true, .. }) if self.exit != PlannedExit::Never => {
                "is still connected"
            }
            State::Online(Connection { is_accepted: true, .. }) => self.session.waiting_reason()?,
            State::Online(_) | State::Offline { .. } => "is not connected",
        };
        Some(format!("{} {what}", self.name))
    }

    /// Acts, and returns the time until the next call.
    pub(crate) fn tick(&mut self, context: &mut Context<'_>) -> Millis {
        let now = clock::now();
        match &self.state {
            State::Offline { until } if now >= *until || context.pace == ActivityLevel::Ending => self.connect(context),
            State::Online(connection) if connection.waits_since.is_some_and(|since| now > since + self.timeout) => {
                self.leave("gets no answer", context);
            }
            State::Online(Connection { is_accepted: true, .. }) => self.act(context),
            State::Online(_) if context.pace == ActivityLevel::Impatient && !self.random.one_in(3) => {
                self.leave("stops waiting for CONNACK", context);
                self.connect(context);
            }
            State::Offline { .. } | State::Online(_) | State::Gone => {}
        }
        self.random.within(if context.pace == ActivityLevel::Idle { IDLE_TICK / 2..IDLE_TICK } else { 20..300 })
    }

    fn act(&mut self, context: &mut Context<'_>) {
        let (roams_one_in, publishes_one_in) = match context.pace {
            ActivityLevel::Impatient => (4, 2),
            ActivityLevel::Busy => (12, 2),
            ActivityLevel::Idle | ActivityLevel::Calm | ActivityLevel::Ending => (80, 12),
        };
        let is_ending = context.pace == ActivityLevel::Ending;
        if self.exit == PlannedExit::Vanishes || (self.exit != PlannedExit::Never && is_ending) {
            return self.leave("vanishes", context);
        }
        if let Role::Publisher { qos, is_persistent, kind } = self.role
            && !is_ending
            && self.session.has_capacity()
            && self.random.one_in(publishes_one_in)
        {
            for _ in 0..self.random.pick(&[1, 1, 1, 3]) {
                let kind = if kind == Kind::Plain && self.random.one_in(8) { Kind::Delayed } else { kind };
                let number = self.record_message(kind, qos, is_persistent, context.observed);
                let delay = self.random.within(1..6);
                self.session.publish(number, delay, &context.observed.messages[number], self.version);
            }
        }
        let State::Online(connection) = &mut self.state else { return };
        if connection.waits_since.is_none() && clock::now() > connection.pinged_at + PING_INTERVAL {
            (connection.pinged_at, connection.waits_since) = (clock::now(), Some(clock::now()));
            self.session.output.extend(packet::PINGREQ);
        }
        self.flush(context);
        if self.mobility == Mobility::Reconnects {
            self.leave("closes its socket", context);
            self.connect(context);
        } else if self.mobility == Mobility::Roams
            && !is_ending
            && self.exit == PlannedExit::Never
            && self.random.one_in(roams_one_in)
        {
            self.roam(context);
        }
    }

    fn record_message(&self, kind: Kind, qos: u8, is_publisher_persistent: bool, observed: &mut Observations) -> usize {
        let (publisher, sent_at) = (self.name.clone(), clock::now());
        observed.messages.push(Message {
            publisher,
            is_publisher_persistent,
            publisher_moves: self.session.moves,
            moves_at_acknowledgement: self.session.moves,
            kind,
            qos,
            sent_at,
            acknowledged_at: None,
        });
        observed.messages.len() - 1
    }

    fn connect(&mut self, context: &mut Context<'_>) {
        let node = match self.role {
            Role::RetainedReader { node } => node,
            _ if self.nodes.is_empty() => self.random.index(context.nodes),
            _ => self.random.pick(&self.nodes),
        };
        self.session.moves += u32::from(self.last_node.replace(node).is_some_and(|last| last != node));
        let mut connect = Connect::new(self.version, &self.name).keep_alive(KEEP_ALIVE_SECONDS);
        if self.role.is_persistent() {
            connect.clean = false;
            if self.version == Version::V5 {
                connect.properties.extend(packet::property_u32(SESSION_EXPIRY_INTERVAL, SESSION_EXPIRY_SECONDS));
            }
        }
        let mut will = None;
        if let Role::WillOwner { will_delay, is_persistent } = self.role {
            let number = *will.insert(self.record_message(Kind::Will, 2, is_persistent, context.observed));
            let properties = packet::property_u32(WILL_DELAY_INTERVAL, will_delay);
            connect = connect.will(Will {
                properties,
                qos: 2,
                ..Will::new(&format!("m/will/{}", self.name), &number.to_string())
            });
        }
        let (socket, now) = (context.sockets.connect(self.number, node), clock::now());
        tracing::info!(client = self.name, will, "connects to n{}", node + 1);
        context.sockets.send(socket, Some(connect.encode()));
        let (input, waits_since) = (Vec::new(), Some(now));
        self.state =
            State::Online(Connection { socket, node, is_accepted: false, will, input, pinged_at: now, waits_since });
    }

    fn roam(&mut self, context: &mut Context<'_>) {
        match self.random.index(3) {
            0 => {
                self.session.output.extend(packet::DISCONNECT);
                self.flush(context);
                self.leave("sends DISCONNECT", context);
            }
            1 => self.leave("closes its socket", context),
            _ => self.go_offline("abandons its socket", context),
        }
        let is_often_offline = self.role == Role::Subscriber { is_often_offline: true };
        if is_often_offline || (self.role == Role::GroupMember && self.random.one_in(3)) {
            self.state = State::Offline { until: clock::now() + self.random.within(2000..25_000) };
        } else if self.random.one_in(2) {
            self.connect(context);
        }
    }

    fn leave(&mut self, why: &str, context: &mut Context<'_>) {
        if let State::Online(connection) = &self.state {
            context.sockets.send(connection.socket, None);
        }
        self.go_offline(why, context);
    }

    fn go_offline(&mut self, why: &str, context: &mut Context<'_>) {
        let offline = State::Offline { until: clock::now() + self.random.within(0..1000) };
        let State::Online(connection) = std::mem::replace(&mut self.state, offline) else { return };
        tracing::info!(client = self.name, "{why} at n{}", connection.node + 1);
        self.session.output.clear();
        if connection.is_accepted && self.exit != PlannedExit::Never {
            context.observed.due_wills.extend(connection.will);
            self.state = State::Gone;
        }
    }

    /// Handles bytes from a node. `None` is the end of the connection.
    pub(crate) fn receive(&mut self, socket: u64, bytes: Option<Vec<u8>>, context: &mut Context<'_>) {
        let State::Online(connection) = &mut self.state else { return };
        if connection.socket != socket {
            return;
        }
        let Some(bytes) = bytes else { return self.go_offline("is disconnected", context) };
        connection.input.extend(bytes);
        while let State::Online(connection) = &mut self.state {
            match read::packet(&connection.input, self.version) {
                Ok(Some((packet, length))) => {
                    connection.input.drain(..length);
                    self.handle(packet, context);
                }
                Ok(None) => return self.flush(context),
                Err(why) => {
                    context.observed.report(Guarantee::Protocol, &format!("{} got {why}", self.name));
                    self.leave("cannot decode a packet", context);
                }
            }
        }
    }

    fn handle(&mut self, packet: Packet, context: &mut Context<'_>) {
        let State::Online(connection) = &mut self.state else { return };
        match packet {
            Packet::Connack(Connack { code: 0, session_present, .. }) => {
                (connection.is_accepted, connection.waits_since) = (true, None);
                tracing::info!(client = self.name, session_present, "is accepted by n{}", connection.node + 1);
                if let Some(will) = connection.will {
                    context.observed.messages[will].acknowledged_at = Some(clock::now());
                }
                if self.session.exists && !session_present {
                    let text = format!("n{} has no session for {}", connection.node + 1, self.name);
                    context.observed.report(Guarantee::SessionPresent, &text);
                }
                self.session.resume(session_present, self.role, self.version);
            }
            Packet::Connack(Connack { code, .. }) => self.leave(&format!("is refused with {code:#04x}"), context),
            Packet::Disconnect(code) => self.leave(&format!("gets DISCONNECT {code:#04x}"), context),
            Packet::Pingresp => connection.waits_since = None,
            packet => {
                let subscription = if self.role == Role::GroupMember { GROUP } else { &self.name };
                let _client = tracing::debug_span!("client", name = self.name).entered();
                if !self.session.handle(packet, self.role, subscription, context.observed) {
                    self.leave("is refused a subscription", context);
                }
            }
        }
    }

    fn flush(&mut self, context: &Context<'_>) {
        if let State::Online(connection) = &self.state
            && !self.session.output.is_empty()
        {
            context.sockets.send(connection.socket, Some(std::mem::take(&mut self.session.output)));
        }
    }
}
