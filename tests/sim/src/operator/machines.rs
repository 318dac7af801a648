//! The operator's tools: configuration files, a service manager, disks and brokerctl.

use serde_json::Value;

use super::{MACHINES, Operator, TIMEOUT};
use crate::clock::{self, Millis};
use crate::command::{Command, Output};
use crate::disk::{Crash, Image};
use crate::node::{self, Process};
use crate::{history, network};

/// Nodes that boot this far apart have stopped waiting for each other.
pub(super) const LATE_BOOT: Millis = 14_000;
/// Each exchange on the admin socket takes one step of the process.
const COMMAND_STEP: Millis = 5;

impl Operator {
    pub(super) fn name(&self, node: usize) -> String {
        match self.deployment {
            0 => format!("n{}", node + 1),
            deployment => format!("n{}-{deployment}", node + 1),
        }
    }

    /// Writes the configuration of a node.
    pub(super) fn configure(&mut self, node: usize, has_secret: bool) {
        let mut sources = node::configure(node, &self.story, &self.world.nodes[node].directory);
        sources.node_name = Some(self.name(node));
        let is_replaced = |setting: &String| setting.starts_with("rules.") || setting.starts_with("cluster.seeds");
        sources.set.retain(|setting| !is_replaced(setting));
        let seeds: Vec<String> = self.seeds[node].iter().map(|seed| format!("'{}'", network::address(*seed))).collect();
        sources.set.extend([
            format!("cluster.seeds=[{}]", seeds.join(",")),
            "client_attrs=[{name='org',from='username'}]".into(),
            "listeners.unix.default.tenant=${client_attrs.org}".into(),
            "listeners.unix.default.mountpoint=tenants/${tenant}/".into(),
            "tenants.separate_client_ids=true".into(),
            format!("history.{}.topic=['tenants/+/m/#']", history::NAME),
            format!("history.{}.keep={}h", history::NAME, 24 + self.revision),
            format!("bridges.shop.address=http://127.0.0.1/{}", self.revision),
            "bridges.shop.topic=['tenants/+/m/#']".into(),
        ]);
        sources.set.retain(|setting| has_secret || !setting.starts_with("cluster."));
        self.world.nodes[node].configure(sources);
    }

    /// The seeds of a member are all members.
    pub(super) fn start(&mut self, node: usize) {
        self.seeds[node] = self.members.iter().copied().filter(|_| self.members.contains(&node)).collect();
        self.configure(node, true);
        self.world.start(node);
    }

    pub(super) fn is_running(&self, node: usize) -> bool {
        self.world.nodes[node].process.is_some()
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.members.iter().copied().filter(|node| self.is_running(*node)).collect()
    }

    pub(super) fn pick_running(&mut self) -> Option<usize> {
        let running = self.running();
        (!running.is_empty()).then(|| self.random.pick(&running))
    }

    pub(super) fn shuffled_members(&mut self) -> Vec<usize> {
        let mut nodes = Vec::from_iter(self.members.iter().copied());
        nodes.sort_by_cached_key(|_| self.random.next());
        nodes
    }

    /// A machine with an empty disk, which may have the name of an earlier member.
    pub(super) fn spare_machine(&mut self) -> usize {
        let spare: Vec<usize> = (0..MACHINES).filter(|node| !self.members.contains(node)).collect();
        let node = self.random.pick(&spare);
        self.replace_disk(node, Image::default());
        node
    }

    pub(super) fn replace_disk(&self, node: usize, image: Image) {
        tracing::info!("n{} gets another disk", node + 1);
        self.world.nodes[node].disk.borrow_mut().restore(image);
    }

    pub(super) fn snapshot(&self, node: usize) -> Image {
        self.world.nodes[node].disk.borrow().image(Crash::Machine)
    }

    pub(super) fn cut_power(&mut self) {
        tracing::info!("the power fails");
        self.running().into_iter().for_each(|node| self.world.crash(node, Crash::Machine));
    }

    pub(super) fn stop(&mut self, nodes: &[usize]) -> Option<()> {
        for node in nodes {
            tracing::info!("n{} gets SIGTERM", node + 1);
            self.world.with_process(*node, Process::terminate);
        }
        self.until(|this| match nodes.iter().find(|node| this.is_running(**node)) {
            Some(node) => Err(format!("n{} does not stop", node + 1)),
            None => Ok(()),
        })
    }

    /// Starts the stopped members in any order, together or far apart.
    pub(super) fn boot_all(&mut self) {
        let max_pause = self.random.pick(&[100, LATE_BOOT]);
        for node in self.shuffled_members() {
            if !self.is_running(node) {
                self.start(node);
                let pause = self.random.within(0..max_pause);
                self.wait(pause);
            }
        }
    }

    pub(super) fn try_command(&mut self, node: usize, line: &str) -> Result<Vec<u8>, String> {
        let command = Command::start(&mut self.world, node, line);
        let until = clock::now() + 2 * TIMEOUT;
        while clock::now() < until && self.is_running(node) {
            self.world.with_process(node, Process::wake);
            self.wait(COMMAND_STEP);
            match command.take_output() {
                Some(Output { code: 0, stdout, .. }) => return Ok(stdout),
                Some(Output { stderr, .. }) => {
                    let why = stderr.lines().last().unwrap_or_default();
                    return Err(format!("`{line}` fails on n{}: {why}", node + 1));
                }
                None => {}
            }
        }
        Err(format!("`{line}` does not end on n{}", node + 1))
    }

    /// Runs a command that must succeed at once.
    pub(super) fn command(&mut self, node: usize, line: &str) -> Option<Vec<u8>> {
        tracing::info!("brokerctl {line}, on n{}", node + 1);
        self.try_command(node, line).map_or_else(|why| self.fail(&why), Some)
    }

    pub(super) fn query(&mut self, node: usize, line: &str) -> Result<Value, String> {
        serde_json::from_slice(&self.try_command(node, line)?).map_err(|error| format!("`{line}`: {error}"))
    }
}
