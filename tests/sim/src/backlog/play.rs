//! Plays a story: builds a backlog, changes the group while devices refill it, and lets the workers catch up.

use std::ops::Range;
use std::path::Path;

use guarantees::{Exception, Guarantee};

use super::check::{self, Limits};
use super::client::{Client, Profile};
use super::plan::{Plan, Restart};
use super::record::Target;
use crate::clock::{self, Millis};
use crate::disk::Crash;
use crate::network::Path as NetworkPath;
use crate::node::Process;
use crate::observations::Observations;
use crate::random::Random;
use crate::story::{Lag, Storage, Story};
use crate::world::World;

const WORKERS: Range<usize> = 0..5;
const DEVICES: Range<usize> = 5..9;
/// This worker has a persistent session and never unsubscribes, so the group always exists.
const PERMANENT_MEMBER: usize = 0;
const POLL_INTERVAL: Millis = 100;
const TIMEOUT: Millis = 90_000;
/// A node checks a slow member once a second. After this time without a delivery, no more will come.
const QUIET_TIME: Millis = 2500;
/// Keeps a seed cheap.
const MAX_MESSAGES: usize = 400;
const MESSAGES_PER_BURST: usize = 10;

#[derive(Clone, Copy, Debug)]
enum Change {
    Stall,
    Work,
    GoOffline,
    Reconnect,
    Move,
    TakeOver,
    Subscribe,
    Unsubscribe,
}

struct Runner<'a> {
    plan: &'a Plan,
    world: World,
    random: Random,
    clients: Vec<Client>,
    is_filling: bool,
    /// False while a node without replicas is dead, because its clients would get new sessions elsewhere.
    may_roam: bool,
}

pub(crate) fn play(story: &Story, plan: &Plan, root: &Path, mut random: Random) -> Observations {
    let world = World::new(story, root, random.fork());
    let mut runner = Runner { plan, world, random, clients: Vec::new(), is_filling: false, may_roam: true };
    let result = runner.play(story);
    let mut observed = std::mem::take(&mut runner.world.observed);
    match result {
        Ok(()) => {
            let limits = Limits { depth: plan.dropping_depth(), propagation_time: plan.propagation_time() };
            observed.violations.extend(check::violations(&observed.backlog, limits));
        }
        Err(pending) => observed.report(Guarantee::Recovery, &pending),
    }
    observed
}

impl Runner<'_> {
    /// Fails with what it has waited for in vain.
    fn play(&mut self, story: &Story) -> Result<(), String> {
        (0..story.nodes).for_each(|node| self.world.start(node));
        self.await_nodes()?;
        self.add_clients();
        self.await_clients()?;
        self.probe_assignment()?;

        tracing::warn!("the workers fall behind");
        for worker in WORKERS {
            let change = self.random.pick(&[Change::Stall, Change::Work, Change::Work]);
            self.apply(worker, change);
        }
        self.set_lag(true);
        self.publish_ordinary(self.plan.depth / 2);
        self.is_filling = true;
        self.change_group(6);
        if let Some(count) = self.plan.messages_beyond_quota() {
            self.exhaust_quota(count)?;
        }
        if let Some(restart) = self.plan.restart {
            self.restart_node(restart, story.storage)?;
        }
        self.publish_ordinary(1);
        self.change_group(4);
        self.is_filling = false;
        self.change_group(3);
        self.set_lag(false);

        self.catch_up()?;
        if self.plan.uses_hash() {
            self.run_for(QUIET_TIME);
        }
        self.probe_assignment()
    }

    fn add_clients(&mut self) {
        // A clean session loses its queue if its node fails, or stops as the only one.
        let loses_clean_sessions = match self.plan.restart {
            Some(Restart::Kill) => true,
            Some(Restart::Sigterm) => self.world.nodes.len() == 1,
            None => false,
        };
        let members = 2 + self.random.index(3);
        for worker in WORKERS {
            let is_persistent = worker == PERMANENT_MEMBER || loses_clean_sessions || !self.random.one_in(4);
            let profile = Profile {
                // QoS 2 messages in flight would end with a clean session.
                qos: if is_persistent { self.random.pick(&[1, 2]) } else { 1 },
                window: self.random.pick(&[1, 2, 5, 8]),
                is_persistent,
                has_ordinary_subscription: worker == PERMANENT_MEMBER
                    && (self.random.one_in(3) || self.plan.messages_beyond_quota().is_some()),
            };
            self.clients.push(Client::new(worker, "worker", profile));
            if worker < members {
                self.apply(worker, Change::Subscribe);
            }
        }
        for device in DEVICES {
            let qos = self.random.pick(&[1, 2]);
            let window = self.random.pick(&[5, 20, 40]);
            let profile = Profile { qos, window, is_persistent: true, has_ordinary_subscription: false };
            self.clients.push(Client::new(device, "device", profile));
            self.apply(device, Change::Move);
        }
    }

    fn change_group(&mut self, changes: usize) {
        use Change::*;
        for _ in 0..changes {
            let longest = self.random.pick(&[30, 400, 1300]);
            let pause = self.random.within(0..longest);
            self.run_for(pause);
            let worker = self.random.index(WORKERS.end);
            let client = &self.clients[worker];
            let change =
                match self.random.pick(&[Stall, Work, GoOffline, GoOffline, Reconnect, Move, TakeOver, Unsubscribe]) {
                    _ if !client.wants_membership => Subscribe,
                    Unsubscribe if worker == PERMANENT_MEMBER => GoOffline,
                    change => change,
                };
            // Overlapping CONNECTs have their own theme.
            if client.is_connected() || client.is_offline() {
                self.apply(worker, change);
            }
        }
    }

    /// Fills the queue of an offline worker until it refuses. The rest of the story begins with that full queue.
    fn exhaust_quota(&mut self, count: usize) -> Result<(), String> {
        tracing::warn!("a queue reaches its share");
        self.is_filling = false;
        self.await_clients()?;
        self.apply(PERMANENT_MEMBER, Change::GoOffline);
        let last = self.world.observed.backlog.messages.len() + count;
        while self.world.observed.backlog.refused == 0 {
            if self.world.observed.backlog.messages.len() >= last {
                return Err("a queue accepts twice the quota".into());
            }
            self.publish(Target::Member, MESSAGES_PER_BURST);
            self.run_for(POLL_INTERVAL);
            self.await_clients()?;
        }
        self.is_filling = true;
        Ok(())
    }

    fn apply(&mut self, client: usize, change: Change) {
        let world = &mut self.world;
        let client = &mut self.clients[client];
        tracing::info!(client = client.name, "{change:?}");
        let node = if self.may_roam { self.random.index(world.nodes.len()) } else { client.node };
        match change {
            Change::Stall => client.work_time = None,
            Change::Work => client.work_time = Some(self.random.pick(&[60, 200, 700])),
            Change::GoOffline => client.close(world),
            Change::Reconnect => {
                client.close(world);
                client.connect(client.node, world);
            }
            Change::Move => {
                client.close(world);
                client.connect(node, world);
            }
            Change::TakeOver => client.connect(node, world),
            Change::Subscribe | Change::Unsubscribe => {
                client.wants_membership = matches!(change, Change::Subscribe);
                if client.is_offline() {
                    client.connect(node, world);
                }
            }
        }
    }

    fn restart_node(&mut self, restart: Restart, storage: Storage) -> Result<(), String> {
        let node = self.random.index(self.world.nodes.len());
        let strands_sessions = restart == Restart::Kill && storage != Storage::Replicas;
        if strands_sessions {
            // The story must know where each session is.
            self.is_filling = false;
            self.await_clients()?;
            self.is_filling = true;
            self.run_for(POLL_INTERVAL);
            self.may_roam = false;
        }
        tracing::warn!("fault: {restart:?} n{}", node + 1);
        let began = clock::now();
        // The group cannot use the queues of a dead node.
        let record = &mut self.world.observed.backlog;
        let is_stranded = |worker: &usize| {
            Exception::UncoveredFailure.applies_if(strands_sessions && self.clients[*worker].node == node)
        };
        let stranded: Vec<usize> = record.members(began).filter(is_stranded).collect();
        stranded.iter().for_each(|worker| record.leave(*worker, began));
        match restart {
            Restart::Sigterm => self.world.with_process(node, Process::terminate),
            Restart::Kill => self.world.crash(node, Crash::Process),
        }
        self.change_group(2);
        self.wait(|runner| runner.world.nodes[node].process.as_ref().map(|_| format!("n{} does not stop", node + 1)))?;
        let downtime = self.random.pick(&[100, 3000]);
        self.run_for(downtime);
        self.world.start(node);
        self.await_nodes()?;
        self.may_roam = true;
        let record = &mut self.world.observed.backlog;
        for worker in stranded.into_iter().filter(|worker| self.clients[*worker].wants_membership) {
            record.join(worker, clock::now());
        }
        record.outage = (storage != Storage::Replicas).then(|| began..clock::now());
        Ok(())
    }

    fn set_lag(&self, is_on: bool) {
        match self.plan.lag {
            None => {}
            Some(Lag::Disk { node, delay }) => self.world.nodes[node].disk.borrow().slow_down(delay * u64::from(is_on)),
            Some(Lag::Path { from, to, delay }) => {
                self.world.network.set_path(from, to, NetworkPath { is_down: false, delay: delay * u64::from(is_on) });
            }
        }
    }

    /// The connected workers must also get the jobs of offline members, except for those in flight.
    fn catch_up(&mut self) -> Result<(), String> {
        tracing::warn!("the connected workers catch up");
        self.clients.iter_mut().for_each(|client| client.work_time = Some(0));
        self.apply(PERMANENT_MEMBER, Change::Subscribe);
        self.await_deliveries()?;
        let undelivered = self.world.observed.backlog.undelivered();
        let mut in_flight = 0;
        for worker in WORKERS {
            if self.clients[worker].is_offline() {
                in_flight += usize::from(self.clients[worker].profile.window);
                self.apply(worker, Change::Move);
            }
        }
        self.await_deliveries()?;
        let late = undelivered - self.world.observed.backlog.undelivered();
        if late > in_flight {
            self.world.observed.report(Guarantee::Shared, &format!("{late} jobs have waited beside an idle member"));
        }
        Ok(())
    }

    /// With a hash strategy, each device publishes a job through each node.
    fn probe_assignment(&mut self) -> Result<(), String> {
        if !self.plan.uses_hash() {
            return Ok(());
        }
        self.run_for(POLL_INTERVAL);
        let began = clock::now();
        let nodes = self.world.nodes.len();
        for _ in 0..nodes {
            for device in &mut self.clients[DEVICES] {
                device.connect((device.node + 1) % nodes, &mut self.world);
            }
            self.await_clients()?;
            for device in &mut self.clients[DEVICES] {
                device.publish(Target::Group, self.plan.payload_size(), &mut self.world);
            }
            self.await_clients()?;
        }
        self.await_deliveries()?;
        self.world.observed.backlog.calm_periods.push(began..clock::now());
        Ok(())
    }

    fn publish_ordinary(&mut self, count: usize) {
        if self.clients[PERMANENT_MEMBER].profile.has_ordinary_subscription {
            self.publish(Target::Member, count);
            self.run_for(POLL_INTERVAL);
        }
    }

    /// Publishes at most `count` messages.
    fn publish(&mut self, target: Target, count: usize) {
        for _ in 0..count {
            let device = &mut self.clients[DEVICES.start + self.random.index(DEVICES.len())];
            if device.can_publish() {
                device.publish(target, self.plan.payload_size(), &mut self.world);
            }
        }
    }

    fn refill(&mut self) {
        let record = &self.world.observed.backlog;
        let wanted = record.members(clock::now()).count() * self.plan.depth * self.plan.fill_percent / 100;
        if record.messages.len() < MAX_MESSAGES {
            self.publish(Target::Group, (wanted + record.refused).saturating_sub(record.undelivered()));
        }
    }

    fn run_for(&mut self, time: Millis) {
        for _ in 0..time {
            self.world.run_for(1);
            while let Some((client, socket, bytes)) = self.world.inbox.pop_front() {
                self.clients[client].receive(socket, bytes, &mut self.world);
            }
            if self.is_filling && self.random.one_in(POLL_INTERVAL) {
                self.refill();
            }
            let now = clock::now();
            for client in &mut self.clients {
                client.tick(now, self.may_roam, &mut self.world);
            }
        }
    }

    fn wait(&mut self, mut pending: impl FnMut(&mut Self) -> Option<String>) -> Result<(), String> {
        let deadline = clock::now() + TIMEOUT;
        while let Some(what) = pending(self) {
            if clock::now() > deadline {
                return Err(what);
            }
            self.run_for(POLL_INTERVAL);
        }
        Ok(())
    }

    fn await_nodes(&mut self) -> Result<(), String> {
        let nodes = self.world.nodes.len();
        if nodes == 1 {
            return Ok(()); // its clients retry until it listens
        }
        self.wait(|runner| {
            (0..nodes).for_each(|node| runner.world.with_process(node, Process::request_health));
            runner.run_for(4 * POLL_INTERVAL);
            (0..nodes).find_map(|node| match runner.world.nodes[node].process.as_ref().and_then(Process::health) {
                Some(Ok(_)) => None,
                health => Some(format!("n{} is not healthy: {health:?}", node + 1)),
            })
        })
    }

    fn await_clients(&mut self) -> Result<(), String> {
        self.wait(|runner| {
            let waiting = runner.clients.iter().find(|client| !client.is_settled())?;
            Some(format!("{} gets no answer", waiting.name))
        })
    }

    /// Waits until all messages have arrived, or no more arrive.
    fn await_deliveries(&mut self) -> Result<(), String> {
        self.await_clients()?;
        let mut deliveries = 0;
        let mut changed_at = clock::now();
        self.wait(|runner| {
            let record = &runner.world.observed.backlog;
            if record.deliveries() > deliveries {
                deliveries = record.deliveries();
                changed_at = clock::now();
            }
            let is_done = record.undelivered() == 0 || clock::now() > changed_at + QUIET_TIME;
            (!is_done).then(|| "the deliveries do not end".to_owned())
        })
    }
}
