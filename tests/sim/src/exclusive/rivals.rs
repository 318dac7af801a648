//! The clients that keep asking for the holder's filters: one on each node, and one that changes nodes in the middle of
//! its SUBSCRIBE.

use std::collections::BTreeMap;

use guarantees::Guarantee;

use super::{ANSWER_TIMEOUT, FILTERS};
use crate::clock::{self, Millis};
use crate::connections::Connections;
use crate::packet::{self, Connect, Version};
use crate::random::Random;
use crate::read::{Connack, Packet};
use crate::world::World;

const MAX_PAUSE: Millis = 120;

#[derive(Default)]
pub(super) struct Rivals {
    clients: Vec<Rival>,
    are_grants_allowed: bool,
    /// The first rival that has got each filter.
    granted: BTreeMap<&'static str, String>,
}

struct Rival {
    name: String,
    /// `None` if it changes nodes.
    node: Option<usize>,
    random: Random,
    state: State,
    /// The end of its pause, or of its wait for an answer.
    due: Millis,
}

#[derive(Clone, Copy)]
enum State {
    Offline,
    Connecting(u64),
    Idle(u64),
    Subscribing(u64, &'static str),
}

impl Rivals {
    pub(super) fn new(nodes: usize, mut random: Random) -> Self {
        let rival = |(number, node)| Rival {
            name: format!("rival{number}"),
            node,
            random: random.fork(),
            state: State::Offline,
            due: 0,
        };
        Self { clients: (0..nodes).map(Some).chain([None]).enumerate().map(rival).collect(), ..Self::default() }
    }

    pub(super) const fn allow_grants(&mut self) {
        self.are_grants_allowed = true;
    }

    pub(super) fn check_all_granted(&self) -> Result<(), String> {
        match FILTERS.iter().find(|filter| !self.granted.contains_key(*filter)) {
            Some(filter) => Err(format!("no rival gets {filter}, although it is free")),
            None => Ok(()),
        }
    }

    pub(super) fn act(&mut self, world: &mut World, connections: &mut Connections) {
        for rival in &mut self.clients {
            if self.are_grants_allowed {
                rival.node.get_or_insert(0); // it would get filters without seeing the SUBACK
            }
            let Some(filter) = rival.act(world, connections) else { continue };
            let is_taken = match self.granted.get(filter) {
                Some(first) => *first != rival.name,
                None => !self.are_grants_allowed,
            };
            self.granted.entry(filter).or_insert_with(|| rival.name.clone());
            if is_taken {
                world.observed.report(Guarantee::Exclusive, &format!("{} gets {filter}", rival.name));
            }
        }
    }
}

impl Rival {
    /// Returns the filter that it has got.
    fn act(&mut self, world: &mut World, connections: &mut Connections) -> Option<&'static str> {
        let is_due = clock::now() >= self.due;
        let socket = match self.state {
            State::Offline if is_due => {
                self.connect(world, connections);
                return None;
            }
            State::Offline => return None,
            State::Connecting(socket) | State::Idle(socket) | State::Subscribing(socket, _) => socket,
        };
        match (self.state, connections.next(world, socket)) {
            (_, None) if !is_due => {}
            (State::Idle(_), None) => self.subscribe(world, socket),
            (_, Some(Some(Packet::Connack(Connack { code: 0, .. })))) => self.pause(State::Idle(socket)),
            (State::Subscribing(_, filter), Some(Some(Packet::Suback(_, codes)))) => {
                self.pause(State::Idle(socket));
                return (codes[0] < 0x80).then_some(filter);
            }
            (_, Some(Some(Packet::Publish(publish)))) => {
                let text = format!("{} gets a message to {}", self.name, publish.topic);
                world.observed.report(Guarantee::OnlySubscribed, &text);
            }
            _ => {
                connections.close(world, socket);
                self.pause(State::Offline);
            }
        }
        None
    }

    fn connect(&mut self, world: &mut World, connections: &mut Connections) {
        let node = self.node.unwrap_or_else(|| self.random.index(world.nodes.len()));
        self.state = State::Connecting(connections.open(world, node, Connect::v5(&self.name).persistent()));
        self.due = clock::now() + ANSWER_TIMEOUT;
    }

    fn subscribe(&mut self, world: &World, socket: u64) {
        let filter = self.random.pick(&FILTERS);
        world.sockets.send(socket, Some(packet::subscribe(Version::V5, 1, &[(filter, 1)])));
        self.state = State::Subscribing(socket, filter);
        self.due = clock::now() + if self.node.is_some() { ANSWER_TIMEOUT } else { 0 };
    }

    fn pause(&mut self, state: State) {
        self.state = state;
        self.due = clock::now() + self.random.within(0..MAX_PAUSE);
    }
}
