//! Plays a story: starts the cluster and its clients, causes one fault at a time, and lets the clients finish.

pub(crate) mod outage;
pub(crate) mod partition;

use std::path::Path;

use guarantees::{Exception, Guarantee};

use crate::check;
use crate::client::{ActivityLevel, Mobility, Role};
use crate::clock::{self, Millis};
use crate::disk::{Crash, Image};
use crate::network::Path as NetworkPath;
use crate::node::Process;
use crate::observations::{Kind, Observations};
use crate::random::Random;
use crate::story::{Fault, FaultKind, Lag, Storage, Story, StoryFamily};
use crate::world::World;

/// From the end of a fault. Twice the default of `cluster.route_grace`, the longest wait of a node.
const RECOVERY_TIMEOUT: Millis = 120_000;
/// For the clients to get their last messages, and for a node to stop.
const FINISH_TIMEOUT: Millis = 90_000;
const POLL_INTERVAL: Millis = 700;
/// Clients are busy for this time before and after a fault begins or ends.
const BUSY_TIME: Millis = 600;
/// An isolated node learns within this time that it was fenced.
const REJOIN_TIME: Millis = 2000;

/// Some faults end in two phases. The second one may outlast `cluster.route_grace`, but does not take hours.
const MAX_SECOND_PHASE: Millis = 90_000;
/// A stopping node gives its load balancer a quarter of `node.drain_on_stop`.
const DRAIN_WAIT: Millis = 1250;

struct StoryRunner {
    theme: StoryFamily,
    world: World,
    random: Random,
}

pub(crate) fn play(story: &Story, root: &Path, mut random: Random) -> Observations {
    if let Some(plan) = &story.backlog {
        return crate::backlog::play(story, plan, root, random);
    }
    if matches!(story.theme, StoryFamily::Operator | StoryFamily::Snapshot) {
        return crate::operator::play(story, root, random);
    }
    if story.theme == StoryFamily::Exclusive {
        return crate::exclusive::play(story, root, random);
    }
    let mut play = StoryRunner { theme: story.theme, world: World::new(story, root, random.fork()), random };
    if story.theme == StoryFamily::Firewall {
        play.world.network.enable_firewall();
    }

    play.start_all(1000);

    if story.theme == StoryFamily::Partition {
        partition::play(&mut play, story);
    } else if story.theme == StoryFamily::Outage && story.storage != Storage::Replicas {
        outage::play_without_messages(&mut play, story.faults[0]);
    } else if play.recover() {
        play.add_clients();
        if story.faults.iter().enumerate().all(|(number, fault)| play.run_fault(number, *fault)) {
            play.finish();
        } else {
            // Without a recovery, a missing message may still be waiting.
            play.world.observed.subscriptions.values_mut().for_each(|subscription| subscription.confirmed_at = None);
        }
    }
    let processes = play.world.nodes.iter().filter_map(|node| node.process.as_ref());
    play.world.observed.unwritten += processes.map(Process::skipped_writes).sum::<u64>();
    std::mem::take(&mut play.world.observed)
}

impl StoryRunner {
    /// Starts the nodes in a random order, within `time`.
    fn start_all(&mut self, time: Millis) {
        let mut waiting: Vec<usize> = (0..self.world.nodes.len()).collect();
        let max = time / waiting.len() as u64 + 1;
        while !waiting.is_empty() {
            self.world.run_for(self.random.within(0..max));
            self.world.start(waiting.swap_remove(self.random.index(waiting.len())));
        }
    }

    fn add_clients(&mut self) {
        let kind = self.random.pick(&[Kind::Plain, Kind::Retained]);
        let clean = Role::Publisher { qos: self.random.pick(&[1, 2]), is_persistent: false, kind: Kind::Plain };
        for (name, role) in [
            ("online", Role::Subscriber { is_often_offline: false }),
            ("offline", Role::Subscriber { is_often_offline: true }),
            ("copies", Role::RuleSubscriber),
            ("member1", Role::GroupMember),
            ("member2", Role::GroupMember),
            ("qos1", Role::Publisher { qos: 1, is_persistent: true, kind }),
            ("qos2", Role::Publisher { qos: 2, is_persistent: true, kind: Kind::Plain }),
            ("clean", clean),
        ] {
            self.world.add_client(name, role);
        }
        for number in (0..6).filter(|_| self.theme == StoryFamily::Drain) {
            self.world.add_client(&format!("sleeper{number}"), Role::Subscriber { is_often_offline: true });
        }
        if matches!(
            self.theme,
            StoryFamily::Import | StoryFamily::Offline | StoryFamily::Rejoin | StoryFamily::Shutdown
        ) {
            // These themes need QoS 2 messages in flight and a group member, whichever node fails.
            for number in 0..self.world.nodes.len() {
                let role = Role::Publisher { qos: 2, is_persistent: true, kind: Kind::Plain };
                self.world.add_client(&format!("publisher{number}"), role);
                self.world.add_client(&format!("worker{number}"), Role::GroupMember);
            }
        }
    }

    /// Returns whether the cluster has recovered.
    fn run_fault(&mut self, number: usize, fault: Fault) -> bool {
        let will_delay = self.random.pick(&[0, 0, 2, 8]);
        let will_client =
            self.world.add_client(&format!("mortal{number}"), Role::WillOwner { will_delay, is_persistent: true });
        let role = Role::WillOwner { will_delay: 0, is_persistent: false };
        let clean_client = self.world.add_client(&format!("visitor{number}"), role);
        self.world.clients[clean_client].mobility = Mobility::Stays;
        let role = self.random.pick(&[Role::Subscriber { is_often_offline: false }, Role::GroupMember]);
        let roamer = self.world.add_client(&format!("nomad{number}"), role);
        self.world.run_for(self.random.within(500..1500));
        let snapshot = self.world.nodes[fault.node].disk.borrow().image(Crash::Machine);
        self.world.run_for(self.random.within(500..2000));
        self.world.clients[will_client].plan_exit();
        self.world.clients[roamer].mobility = Mobility::Reconnects;
        self.set_lag(fault.lag, true);
        let time = self.random.within(BUSY_TIME..3 * BUSY_TIME);
        self.run_with_busy_clients(time);
        if self.random.one_in(4) {
            self.world.add_client(&format!("late{number}"), Role::Subscriber { is_often_offline: false });
        }

        tracing::warn!("fault: {fault}");
        let began = clock::now();
        let history_node = crate::history::node(&self.world);
        self.begin_fault(fault);
        // A majority of five nodes may start without a store and its replica.
        let may_leave_store_offline = fault.kind == FaultKind::PowerCut && self.world.nodes.len() > 3;
        if may_leave_store_offline
            || matches!(
                fault.kind,
                FaultKind::SpreadingIsolation
                    | FaultKind::KillInImport
                    | FaultKind::DoubleKill
                    | FaultKind::StopAll
                    | FaultKind::HangInFailover
                    | FaultKind::HangInJoin
            )
        {
            self.world.observed.double_faults.push(began..clock::now());
            if may_leave_store_offline || history_node.is_some_and(|node| [fault.node, fault.peer].contains(&node)) {
                self.world.observed.history_outage = Some(began..Millis::MAX);
            }
        }
        self.world.clients[roamer].mobility = Mobility::Stays; // another move would repair what the fault has left
        self.excuse_clean_session_will(clean_client, history_node, fault);
        self.world.clients[clean_client].leave_permanently();
        let busy = BUSY_TIME.min(fault.lasts);
        self.run_with_busy_clients(busy);
        match self.theme {
            StoryFamily::Faults | StoryFamily::Rejoin | StoryFamily::Shutdown | StoryFamily::Firewall => {
                self.world.run_for(fault.lasts - busy)
            }
            StoryFamily::Import | StoryFamily::Drain | StoryFamily::Offline | StoryFamily::Partition => {
                self.run_with_busy_clients(fault.lasts - busy)
            }
            StoryFamily::Outage => outage::endure(self, fault, fault.lasts - busy),
            StoryFamily::Overlap => self.pause_repeatedly(fault),
            StoryFamily::History
            | StoryFamily::Backlog
            | StoryFamily::Exclusive
            | StoryFamily::Operator
            | StoryFamily::OperatorUnreplicated
            | StoryFamily::OperatorDatabase
            | StoryFamily::Snapshot => self.world.run_for(fault.lasts - busy),
        }
        tracing::warn!("the fault ends");
        self.end_fault(fault, snapshot);
        if self.theme == StoryFamily::Rejoin {
            // Only a clean session can publish while its node joins.
            let role = Role::Publisher { qos: 2, is_persistent: false, kind: Kind::Plain };
            let client = self.world.add_client("joiner", role);
            self.world.clients[client].nodes = vec![fault.node];
            self.run_with_busy_clients(REJOIN_TIME);
        }
        self.set_lag(fault.lag, false);
        self.run_with_busy_clients(BUSY_TIME);
        let has_recovered = self.recover();
        if let Some(outage) = &mut self.world.observed.history_outage {
            outage.end = outage.end.min(clock::now());
        }
        has_recovered
    }

    /// Records the subscribers that may miss the will of this clean session.
    fn excuse_clean_session_will(&mut self, clean_client: usize, history_node: Option<usize>, fault: Fault) {
        let Fault { kind, node, peer, .. } = fault;
        let World { clients, observed, .. } = &mut self.world;
        let (Some(will), Some(own_node)) = (clients[clean_client].will(), clients[clean_client].node()) else { return };
        let may_be_lost = Exception::BothWillNodesFailed.applies_if(match kind {
            FaultKind::PowerCut => observed.lacks_replicas,
            FaultKind::StopAll => true,
            FaultKind::KillInImport
            | FaultKind::DoubleKill
            | FaultKind::SpreadingIsolation
            | FaultKind::HangInFailover => own_node == node || own_node == peer,
            FaultKind::MovingIsolation => own_node == peer,
            _ => false,
        });
        let is_failing = |at| at == node || (at == peer && kind.may_fail_peer());
        let subscribers = clients.iter().map(|client| (client.name.as_str(), client.node()));
        for (name, at) in subscribers.chain([(crate::history::NAME, history_node)]) {
            let may_miss = !observed.lacks_replicas && !kind.only_blocks_links() && at.is_none_or(is_failing);
            if may_be_lost || Exception::CleanWillMissed.applies_if(may_miss) {
                observed.excused.insert((will, name.to_owned()));
            }
        }
    }

    fn pause_repeatedly(&mut self, Fault { node, lasts, .. }: Fault) {
        let until = clock::now() + lasts;
        self.world.pace = ActivityLevel::Impatient;
        while clock::now() < until {
            self.world.with_process(node, Process::pause);
            self.world.run_for(self.random.within(200..1500));
            self.world.with_process(node, Process::resume);
            self.world.run_for(self.random.within(20..400));
        }
    }

    fn set_lag(&mut self, lag: Option<Lag>, is_on: bool) {
        match lag {
            None => {}
            Some(Lag::Disk { node, delay }) => self.world.nodes[node].disk.borrow().slow_down(delay * u64::from(is_on)),
            Some(Lag::Path { from, to, delay }) => {
                let path = NetworkPath { is_down: false, delay: delay * u64::from(is_on) };
                self.world.network.set_path(from, to, path);
            }
        }
    }

    fn run_with_busy_clients(&mut self, time: Millis) {
        self.world.pace = ActivityLevel::Busy;
        self.world.run_for(time);
        self.world.pace = ActivityLevel::Calm;
    }

    fn begin_fault(&mut self, fault: Fault) {
        let Fault { kind, node, peer, .. } = fault;
        let (world, blocked) = (&mut self.world, NetworkPath { is_down: true, delay: 0 });
        let both_ways = |peer, path| {
            world.network.set_path(node, peer, path);
            world.network.set_path(peer, node, path);
        };
        match kind {
            FaultKind::Kill | FaultKind::EmptyDisk | FaultKind::OldDisk => world.crash(node, Crash::Process),
            FaultKind::MachineFailure => world.crash(node, Crash::Machine),
            FaultKind::PowerCut => (0..world.nodes.len()).for_each(|node| world.crash(node, Crash::Machine)),
            FaultKind::Pause => world.with_process(node, Process::pause),
            FaultKind::Stutter => {}
            FaultKind::Sigterm => world.with_process(node, Process::terminate),
            FaultKind::StopAll => {
                let (count, max) = (world.nodes.len(), self.random.pick(&[20, 150, 600]));
                for node in (node..node + count).map(|node| node % count) {
                    self.world.with_process(node, Process::terminate);
                    let time = self.random.within(0..max);
                    self.run_with_busy_clients(time);
                }
                // Messages are in flight until the last node has stopped.
                self.world.pace = ActivityLevel::Busy;
                (0..count).for_each(|node| self.await_stop(node));
            }
            FaultKind::TwoStops => {
                [node, peer].into_iter().for_each(|node| world.with_process(node, Process::terminate))
            }
            FaultKind::KillInImport => {
                world.crash(node, Crash::Process);
                let time = self.random.within(2000..4500);
                self.run_with_busy_clients(time);
                self.world.crash(peer, Crash::Process);
            }
            FaultKind::InterruptedStop | FaultKind::KillInDrain => {
                world.with_process(node, Process::terminate);
                if self.theme == StoryFamily::Drain {
                    self.run_with_busy_clients(DRAIN_WAIT);
                }
                let max = self.random.pick(&[100, 400, 1500]);
                let time = self.random.within(0..max);
                self.run_with_busy_clients(time);
                self.world.crash(if kind == FaultKind::KillInDrain { peer } else { node }, Crash::Process);
            }
            FaultKind::Isolation | FaultKind::MovingIsolation => {
                (0..world.nodes.len()).filter(|peer| *peer != node).for_each(|peer| both_ways(peer, blocked))
            }
            FaultKind::HeldTraffic => {
                let held = NetworkPath { is_down: false, delay: fault.lasts };
                (0..world.nodes.len()).filter(|peer| *peer != node).for_each(|peer| both_ways(peer, held));
            }
            FaultKind::Blackout | FaultKind::PartialRepair => self.set_all_paths(blocked),
            FaultKind::HangingDisk => world.nodes[node].disk.borrow().hang_for(fault.lasts),
            FaultKind::HangInJoin => {
                world.crash(node, Crash::Process);
                world.run_for(self.random.pick(&[100, 5000]));
                world.start(node);
                world.run_for(self.random.within(0..600));
                self.begin_fault(Fault { kind: FaultKind::HangingDisk, ..fault });
            }
            FaultKind::HangInFailover => {
                world.crash(peer, Crash::Process);
                world.run_for(self.random.within(1900..2400));
                self.begin_fault(Fault { kind: FaultKind::HangingDisk, ..fault });
            }
            FaultKind::BrokenLink => both_ways(peer, blocked),
            FaultKind::SpreadingIsolation => {
                both_ways(peer, blocked);
                world.run_for(self.random.within(4500..6500));
                self.begin_fault(Fault { kind: FaultKind::Isolation, ..fault });
            }
            FaultKind::DoubleKill => [node, peer].into_iter().for_each(|node| world.crash(node, Crash::Process)),
            FaultKind::OneWayLoss => world.network.set_path(node, peer, blocked),
            FaultKind::SlowLink => both_ways(peer, NetworkPath { is_down: false, delay: self.random.within(50..1500) }),
        }
    }

    /// The fault counts as a second failure only if another node has yet to recover from the `first`.
    fn run_second_fault(&mut self, first: Fault, lasts: Millis) {
        let began = clock::now();
        let others: Vec<usize> = (0..self.world.nodes.len()).filter(|node| *node != first.node).collect();
        others.iter().for_each(|node| self.world.with_process(*node, Process::request_health));
        self.world.run_for(lasts);
        let health = |node: &usize| self.world.nodes[*node].process.as_ref().and_then(Process::health);
        if let Some(why) = others.iter().find_map(|node| health(node)?.err()) {
            tracing::warn!(why, "the second node has failed before the end of the failover");
            self.world.observed.double_faults.push(began - first.lasts..began);
        }
    }

    fn end_fault(&mut self, fault: Fault, snapshot: Image) {
        let Fault { kind, node, peer, lasts, .. } = fault;
        let lasts = lasts.min(MAX_SECOND_PHASE);
        match kind {
            FaultKind::Kill | FaultKind::MachineFailure | FaultKind::InterruptedStop => self.world.start(node),
            FaultKind::EmptyDisk | FaultKind::OldDisk => {
                let image = if kind == FaultKind::OldDisk { snapshot } else { Image::default() };
                self.world.nodes[node].disk.borrow_mut().restore(image);
                self.world.start(node);
            }
            FaultKind::KillInDrain | FaultKind::TwoStops => {
                for node in [node, peer] {
                    self.await_stop(node);
                    self.world.start(node);
                }
            }
            FaultKind::KillInImport | FaultKind::DoubleKill => {
                self.world.start(node);
                self.world.run_for(self.random.within(0..lasts));
                self.world.start(peer);
            }
            FaultKind::PowerCut | FaultKind::StopAll => self.start_all(2 * lasts),
            FaultKind::MovingIsolation => {
                let (first, second) = (
                    Fault { kind: FaultKind::Isolation, ..fault },
                    Fault { kind: FaultKind::Isolation, node: peer, ..fault },
                );
                self.end_fault(first, Image::default());
                self.begin_fault(second);
                self.run_second_fault(fault, lasts);
                self.end_fault(second, snapshot);
            }
            FaultKind::Pause => self.world.with_process(node, Process::resume),
            FaultKind::Stutter | FaultKind::HangingDisk | FaultKind::HangInJoin => {}
            FaultKind::HangInFailover => self.world.start(peer),
            FaultKind::PartialRepair => {
                let isolation = Fault { kind: FaultKind::Isolation, ..fault };
                self.set_all_paths(NetworkPath::default());
                self.begin_fault(isolation);
                outage::endure(self, isolation, lasts);
                self.end_fault(isolation, snapshot);
            }
            FaultKind::Sigterm => {
                self.await_stop(node);
                self.world.start(node);
            }
            FaultKind::Isolation
            | FaultKind::SpreadingIsolation
            | FaultKind::HeldTraffic
            | FaultKind::Blackout
            | FaultKind::BrokenLink
            | FaultKind::OneWayLoss
            | FaultKind::SlowLink => self.set_all_paths(NetworkPath::default()),
        }
    }

    fn await_stop(&mut self, node: usize) {
        self.wait(FINISH_TIMEOUT, Guarantee::NoCrash, |world| {
            world.nodes[node].process.as_ref().map(|_| format!("n{} does not stop", node + 1))
        });
        self.world.crash(node, Crash::Process);
    }

    fn set_all_paths(&self, path: NetworkPath) {
        let nodes = 0..self.world.nodes.len();
        for from in nodes.clone() {
            nodes.clone().filter(|to| *to != from).for_each(|to| self.world.network.set_path(from, to, path));
        }
    }

    /// Runs until nothing is `pending`. Returns false, and reports what is pending, after `timeout`.
    fn wait(
        &mut self,
        timeout: Millis,
        guarantee: Guarantee,
        mut pending: impl FnMut(&mut World) -> Option<String>,
    ) -> bool {
        let deadline = clock::now() + timeout;
        while let Some(what) = pending(&mut self.world) {
            if clock::now() > deadline {
                self.world.observed.report(guarantee, &what);
                return false;
            }
            self.world.run_for(POLL_INTERVAL);
        }
        true
    }

    /// Waits until all nodes are healthy in several checks in a row, because a node may not have noticed the fault yet.
    fn recover(&mut self) -> bool {
        let mut healthy_checks = 0;
        let timeout = if self.theme == StoryFamily::Outage { outage::RECOVERY_TIMEOUT } else { RECOVERY_TIMEOUT };
        let has_recovered = self.wait(timeout, Guarantee::Recovery, |world| {
            (0..world.nodes.len()).for_each(|node| world.with_process(node, Process::request_health));
            world.run_for(100);
            let problem = world.nodes.iter().enumerate().find_map(|(number, node)| {
                let health = node.process.as_ref().map_or(Some(Err("it has ended".to_owned())), Process::health);
                let why = health.unwrap_or_else(|| Err("it does not answer".to_owned())).err()?;
                Some(format!("n{} has not recovered: {why}", number + 1))
            });
            problem.iter().for_each(|problem| tracing::debug!("{problem}"));
            healthy_checks = if problem.is_some() { 0 } else { healthy_checks + 1 };
            problem.or_else(|| (healthy_checks < 3).then(|| "the nodes do not stay healthy".to_owned()))
        });
        tracing::warn!(has_recovered, "the wait for the recovery ends");
        has_recovered
    }

    fn finish(&mut self) {
        let unfinished = |world: &mut World| world.clients.iter().find_map(|client| client.waiting_reason());
        self.world.run_for(1000);
        self.world.pace = ActivityLevel::Ending;
        let deadline = clock::now() + FINISH_TIMEOUT;
        while clock::now() < deadline
            && (unfinished(&mut self.world).is_some() || !check::missing_messages(&self.world.observed).is_empty())
        {
            self.world.run_for(POLL_INTERVAL);
        }
        // A connection that its client has abandoned lasts until its keep alive ends.
        self.wait(FINISH_TIMEOUT, Guarantee::SingleOwner, |world| {
            (0..world.nodes.len()).for_each(|node| world.with_process(node, Process::request_health));
            world.run_for(100);
            let sessions: u64 = world.nodes.iter().filter_map(|node| node.process.as_ref()?.health()?.ok()).sum();
            let clients = world.clients.iter().filter(|client| client.may_have_session()).count();
            (sessions > clients as u64).then(|| format!("{clients} clients have {sessions} sessions"))
        });
        for node in 0..self.world.nodes.len() {
            self.world.add_client(&format!("reader{}", node + 1), Role::RetainedReader { node });
        }
        self.world.run_for(2000); // duplicates may still arrive
        self.wait(10_000, Guarantee::Response, unfinished);
        if !self.world.nodes[0].config().histories.is_empty() {
            self.wait(FINISH_TIMEOUT, Guarantee::SingleOwner, |world| {
                (0..world.nodes.len()).for_each(|node| world.with_process(node, Process::request_health));
                world.run_for(500);
                crate::history::observe(world)
            });
        }
    }
}
