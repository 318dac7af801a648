//! The plan of a run: the size of the cluster, and its faults.

use std::fmt;

use crate::clock::{Millis, seconds};
use crate::random::Random;

const MAX_FAULT_TIME: Millis = 30_000;

/// A family of stories. All but the first repeat a situation that random faults rarely cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoryFamily {
    Faults,
    /// One node is slow, and clients try other nodes without waiting for CONNACK. Most clusters have no replicas.
    Overlap,
    /// A node fails, and the disk of its replica node is slow. Clients stay busy, and the node may return during the import.
    Import,
    /// A node with many offline sessions stops while their clients come and go. With replicas, a node may die meanwhile.
    Drain,
    /// Sessions move while a store is offline, whose last messages have reached only some nodes.
    Offline,
    /// An isolated node rejoins slowly, and TCP still delivers what was sent to it before.
    Rejoin,
    /// All nodes are stopped at about the same time. Stores go offline while messages are on their way.
    Shutdown,
    /// A firewall rejects the connections between nodes, so a running node looks like one whose process has ended.
    Firewall,
    /// Sessions move during a network partition, in a cluster without replicas.
    Partition,
    /// A story of another family, with a message history.
    History,
    /// A shared group has slow consumers and nearly full queues, and its members change.
    Backlog,
    /// A fault lasts about as long as one of the timeouts, up to hours. Disks may hang.
    Outage,
    /// An operator grows, stops and repairs a cluster whose devices have backlogs. It begins with replicas.
    Operator,
    /// The same for a cluster that begins without replicas, on disk or in memory.
    OperatorUnreplicated,
    OperatorDatabase,
    /// One node starts from an old or foreign snapshot, and may serve, crash or force a view before it meets the others.
    Snapshot,
    /// A session with exclusive subscriptions moves while nodes stop and fail. Other clients keep asking for its filters.
    Exclusive,
}

impl StoryFamily {
    pub const ALL: [(&str, Self); 17] = [
        ("faults", Self::Faults),
        ("overlap", Self::Overlap),
        ("import", Self::Import),
        ("drain", Self::Drain),
        ("offline", Self::Offline),
        ("rejoin", Self::Rejoin),
        ("shutdown", Self::Shutdown),
        ("firewall", Self::Firewall),
        ("partition", Self::Partition),
        ("history", Self::History),
        ("backlog", Self::Backlog),
        ("outage", Self::Outage),
        ("operator", Self::Operator),
        ("operator-unreplicated", Self::OperatorUnreplicated),
        ("operator-database", Self::OperatorDatabase),
        ("snapshot", Self::Snapshot),
        ("exclusive", Self::Exclusive),
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    Memory,
    Disk,
    Replicas,
    Database,
}

impl Storage {
    pub(crate) const fn is_on_disk(self) -> bool {
        matches!(self, Self::Disk | Self::Replicas)
    }
}

#[derive(Debug)]
pub(crate) struct Story {
    pub(crate) theme: StoryFamily,
    pub(crate) storage: Storage,
    pub(crate) nodes: usize,
    pub(crate) faults: Vec<Fault>,
    /// `persistence.commit_delay`. With a long one, more faults meet batches that wait.
    pub(crate) commit_delay: Millis,
    pub(crate) has_history: bool,
    pub(crate) backlog: Option<crate::backlog::Plan>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) node: usize,
    /// The other end of a link.
    pub(crate) peer: usize,
    pub(crate) lasts: Millis,
    pub(crate) lag: Option<Lag>,
}

/// Something is slow from shortly before a fault until its end. So the fault is more likely to interrupt work.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lag {
    Disk { node: usize, delay: Millis },
    Path { from: usize, to: usize, delay: Millis },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    Kill,
    MachineFailure,
    Pause,
    /// The node pauses again and again, each time for less than `cluster.peer_timeout`.
    Stutter,
    Isolation,
    /// The node is isolated. At the moment when that ends, its peer is isolated for as long.
    MovingIsolation,
    /// What the node sends and receives takes as long as the fault lasts.
    HeldTraffic,
    /// All links fail, as when a switch restarts.
    Blackout,
    BrokenLink,
    /// The link breaks. About when one of its ends is fenced, the node loses its other links.
    SpreadingIsolation,
    /// The node and its peer are killed, so a store may be offline.
    DoubleKill,
    /// What the node sends to its peer is lost.
    OneWayLoss,
    SlowLink,
    /// The node is killed, and returns without its data.
    EmptyDisk,
    /// The node is killed, and returns with a snapshot from before the clients' latest work.
    OldDisk,
    /// All machines fail, and start at different times.
    PowerCut,
    Sigterm,
    /// The node is killed while it moves its sessions to the others.
    InterruptedStop,
    /// The node is killed. About when its replica is imported, its peer is killed too.
    KillInImport,
    /// The node moves its sessions to the others, and its peer is killed meanwhile.
    KillInDrain,
    /// The node and its peer get SIGTERM.
    TwoStops,
    /// All nodes get SIGTERM, shortly after each other.
    StopAll,
    /// All links fail. Those of the node return later than the others.
    PartialRepair,
    /// No sync of the node's disk ends.
    HangingDisk,
    /// The node is killed and starts again. Its disk hangs from about the time when it joins.
    HangInJoin,
    /// The peer is killed. The node's disk hangs from about the time of the failover.
    HangInFailover,
}

impl FaultKind {
    pub(crate) const fn may_fail_peer(self) -> bool {
        use FaultKind::*;
        matches!(
            self,
            KillInImport
                | KillInDrain
                | HangInFailover
                | DoubleKill
                | SpreadingIsolation
                | MovingIsolation
                | BrokenLink
                | OneWayLoss
                | SlowLink
        )
    }

    pub(crate) const fn only_blocks_links(self) -> bool {
        use FaultKind::*;
        matches!(self, Isolation | MovingIsolation | Blackout | PartialRepair | BrokenLink)
    }
}

impl Story {
    pub(crate) fn new(theme: StoryFamily, mut random: Random) -> Self {
        let nodes = match theme {
            StoryFamily::Backlog => return crate::backlog::story(random),
            StoryFamily::Operator => return crate::operator::story(Storage::Replicas),
            StoryFamily::OperatorUnreplicated => {
                return crate::operator::story(random.pick(&[Storage::Memory, Storage::Disk, Storage::Disk]));
            }
            StoryFamily::OperatorDatabase => return crate::operator::story(Storage::Database),
            StoryFamily::Snapshot => return Self { theme, ..crate::operator::story(Storage::Replicas) },
            StoryFamily::Exclusive => return crate::exclusive::story(random),
            StoryFamily::Outage => return crate::play::outage::story(random),
            StoryFamily::History => {
                use StoryFamily::*;
                let theme = random.pick(&[Faults, Faults, Drain, Drain, Import, Offline, Shutdown, Partition]);
                return Self { has_history: true, ..Self::new(theme, random) };
            }
            StoryFamily::Faults | StoryFamily::Overlap | StoryFamily::Firewall => random.pick(&[2, 3, 3, 5]),
            StoryFamily::Import | StoryFamily::Drain => random.pick(&[3, 5]),
            StoryFamily::Offline => 5,
            StoryFamily::Rejoin => 3,
            StoryFamily::Shutdown | StoryFamily::Partition => random.pick(&[3, 3, 5]),
        };
        let count =
            if matches!(theme, StoryFamily::Offline | StoryFamily::Rejoin | StoryFamily::Import | StoryFamily::Drain) {
                1
            } else {
                random.within(1..4)
            };
        let faults: Vec<Fault> = (0..count).map(|_| Fault::of_theme(theme, nodes, &mut random)).collect();
        let any = random.pick(&[Storage::Memory, Storage::Disk, Storage::Replicas]);
        let storage = match theme {
            StoryFamily::Overlap => any,
            StoryFamily::Drain if faults[0].kind == FaultKind::Sigterm => any,
            StoryFamily::Partition => random.pick(&[Storage::Memory, Storage::Disk]),
            _ => Storage::Replicas,
        };
        Self {
            theme,
            storage,
            nodes,
            faults,
            commit_delay: random.pick(&[1, 1, 40]),
            has_history: false,
            backlog: None,
        }
    }
}

impl Fault {
    fn of_theme(theme: StoryFamily, nodes: usize, random: &mut Random) -> Self {
        let any = Self::new(nodes, random);
        let Self { node, .. } = any;
        let (lasts, delay) = (5000 + any.lasts % 4000, 100 + any.lasts % 300);
        match theme {
            StoryFamily::Faults
            | StoryFamily::History
            | StoryFamily::Outage
            | StoryFamily::Backlog
            | StoryFamily::Exclusive
            | StoryFamily::Operator
            | StoryFamily::OperatorUnreplicated
            | StoryFamily::OperatorDatabase
            | StoryFamily::Snapshot => any,
            StoryFamily::Import => {
                let second = if nodes == 5 { FaultKind::KillInImport } else { FaultKind::Kill };
                let kind = random.pick(&[FaultKind::Kill, FaultKind::Isolation, FaultKind::OneWayLoss, second]);
                let lasts = if matches!(kind, FaultKind::Isolation | FaultKind::OneWayLoss) {
                    lasts + 1000
                } else {
                    lasts - 2500
                };
                Self { kind, lasts, lag: Some(Lag::Disk { node: (node + 1) % nodes, delay: 2 * delay }), ..any }
            }
            StoryFamily::Drain => {
                let second = if nodes == 5 { FaultKind::TwoStops } else { FaultKind::Sigterm };
                Self {
                    kind: random.pick(&[
                        FaultKind::Sigterm,
                        FaultKind::InterruptedStop,
                        FaultKind::KillInDrain,
                        second,
                    ]),
                    lasts: lasts - 3000,
                    ..any
                }
            }
            StoryFamily::Partition => crate::play::partition::fault(any, nodes, random),
            StoryFamily::Overlap => Self { kind: FaultKind::Stutter, lasts, ..any },
            StoryFamily::Shutdown => Self { kind: FaultKind::StopAll, lasts: 100 + any.lasts % 4000, ..any },
            StoryFamily::Firewall => {
                use FaultKind::*;
                let kind = random.pick(&[Isolation, MovingIsolation, MovingIsolation, BrokenLink, Blackout]);
                Self { kind: if nodes == 2 { BrokenLink } else { kind }, lasts: lasts + 5000, ..any }
            }
            StoryFamily::Offline => {
                let peer = (node + 1) % nodes; // it has the replica at first
                Self {
                    kind: FaultKind::DoubleKill,
                    node,
                    peer,
                    lasts,
                    lag: Some(Lag::Path { from: node, to: peer, delay }),
                }
            }
            // The node dials again after 7 s, and learns of its fence.
            StoryFamily::Rejoin => {
                Self { kind: FaultKind::HeldTraffic, lasts: 6500 + delay, lag: Some(Lag::Disk { node, delay }), ..any }
            }
        }
    }

    pub(crate) fn new(nodes: usize, random: &mut Random) -> Self {
        use FaultKind::*;
        let kind = random.pick(&[
            Kill,
            Kill,
            MachineFailure,
            Pause,
            Isolation,
            if nodes == 2 { Isolation } else { MovingIsolation },
            if nodes == 2 { Isolation } else { Blackout },
            BrokenLink,
            if nodes == 2 { BrokenLink } else { SpreadingIsolation },
            if nodes == 5 { DoubleKill } else { Kill },
            OneWayLoss,
            SlowLink,
            EmptyDisk,
            OldDisk,
            PowerCut,
            Sigterm,
            InterruptedStop,
        ]);
        // Most timeouts of a cluster are between 2 and 6 s.
        let max = random.pick(&[2000, 8000, MAX_FAULT_TIME]);
        let max = if kind == MovingIsolation { 2 * MAX_FAULT_TIME } else { max };
        let node = random.index(nodes);
        let other = |node: usize, random: &mut Random| (node + 1 + random.index(nodes - 1)) % nodes;
        let (slow, delay) = (random.index(nodes), random.within(30..400));
        let lags = [Lag::Disk { node: slow, delay }, Lag::Path { from: slow, to: other(slow, random), delay }];
        let lag = random.pick(&[None, Some(lags[0]), Some(lags[1])]);
        Self { kind, node, peer: other(node, random), lasts: random.within(max / 20..max), lag }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use FaultKind::*;
        let Self { kind, node, peer, lasts, lag } = *self;
        match kind {
            PowerCut | Blackout | StopAll => write!(f, "{kind:?}"),
            KillInImport | KillInDrain | TwoStops | MovingIsolation | SpreadingIsolation | DoubleKill | BrokenLink
            | OneWayLoss | SlowLink | HangInFailover => {
                write!(f, "{kind:?} n{}-n{}", node + 1, peer + 1)
            }
            _ => write!(f, "{kind:?} n{}", node + 1),
        }?;
        write!(f, " {} s", seconds(lasts))?;
        match lag {
            None => Ok(()),
            Some(Lag::Disk { node, delay }) => write!(f, " with disk n{} +{delay} ms", node + 1),
            Some(Lag::Path { from, to, delay }) => write!(f, " with path n{}-n{} +{delay} ms", from + 1, to + 1),
        }
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} nodes, {:?}, commit delay {} ms", self.nodes, self.storage, self.commit_delay)?;
        self.backlog.iter().try_for_each(|plan| write!(f, ", {plan}"))?;
        self.faults.iter().try_for_each(|fault| write!(f, ", {fault}"))
    }
}

/// A cluster without replicas limits each queue to 1,000 messages by default.
pub(crate) fn has_deep_queues(nodes: usize, storage: Storage) -> bool {
    nodes == 1 || storage == Storage::Replicas
}
