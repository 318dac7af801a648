//! The theme `exclusive`: a session with exclusive subscriptions moves while nodes stop and fail, and links are slow.
//! Rivals keep asking for its filters on every node. They must get none until the session has unsubscribed.

mod holder;
mod rivals;

use std::path::Path;

use guarantees::Guarantee;

use self::rivals::Rivals;
use crate::clock::{self, Millis};
use crate::connections::Connections;
use crate::disk::Crash;
use crate::network::Path as NetworkPath;
use crate::node::Process;
use crate::observations::Observations;
use crate::random::Random;
use crate::story::{Storage, Story, StoryFamily};
use crate::world::World;

/// Enough for most nodes to be the registrar of one.
const FILTERS: [&str; 6] =
    ["$exclusive/a", "$exclusive/b", "$exclusive/c", "$exclusive/d/+", "$exclusive/e/#", "$exclusive/f"];
const EVENTS: usize = 5;
const STEP: Millis = 5;
const POLL_INTERVAL: Millis = 300;
/// Twice the default of `cluster.route_grace`, the longest wait of a node.
const TIMEOUT: Millis = 120_000;
/// Longer than `mqtt.connect_timeout`.
const ANSWER_TIMEOUT: Millis = 15_000;
/// Long enough for the other nodes to declare a node down, and to take over its sessions.
const DOWNTIME: Millis = 12_000;
/// A process that returns within this time is never declared down.
const QUICK_RESTART: Millis = 500;

#[derive(Clone, Copy, Debug)]
enum Event {
    Moves,
    /// The session's new node and a third one hear each other late.
    MoveWithSlowLink,
    /// They do not hear each other, for longer than several claims take.
    MoveWithBrokenLink,
    /// The former node is killed right after the move. Its successor's link to a third node is slow.
    MoveAndKill,
    Stop,
    /// The session's node is killed. Its session needs a store that other nodes can read.
    Failover,
    /// The same with a return at once, which any store survives.
    QuickRestart,
}

struct Run {
    world: World,
    random: Random,
    storage: Storage,
    connections: Connections,
    rivals: Rivals,
    /// The node to which the holder has connected last.
    home: usize,
}

pub(crate) fn story(mut random: Random) -> Story {
    Story {
        theme: StoryFamily::Exclusive,
        storage: random.pick(&[Storage::Memory, Storage::Disk, Storage::Replicas, Storage::Database]),
        nodes: random.pick(&[3, 3, 5]),
        faults: Vec::new(),
        commit_delay: random.pick(&[1, 1, 40]),
        has_history: false,
        backlog: None,
    }
}

pub(crate) fn play(story: &Story, root: &Path, mut random: Random) -> Observations {
    let mut run = Run {
        world: World::new(story, root, random.fork()),
        random,
        storage: story.storage,
        connections: Connections::default(),
        rivals: Rivals::default(),
        home: 0,
    };
    run.play();
    std::mem::take(&mut run.world.observed)
}

/// A method returns `None` after it has reported that the run cannot go on.
impl Run {
    fn play(&mut self) -> Option<()> {
        let nodes = self.world.nodes.len();
        (0..nodes).for_each(|node| self.world.start(node));
        self.await_health()?;
        self.subscribe_first()?;
        self.rivals = Rivals::new(nodes, self.random.fork());
        for _ in 0..EVENTS {
            let event = self.random.pick(&self.events());
            tracing::info!(?event, "the holder is on n{}", self.home + 1);
            self.cause(event)?;
            self.await_health()?;
            self.publish()?;
            self.visit(self.home)?;
        }
        self.rivals.allow_grants();
        self.unsubscribe()?;
        self.until(|run| run.rivals.check_all_granted())
    }

    fn events(&self) -> Vec<Event> {
        use Event::*;
        let mut events = vec![Moves, MoveWithSlowLink, MoveWithBrokenLink, MoveAndKill, Stop];
        match self.storage {
            Storage::Memory => {}
            Storage::Disk => events.push(QuickRestart),
            Storage::Replicas | Storage::Database => events.extend([QuickRestart, Failover]),
        }
        events
    }

    fn cause(&mut self, event: Event) -> Option<()> {
        let former = self.home;
        let next = self.pick_node_except(&[former]);
        let third = self.pick_node_except(&[former, next]);
        // With replicas, the round trips of a move over a slower link can exceed its limit of 10 s.
        let slow = NetworkPath { delay: self.random.within(50..400), ..NetworkPath::default() };
        match event {
            Event::Moves => {
                for _ in 0..10 {
                    let node = self.pick_node_except(&[self.home]);
                    self.visit(node)?;
                }
            }
            Event::MoveWithSlowLink => {
                self.set_link(next, third, slow);
                self.visit(next)?;
                let onward = self.pick_node_except(&[next]);
                self.visit(onward)?;
                self.wait(2000);
            }
            Event::MoveWithBrokenLink => {
                self.set_link(next, third, NetworkPath { is_down: true, ..NetworkPath::default() });
                // With replicas, the move needs all links.
                self.try_visit(next);
                let time = self.random.within(0..8000);
                self.wait(time);
            }
            Event::MoveAndKill => {
                self.set_link(next, third, slow);
                self.visit(next)?;
                self.restart(former, DOWNTIME);
            }
            Event::Stop => {
                self.world.with_process(former, Process::terminate);
                self.until(|run| match run.world.nodes[former].process {
                    Some(_) => Err(format!("n{} does not stop", former + 1)),
                    None => Ok(()),
                })?;
                self.restart(former, DOWNTIME);
            }
            Event::Failover => self.restart(former, DOWNTIME),
            Event::QuickRestart => self.restart(former, QUICK_RESTART),
        }
        self.set_link(next, third, NetworkPath::default());
        Some(())
    }

    fn restart(&mut self, node: usize, max_downtime: Millis) {
        tracing::info!("n{} is killed, if it still runs", node + 1);
        self.world.crash(node, Crash::Process);
        let downtime = self.random.within(0..max_downtime);
        self.wait(downtime);
        self.world.start(node);
    }

    fn set_link(&self, one: usize, other: usize, path: NetworkPath) {
        tracing::info!(?path, "the link between n{} and n{} changes", one + 1, other + 1);
        self.world.network.set_path(one, other, path);
        self.world.network.set_path(other, one, path);
    }

    fn pick_node_except(&mut self, excluded: &[usize]) -> usize {
        let nodes: Vec<usize> = (0..self.world.nodes.len()).filter(|node| !excluded.contains(node)).collect();
        self.random.pick(&nodes)
    }

    /// Lets time pass, while the rivals keep trying.
    fn wait(&mut self, time: Millis) {
        let until = clock::now() + time;
        while clock::now() < until {
            self.world.run_for(STEP.min(until - clock::now()));
            self.rivals.act(&mut self.world, &mut self.connections);
        }
    }

    /// The error of `attempt` says what is still wrong.
    fn until(&mut self, mut attempt: impl FnMut(&mut Self) -> Result<(), String>) -> Option<()> {
        let until = clock::now() + TIMEOUT;
        while let Err(why) = attempt(self) {
            if clock::now() > until {
                self.world.observed.report(Guarantee::Recovery, &why);
                return None;
            }
            self.wait(POLL_INTERVAL);
        }
        Some(())
    }

    /// A node notices a short fault only after its end, so several checks in a row must pass.
    fn await_health(&mut self) -> Option<()> {
        let mut passed = 0;
        self.until(|run| {
            let problem = run.world.nodes.iter().enumerate().find_map(|(number, node)| {
                let health = node.process.as_ref().and_then(Process::health);
                let why = health.unwrap_or_else(|| Err("it does not answer".to_owned())).err()?;
                Some(format!("n{} has not recovered: {why}", number + 1))
            });
            (0..run.world.nodes.len()).for_each(|node| run.world.with_process(node, Process::request_health));
            passed = if problem.is_some() { 0 } else { passed + 1 };
            if passed < 8 { Err(problem.unwrap_or_else(|| "the nodes do not stay healthy".to_owned())) } else { Ok(()) }
        })
    }
}
