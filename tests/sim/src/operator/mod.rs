//! The theme `operator`: planned work on a cluster with offline devices, delayed messages and a history. The cluster must
//! recover from each job without a command, and every acknowledged message must arrive in the end. Only after a restore or
//! a lost disk, it may be in a store that a node has set aside instead.

mod client;
mod jobs;
mod ledger;
pub(crate) mod set_aside;

use std::path::Path;

use guarantees::Guarantee;

pub(crate) use self::ledger::Ledger;
use crate::clock::{self, Millis};
use crate::history;
use crate::node::Process;
use crate::observations::Observations;
use crate::random::Random;
use crate::story::{Storage, Story, StoryFamily};
use crate::world::World;

const DEVICES: [&str; 4] = ["device1", "device2", "device3", "device4"];
const JOBS: usize = 4;
/// Twice the default of `cluster.route_grace`, the longest wait of a node.
const TIMEOUT: Millis = 120_000;
const POLL_INTERVAL: Millis = 500;
/// A replica or a merge may begin a moment after all nodes report ready.
const CALM_TIME: Millis = 3000;

struct Operator {
    world: World,
    random: Random,
    storage: Storage,
    /// Whether nodes have served with old or empty disks, while another node was down.
    may_set_aside: bool,
}

pub(crate) fn story(mut random: Random) -> Story {
    Story {
        theme: StoryFamily::Operator,
        storage: random.pick(&[Storage::Disk, Storage::Replicas, Storage::Replicas]),
        nodes: random.pick(&[2, 3, 3, 3, 4]),
        faults: Vec::new(),
        commit_delay: 1,
        has_history: true,
        backlog: None,
    }
}

pub(crate) fn play(story: &Story, root: &Path, mut random: Random) -> Observations {
    let mut operator = Operator {
        world: World::new(story, root, random.fork()),
        random,
        storage: story.storage,
        may_set_aside: false,
    };
    operator.work();
    std::mem::take(&mut operator.world.observed)
}

/// A method returns `None` after it has reported that the cluster does not recover.
impl Operator {
    fn work(&mut self) -> Option<()> {
        self.set_up()?;
        for _ in 0..JOBS {
            self.await_health()?;
            let device = self.random.pick(&DEVICES);
            self.visit(device, true)?;
            self.publish()?;
            self.do_job()?;
        }
        self.await_health()?;
        self.publish()?;
        self.world.run_for(client::DELAY_SECONDS * 1000);
        self.check_deliveries()
    }

    fn running(&self) -> Vec<usize> {
        (0..self.world.nodes.len()).filter(|node| self.world.nodes[*node].process.is_some()).collect()
    }

    fn until(&mut self, what: &str, mut attempt: impl FnMut(&mut Self) -> bool) -> Option<()> {
        let until = clock::now() + TIMEOUT;
        while !attempt(self) {
            if clock::now() > until {
                self.world.observed.report(Guarantee::Recovery, &format!("not in time: {what}"));
                return None;
            }
            self.world.run_for(POLL_INTERVAL);
        }
        Some(())
    }

    fn is_healthy(&mut self) -> bool {
        self.running().into_iter().for_each(|node| self.world.with_process(node, Process::request_health));
        self.world.run_for(POLL_INTERVAL);
        self.world.nodes.iter().all(|node| matches!(node.process.as_ref().and_then(Process::health), Some(Ok(_))))
    }

    fn await_health(&mut self) -> Option<()> {
        self.until("all nodes are healthy", Self::is_healthy)?;
        self.world.run_for(CALM_TIME);
        self.until("all nodes stay healthy", Self::is_healthy)?;
        self.export_stores();
        Some(())
    }

    /// What the alarm `store_set_aside` asks for.
    fn export_stores(&mut self) {
        let stores: Vec<_> =
            self.world.nodes.iter().flat_map(|node| &node.process).flat_map(Process::set_aside).collect();
        if !stores.is_empty() && !self.may_set_aside {
            self.world.observed.report(Guarantee::Recovery, "a node has set a store aside without need");
        }
        for (session, number) in stores.into_iter().flatten() {
            let is_meant = |receiver: &&str| session.as_ref().is_none_or(|id| id.ends_with(receiver));
            for receiver in DEVICES.into_iter().chain([history::NAME]).filter(is_meant) {
                self.world.observed.ledger.receive(receiver, number);
            }
        }
    }

    /// The cluster may refuse these messages.
    fn try_publish(&mut self) -> bool {
        let node = self.random.pick(&self.running());
        client::publish(&mut self.world, node)
    }

    fn publish(&mut self) -> Option<()> {
        self.until("messages are accepted", Self::try_publish)
    }

    fn visit(&mut self, device: &str, must_have_session: bool) -> Option<()> {
        self.until("a device is accepted", |this| {
            let node = this.random.pick(&this.running());
            client::visit(&mut this.world, node, device, must_have_session)
        })
    }

    fn add_devices(&mut self) -> Option<()> {
        DEVICES.into_iter().try_for_each(|device| self.visit(device, false))
    }

    fn check_deliveries(&mut self) -> Option<()> {
        self.await_health()?;
        let recorded: Vec<_> = self.world.nodes.iter().filter_map(|node| node.process.as_ref()?.history()).collect();
        for (number, _) in recorded.into_iter().flat_map(|history| history.messages) {
            self.world.observed.ledger.receive(history::NAME, number);
        }
        DEVICES.into_iter().try_for_each(|device| self.visit(device, true))?;
        for receiver in DEVICES.into_iter().chain([history::NAME]) {
            let missing = self.world.observed.ledger.missing(receiver);
            if !missing.is_empty() {
                self.world.observed.report(Guarantee::NoLoss, &format!("{receiver} lacks the messages {missing:?}"));
            }
        }
        Some(())
    }
}
