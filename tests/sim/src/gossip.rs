//! A model of chitchat, which supplies each node's list of members. State spreads from node to node in rounds, as far as
//! the network carries it. A member is alive from its second heartbeat on, until its heartbeats stop.

use std::collections::BTreeMap;

use platform::simulation::Member;
use platform::watch;

use crate::clock::{self, Millis};
use crate::events::{Event, EventQueue};
use crate::network::node_at;
use crate::random::Random;

/// The default of `cluster.gossip_interval`, and the silence after which gossip then reports a death.
const INTERVAL: Millis = 1000;
const FAILURE_TIMEOUT: Millis = 12_000;
/// A node neither lists, contacts nor mentions a member that has been silent for this time.
pub(crate) const FORGET_AFTER: Millis = 900_000;
/// A node contacts a new member after this time, to get its second heartbeat.
const FIRST_CONTACT_DELAY: Millis = 50;

pub(crate) struct Gossip {
    queue: EventQueue,
    random: Random,
    /// `None` for a node that does not gossip.
    views: Vec<Option<View>>,
}

struct View {
    known: BTreeMap<usize, Entry>,
    list: watch::Sender<Vec<Member>>,
}

#[derive(Clone)]
struct Entry {
    member: Member,
    heartbeat: u64,
    /// When the heartbeat last rose. `None` after the first one.
    heard_at: Option<Millis>,
    /// When this node got this entry.
    updated_at: Millis,
}

impl Entry {
    fn is_listed(&self) -> bool {
        self.member.is_alive || clock::now() < self.updated_at + FORGET_AFTER
    }
}

impl Gossip {
    pub(crate) fn new(nodes: usize, queue: EventQueue, mut random: Random) -> Self {
        (0..nodes).for_each(|node| queue.add(random.within(0..INTERVAL), Event::GossipRound { node }));
        Self { queue, random, views: (0..nodes).map(|_| None).collect() }
    }

    pub(crate) fn start(&mut self, node: usize, member: Member) -> watch::Receiver<Vec<Member>> {
        let (list, lists) = watch::channel(vec![member.clone()]);
        self.views[node] = Some(View {
            known: [(node, Entry { member, heartbeat: 0, heard_at: None, updated_at: clock::now() })].into(),
            list,
        });
        lists
    }

    pub(crate) fn stop(&mut self, node: usize) {
        self.views[node] = None;
    }

    pub(crate) fn publish(&mut self, node: usize, key: &str, value: String, is_urgent: bool) {
        let Some(view) = &mut self.views[node] else { return };
        view.own_entry(node).member.keys.insert(key.to_owned(), value);
        view.announce(node);
        if is_urgent {
            view.other_nodes(node, true).into_iter().for_each(|to| self.schedule_exchange(node, to));
        }
    }

    pub(crate) fn schedule_exchange(&mut self, from: usize, to: usize) {
        self.queue.add(clock::now() + self.random.within(2..20), Event::GossipExchange { from, to });
    }

    /// Contacts one live member and one dead one.
    pub(crate) fn round(&mut self, node: usize, is_running: bool) {
        self.queue.add(clock::now() + INTERVAL, Event::GossipRound { node });
        let Some(view) = self.views[node].as_mut().filter(|_| is_running) else { return };
        view.announce(node);
        for others in [view.other_nodes(node, true), view.other_nodes(node, false)] {
            if !others.is_empty() {
                let to = self.random.pick(&others);
                self.schedule_exchange(node, to);
            }
        }
    }

    /// Gives `to` everything that `from` knows.
    pub(crate) fn send_state(&mut self, from: usize, to: usize) {
        let Some(sender) = &mut self.views[from] else { return };
        sender.own_entry(from).heartbeat += 1;
        let states = sender.known.clone();
        let Some(view) = &mut self.views[to] else { return };
        let version = |known: &Entry| (known.member.generation, known.heartbeat);
        for (node, new) in states.into_iter().filter(|(node, new)| *node != to && new.is_listed()) {
            let heard_at = match view.known.get(&node) {
                Some(old) if version(old) >= version(&new) => continue,
                Some(old) if old.member.generation == new.member.generation => Some(clock::now()),
                _ => {
                    self.queue.add(clock::now() + FIRST_CONTACT_DELAY, Event::GossipExchange { from: to, to: node });
                    None
                }
            };
            view.known.insert(node, Entry { heard_at, updated_at: clock::now(), ..new });
        }
        view.announce(to);
    }
}

impl View {
    fn own_entry(&mut self, node: usize) -> &mut Entry {
        self.known.get_mut(&node).expect("a node knows itself")
    }

    fn other_nodes(&self, node: usize, is_alive: bool) -> Vec<usize> {
        let members = self
            .known
            .values()
            .filter(|known| known.is_listed())
            .map(|known| &known.member)
            .filter(|member| member.is_alive == is_alive);
        members.map(|member| node_at(member.address)).filter(|other| *other != node).collect()
    }

    fn announce(&mut self, own: usize) {
        let now = clock::now();
        for (node, known) in &mut self.known {
            known.member.is_alive = *node == own || known.heard_at.is_some_and(|at| now < at + FAILURE_TIMEOUT);
        }
        let members = || self.known.values().filter(|known| known.is_listed()).map(|known| &known.member);
        if !members().eq(self.list.borrow().iter()) {
            self.list.send_replace(members().cloned().collect());
        }
    }
}
