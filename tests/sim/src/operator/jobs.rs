//! What the operator does. Each job begins with a healthy cluster, and ends with all nodes running.

use std::rc::Rc;

use super::{DEVICES, Operator};
use crate::clock::Millis;
use crate::disk::{Crash, Image};
use crate::node::Process;
use crate::story::Storage;

/// Nodes that boot this far apart have stopped waiting for each other.
const LATE_BOOT: Millis = 14_000;
/// A node has then saved how many commits it has acknowledged.
const SNAPSHOT_AGE: Millis = 6000;
/// Nodes have then merged two sessions of a client, or set a store aside.
const SETTLE_TIME: Millis = 35_000;

#[derive(Clone, Copy, Debug)]
enum Job {
    RestartOne,
    RestartInTurn,
    StopAll,
    StopOneByOne,
    /// A disk is lost while all nodes are stopped.
    ReplaceDisk,
    /// All disks but one are lost, and its node boots last.
    ReplaceMostDisks,
    /// After a power cut, some nodes start from snapshots, and the others boot later.
    RestoreSnapshots,
    /// The same with only the file `view`.
    RestoreViewFiles,
    /// One node starts from a snapshot that no restart has followed, and another node boots late.
    RestoreRecentSnapshot,
    /// A node crashes, and returns without its file `view`.
    LoseViewFile,
    /// The devices connect while a node is down. Without replicas, some get new sessions.
    ConnectWhileDown,
}

impl Operator {
    pub(super) fn set_up(&mut self) -> Option<()> {
        if self.random.one_in(2) {
            return self.grow_from_one_node();
        }
        self.boot_all();
        self.await_health()?;
        self.add_devices()
    }

    /// The new nodes begin a cluster, and the old node joins it with its data.
    fn grow_from_one_node(&mut self) -> Option<()> {
        tracing::info!("job: Grow");
        let secret = Rc::make_mut(&mut self.world.nodes[0].config).cluster.secret.take();
        self.world.start(0);
        self.add_devices()?;
        self.publish()?;
        (1..self.world.nodes.len()).for_each(|node| self.world.start(node));
        self.world.run_for(LATE_BOOT);
        self.stop(&[0])?;
        Rc::make_mut(&mut self.world.nodes[0].config).cluster.secret = secret;
        self.world.start(0);
        Some(())
    }

    pub(super) fn do_job(&mut self) -> Option<()> {
        use Job::*;
        let mut jobs = vec![RestartOne, RestartInTurn, StopAll, StopOneByOne, ConnectWhileDown];
        if self.storage == Storage::Replicas {
            jobs.extend([ReplaceDisk, ReplaceMostDisks, RestoreSnapshots, RestoreViewFiles]);
            jobs.extend([RestoreRecentSnapshot, LoseViewFile]);
        }
        let job = self.random.pick(&jobs);
        let nodes = self.shuffled_nodes();
        let some = &nodes[..=self.random.index(nodes.len() - 1)];
        tracing::info!("job: {job:?}");
        match job {
            RestartOne => {
                self.stop(&nodes[..1])?;
                self.try_publish();
            }
            RestartInTurn => self.restart_in_turn()?,
            StopAll => self.stop(&nodes)?,
            StopOneByOne => nodes.iter().try_for_each(|node| self.stop(&[*node]))?,
            ReplaceDisk => {
                self.stop(&nodes)?;
                self.restore(nodes[0], Image::default());
            }
            ReplaceMostDisks => return self.replace_disks(&nodes[1..]),
            RestoreSnapshots => self.restore_snapshots(some)?,
            RestoreViewFiles => self.restore_view_files(some)?,
            RestoreRecentSnapshot => return self.restore_recent_snapshot(&nodes),
            LoseViewFile => {
                self.world.crash(nodes[0], Crash::Process);
                std::fs::remove_file(self.world.nodes[nodes[0]].config.node.data_dir.join("view")).expect("a view");
                self.may_set_aside = true;
                self.world.run_for(self.random.pick(&[100, LATE_BOOT]));
            }
            ConnectWhileDown => return self.connect_while_down(nodes[0]),
        }
        self.boot_all();
        Some(())
    }

    fn restart_in_turn(&mut self) -> Option<()> {
        for node in self.shuffled_nodes() {
            self.stop(&[node])?;
            self.world.start(node);
            self.await_health()?;
        }
        Some(())
    }

    fn replace_disks(&mut self, nodes: &[usize]) -> Option<()> {
        self.cut_power();
        nodes.iter().for_each(|node| self.restore(*node, Image::default()));
        self.boot_early(nodes);
        self.boot_all();
        self.await_health()?;
        if nodes.len() > 1 {
            self.world.observed.ledger.destroy_all();
            self.add_devices()?;
        }
        Some(())
    }

    /// A backup has snapshots of the same moment. The stores that it lacks must survive on the other nodes.
    fn restore_snapshots(&mut self, nodes: &[usize]) -> Option<()> {
        let snapshot = |node: &usize| self.world.nodes[*node].disk.borrow().image(Crash::Machine);
        let snapshots: Vec<Image> = nodes.iter().map(snapshot).collect();
        self.restart_in_turn()?;
        // With two other nodes, a session may have had both copies there, and both on the restored nodes now.
        let may_lose_sessions = nodes.len() > 1 && self.world.nodes.len() - nodes.len() > 1;
        if may_lose_sessions {
            return Some(());
        }
        self.cut_power();
        nodes.iter().zip(snapshots).for_each(|(node, snapshot)| self.restore(*node, snapshot));
        self.boot_early(nodes);
        self.try_publish();
        Some(())
    }

    fn restore_recent_snapshot(&mut self, nodes: &[usize]) -> Option<()> {
        let snapshot = self.world.nodes[nodes[0]].disk.borrow().image(Crash::Machine);
        self.publish()?;
        self.world.run_for(SNAPSHOT_AGE);
        self.cut_power();
        self.restore(nodes[0], snapshot);
        self.boot_early(&nodes[..nodes.len() - 1]);
        self.boot_and_settle()
    }

    fn connect_while_down(&mut self, node: usize) -> Option<()> {
        self.world.crash(node, Crash::Process);
        self.world.run_for(LATE_BOOT);
        for device in DEVICES {
            self.visit(device, self.storage == Storage::Replicas)?;
        }
        self.boot_and_settle()
    }

    fn boot_and_settle(&mut self) -> Option<()> {
        self.boot_all();
        self.await_health()?;
        self.world.run_for(SETTLE_TIME);
        Some(())
    }

    fn restore_view_files(&mut self, nodes: &[usize]) -> Option<()> {
        let paths: Vec<_> =
            nodes.iter().map(|node| self.world.nodes[*node].config.node.data_dir.join("view")).collect();
        let files: Vec<_> = paths.iter().map(|path| std::fs::read(path).expect("a view")).collect();
        self.restart_in_turn()?;
        self.publish()?;
        self.cut_power();
        paths.iter().zip(files).for_each(|(path, file)| std::fs::write(path, file).expect("a writable file"));
        self.boot_early(nodes);
        Some(())
    }

    fn shuffled_nodes(&mut self) -> Vec<usize> {
        let mut nodes: Vec<usize> = (0..self.world.nodes.len()).collect();
        nodes.sort_by_cached_key(|_| self.random.next());
        nodes
    }

    fn restore(&self, node: usize, image: Image) {
        tracing::info!("n{} gets another disk", node + 1);
        self.world.nodes[node].disk.borrow_mut().restore(image);
    }

    fn cut_power(&mut self) {
        self.running().into_iter().for_each(|node| self.world.crash(node, Crash::Machine));
    }

    fn stop(&mut self, nodes: &[usize]) -> Option<()> {
        nodes.iter().for_each(|node| self.world.with_process(*node, Process::terminate));
        self.until("the nodes have stopped", |this| nodes.iter().all(|node| this.world.nodes[*node].process.is_none()))
    }

    fn boot_early(&mut self, nodes: &[usize]) {
        self.may_set_aside = true;
        nodes.iter().for_each(|node| self.world.start(*node));
        self.world.run_for(LATE_BOOT);
    }

    /// Starts the stopped nodes in any order, together or far apart.
    fn boot_all(&mut self) {
        let max_pause = self.random.pick(&[100, LATE_BOOT]);
        for node in self.shuffled_nodes() {
            if self.world.nodes[node].process.is_none() {
                self.world.start(node);
                self.world.run_for(self.random.within(0..max_pause));
            }
        }
    }
}
