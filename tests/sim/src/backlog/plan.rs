//! What a seed chooses before the run: the cluster, the limits of its queues, and one fault.

use std::fmt;

use crate::clock::Millis;
use crate::random::Random;
use crate::story::{Lag, Storage, Story, StoryFamily, has_deep_queues};

const STRATEGIES: [&str; 6] = ["round_robin", "random", "sticky", "local", "hash_clientid", "hash_topic"];
/// The payload under a byte limit. It is large, so that the exact overhead of a message hardly matters.
const LARGE_PAYLOAD: usize = 2000;
/// A queued message counts with its topic and about 100 bytes.
const MAX_OVERHEAD: usize = 150;
/// The time that a change needs from a client to all nodes, if nothing is slow.
const PROPAGATION_TIME: Millis = 50;
/// The smallest that a node allows.
const QUOTA: usize = 1 << 20;
/// The payload under the quota, which then holds about 60 messages.
const HUGE_PAYLOAD: usize = 16_000;

/// What bounds a queue.
#[derive(Clone, Copy, Debug)]
enum Limit {
    Depth {
        when_full: &'static str,
    },
    Bytes {
        when_full: &'static str,
    },
    /// The default policy, which refuses new messages and drops none.
    Quota,
}

#[derive(Debug)]
pub(crate) struct Plan {
    strategy: &'static str,
    queue_wait: &'static str,
    limit: Limit,
    /// The number of messages that fit into one queue, unless the quota is the limit.
    pub(super) depth: usize,
    /// Publishers keep the backlog at this share of all queues.
    pub(super) fill_percent: usize,
    pub(super) lag: Option<Lag>,
    pub(super) restart: Option<Restart>,
}

/// How the process of one node ends, before it starts again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restart {
    Sigterm,
    Kill,
}

pub(crate) fn story(mut random: Random) -> Story {
    let nodes = random.pick(&[1, 2, 2, 3, 3]);
    let storage = match nodes {
        1 => random.pick(&[Storage::Memory, Storage::Disk]),
        _ => random.pick(&[Storage::Memory, Storage::Disk, Storage::Replicas]),
    };
    let restart = match (storage, nodes) {
        (Storage::Memory, 1) => None,
        (Storage::Memory, _) => random.pick(&[None, Some(Restart::Sigterm)]),
        _ => random.pick(&[None, None, Some(Restart::Sigterm), Some(Restart::Kill)]),
    };
    let node = random.index(nodes);
    let delay = random.within(20..150);
    let lag = match random.index(4) {
        0 if storage != Storage::Memory => Some(Lag::Disk { node, delay }),
        1 if nodes > 1 => Some(Lag::Path { from: node, to: (node + 1) % nodes, delay }),
        _ => None,
    };
    let when_full = random.pick(&["drop_oldest", "drop_newest"]);
    let limit = match random.index(5) {
        0 => Limit::Bytes { when_full },
        1..=3 if has_deep_queues(nodes, storage) => Limit::Quota,
        _ => Limit::Depth { when_full },
    };
    let plan = Plan {
        strategy: random.pick(&STRATEGIES),
        queue_wait: random.pick(&["0s", "1s"]),
        limit,
        depth: random.pick(&[20, 20, 25, 30, 40, 60]),
        fill_percent: random.pick(&[50, 70, 85, 95, 100, 140]),
        lag,
        restart,
    };
    Story {
        theme: StoryFamily::Backlog,
        nodes,
        storage,
        faults: Vec::new(),
        backlog: Some(plan),
        ..Story::new(StoryFamily::Faults, random)
    }
}

impl Plan {
    pub(crate) fn settings(&self) -> Vec<String> {
        let dropping = |limit, when_full| vec![limit, format!("persistence.when_full={when_full}")];
        let mut settings = match self.limit {
            Limit::Depth { when_full } => dropping(format!("persistence.queue_depth={}", self.depth), when_full),
            Limit::Bytes { when_full } => {
                dropping(format!("persistence.queue_bytes={}", self.depth * (LARGE_PAYLOAD + MAX_OVERHEAD)), when_full)
            }
            Limit::Quota => vec![format!("persistence.queue_quota={QUOTA}")],
        };
        settings.push(format!("persistence.queue_wait={}", self.queue_wait));
        settings.push(format!("mqtt.shared_strategy={}", self.strategy));
        settings
    }

    /// The length beyond which a queue may drop messages.
    pub(super) const fn dropping_depth(&self) -> Option<usize> {
        match self.limit {
            Limit::Depth { .. } | Limit::Bytes { .. } => Some(self.depth),
            Limit::Quota => None,
        }
    }

    /// The number of messages that exceeds the quota, if that is the limit.
    pub(super) const fn messages_beyond_quota(&self) -> Option<usize> {
        match self.limit {
            Limit::Depth { .. } | Limit::Bytes { .. } => None,
            Limit::Quota => Some(2 * QUOTA / HUGE_PAYLOAD),
        }
    }

    pub(super) fn uses_hash(&self) -> bool {
        self.strategy.starts_with("hash")
    }

    pub(super) const fn payload_size(&self) -> usize {
        match self.limit {
            Limit::Depth { .. } => 8,
            Limit::Bytes { .. } => LARGE_PAYLOAD,
            Limit::Quota => HUGE_PAYLOAD,
        }
    }

    /// How long a node may be unaware of free space in a queue.
    pub(super) const fn propagation_time(&self) -> Millis {
        match self.lag {
            Some(Lag::Path { delay, .. }) => PROPAGATION_TIME + delay,
            _ => PROPAGATION_TIME,
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { strategy, queue_wait, limit, depth, fill_percent, .. } = self;
        write!(f, "{strategy}, {limit:?}, {depth} messages, {fill_percent} % full, wait {queue_wait}")?;
        self.restart.iter().try_for_each(|restart| write!(f, ", {restart:?}"))?;
        self.lag.iter().try_for_each(|lag| write!(f, ", slow {lag:?}"))
    }
}
