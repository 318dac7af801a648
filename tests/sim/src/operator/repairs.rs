//! The operator's jobs after a crash or the loss of disks.

use std::collections::BTreeMap;

use super::health::{rows, text};
use super::ledger::Receiver;
use super::machines::LATE_BOOT;
use super::{DEVICES, Operator};
use crate::clock::{self, Millis};
use crate::disk::{Crash, Image};
use crate::history;
use crate::story::Storage;

/// Nodes have then merged two sessions of a client, or set a store aside.
pub(super) const SETTLE_TIME: Millis = 35_000;
/// A delayed message may be published this much after its time.
pub(super) const DELAY_PRECISION: Millis = 2000;

#[derive(Clone, Copy, Debug)]
enum Repair {
    PowerCut,
    /// The devices connect while a node is down. Without replicas, some get new sessions.
    ConnectWhileDown,
    /// All machines are lost, and a new cluster begins with an archive.
    RestoreBackup,
    /// A disk is lost while all nodes are stopped.
    ReplaceDisk,
    /// Some disks are lost in a power cut. The other nodes boot last.
    ReplaceDisks,
    /// After a power cut, some nodes start from snapshots, and the others boot later.
    RestoreSnapshots,
    /// The same with only the file `view`.
    RestoreViewFiles,
    /// One node starts from a snapshot that no restart has followed, and another node boots late.
    RestoreRecentSnapshot,
    /// A node crashes, and returns without its file `view`.
    LoseViewFile,
}

impl Operator {
    pub(super) fn repair(&mut self, nodes: &[usize]) -> Option<()> {
        let mut repairs = vec![Repair::PowerCut, Repair::RestoreBackup];
        if nodes.len() > 1 {
            repairs.extend([Repair::ConnectWhileDown, Repair::ReplaceDisks]);
        }
        if nodes.len() > 1 && self.story.storage == Storage::Replicas {
            repairs.extend([Repair::ReplaceDisk, Repair::RestoreSnapshots, Repair::RestoreViewFiles]);
            repairs.extend([Repair::RestoreRecentSnapshot, Repair::LoseViewFile]);
        }
        let repair = self.random.pick(&repairs);
        let some = &nodes[..=self.random.index(nodes.len().max(2) - 1)];
        tracing::info!("job: {repair:?}");
        match repair {
            Repair::PowerCut => {
                self.cut_power();
                self.has_cut_power = true;
            }
            Repair::ConnectWhileDown => self.connect_while_down(nodes)?,
            Repair::RestoreBackup => self.restore_backup(nodes)?,
            Repair::ReplaceDisk => {
                self.stop(nodes)?;
                self.replace_disk(nodes[0], Image::default());
                self.boot_without_traffic(&nodes[..1])?;
            }
            Repair::ReplaceDisks => self.replace_disks(some)?,
            Repair::RestoreSnapshots => self.restore_snapshots(some)?,
            Repair::RestoreViewFiles => self.restore_view_files(some)?,
            Repair::RestoreRecentSnapshot => self.restore_recent_snapshot(nodes)?,
            Repair::LoseViewFile => {
                self.world.crash(nodes[0], Crash::Process);
                std::fs::remove_file(self.world.nodes[nodes[0]].config().node.data_dir.join("view")).expect("a view");
                self.has_lost_disks = true;
                self.pause_a_while();
            }
        }
        Some(())
    }

    fn connect_while_down(&mut self, nodes: &[usize]) -> Option<()> {
        self.world.crash(nodes[0], Crash::Process);
        self.wait(LATE_BOOT);
        // Without `cluster.pair_timeout`, one node of a pair has no majority, and refuses until the other returns.
        if nodes.len() == 2 && self.story.storage == Storage::Replicas {
            return Some(());
        }
        DEVICES.into_iter().try_for_each(|device| self.visit(device, self.story.storage != Storage::Disk))
    }

    /// The clients pause, so the archive has all messages.
    fn restore_backup(&mut self, nodes: &[usize]) -> Option<()> {
        self.pause_traffic();
        self.await_health()?;
        let archive = self.command(nodes[0], "data export -")?;
        nodes.iter().for_each(|node| self.world.crash(*node, Crash::Process));
        nodes.iter().for_each(|node| self.replace_disk(*node, Image::default()));
        self.world.database = self.world.database.take().map(|_| store::shared_memory());
        self.start(nodes[0]);
        self.await_ready(nodes[0])?;
        self.import(nodes[0], &archive)
    }

    /// The nodes that hold backlogs which sessions have left behind.
    fn backlog_holders(&self) -> Vec<(Receiver, String)> {
        let nodes = self.world.nodes.iter().enumerate();
        let segments: Vec<_> = nodes.filter_map(|(at, node)| Some((at, node.process.as_ref()?.segments()))).collect();
        let is_its = |receiver: &Receiver, id: &str| match receiver {
            Receiver::Device(tenant, client_id) => id == format!("@{tenant}:{client_id}"),
            _ => id.starts_with("$bridge/"),
        };
        let holder = |(client_id, id): &(std::sync::Arc<str>, u64)| {
            let receiver = DEVICES.into_iter().chain([Receiver::Bridge]).find(|it| is_its(it, client_id))?;
            let (node, _) = segments.iter().find(|(_, (held, _))| held.contains(id))?;
            Some((receiver, self.name(*node)))
        };
        segments.iter().flat_map(|(_, (_, readers))| readers).filter_map(holder).collect()
    }

    /// The node and the replica node of each session, and of each backlog.
    fn copies(&mut self, node: usize) -> Result<Vec<(Receiver, Vec<String>)>, String> {
        let mut owners = BTreeMap::new();
        let sessions = self.query(node, "sessions list")?;
        for device in DEVICES {
            let Receiver::Device(tenant, client_id) = device else { continue };
            let row = rows(&sessions).iter().find(|row| text(row, "clientid") == format!("@{tenant}:{client_id}"));
            owners.insert(device, text(row.ok_or(format!("{device:?} has no session"))?, "node").to_owned());
        }
        let bridges = self.query(node, "bridges list")?;
        let bridge =
            rows(&bridges).iter().find(|row| text(row, "state") != "elsewhere").ok_or("no node has the bridge")?;
        owners.insert(Receiver::Bridge, text(bridge, "node").to_owned());
        owners.insert(Receiver::History, self.name(history::node(&self.world).ok_or("no node has the history")?));
        let status = self.query(node, "cluster status")?;
        let with_replica = |owner: String| {
            let row = rows(&status["nodes"]).iter().find(|row| text(row, "name") == owner);
            let replica = row.and_then(|row| row["replica"].as_str()).filter(|name| !name.is_empty());
            replica.map(str::to_owned).into_iter().chain([owner]).collect()
        };
        Ok(owners
            .into_iter()
            .chain(self.backlog_holders())
            .map(|(receiver, owner)| (receiver, with_replica(owner)))
            .collect())
    }

    /// Cuts the power, and excuses the sessions whose only copies are on these nodes.
    fn lose_disks(&mut self, nodes: &[usize]) -> Option<()> {
        self.pause_traffic();
        // No command lists the node of a session that has yet to be merged, so all merges must end first.
        self.wait(if self.story.storage == Storage::Disk { SETTLE_TIME } else { DELAY_PRECISION });
        self.await_health()?;
        let copies = self.copies(nodes[0]).map_or_else(|why| self.fail(&why), Some)?;
        self.cut_power();
        let names: Vec<String> = nodes.iter().map(|node| self.name(*node)).collect();
        let may_lose = match self.story.storage {
            Storage::Memory | Storage::Disk => true,
            Storage::Replicas => nodes.len() > 1,
            Storage::Database => false,
        };
        if may_lose {
            let ledger = &mut self.world.observed.ledger;
            ledger.destroy_delayed(clock::now().saturating_sub(DELAY_PRECISION));
            let lost = copies.into_iter().filter(|(_, holders)| holders.iter().all(|holder| names.contains(holder)));
            for (receiver, _) in lost {
                tracing::info!("all copies of {receiver:?} are destroyed");
                ledger.destroy(receiver);
            }
        }
        Some(())
    }

    fn replace_disks(&mut self, nodes: &[usize]) -> Option<()> {
        self.lose_disks(nodes)?;
        nodes.iter().for_each(|node| self.replace_disk(*node, Image::default()));
        self.boot_without_traffic(nodes)
    }

    /// Nodes without their data cannot know the sessions of the others, and could acknowledge messages without them.
    /// For the same reason, no delayed message may fall due on such a node.
    fn boot_without_traffic(&mut self, first: &[usize]) -> Option<()> {
        self.pause_traffic();
        self.has_lost_disks = true;
        if self.random.one_in(2) {
            first.iter().for_each(|node| self.start(*node));
            self.wait(LATE_BOOT);
        }
        self.boot_all();
        self.await_health()?;
        self.wait(SETTLE_TIME);
        Some(())
    }

    /// A backup has snapshots of the same moment. The stores that it lacks must survive on the other nodes.
    fn restore_snapshots(&mut self, nodes: &[usize]) -> Option<()> {
        self.pause_traffic();
        self.wait(super::client::DELAY + DELAY_PRECISION);
        let snapshots: Vec<Image> = nodes.iter().map(|node| self.snapshot(*node)).collect();
        self.restart_in_turn()?;
        self.lose_disks(nodes)?;
        nodes.iter().zip(snapshots).for_each(|(node, snapshot)| self.replace_disk(*node, snapshot));
        self.boot_without_traffic(nodes)
    }

    fn restore_recent_snapshot(&mut self, nodes: &[usize]) -> Option<()> {
        self.pause_traffic();
        self.wait(super::client::DELAY + DELAY_PRECISION);
        let snapshot = self.snapshot(nodes[0]);
        self.publish()?;
        self.cut_power();
        self.replace_disk(nodes[0], snapshot);
        self.boot_without_traffic(&nodes[..nodes.len() - 1])
    }

    fn restore_view_files(&mut self, nodes: &[usize]) -> Option<()> {
        let paths: Vec<_> =
            nodes.iter().map(|node| self.world.nodes[*node].config().node.data_dir.join("view")).collect();
        let files: Vec<_> = paths.iter().map(|path| std::fs::read(path).expect("a view")).collect();
        self.restart_in_turn()?;
        self.publish()?;
        self.pause_traffic();
        self.wait(super::client::DELAY + DELAY_PRECISION);
        self.cut_power();
        paths.iter().zip(files).for_each(|(path, file)| std::fs::write(path, file).expect("a writable file"));
        self.boot_without_traffic(nodes)
    }
}
