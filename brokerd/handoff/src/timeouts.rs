//! Every wait of this crate, with its reason.

use std::time::Duration;

/// The waits that the configuration sets.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// `cluster.join_timeout`: a starting node waits this long for absent members, and then refuses instead of pausing.
    pub join: Duration,
    /// How long a node without a view and without peers waits for a cluster that has a replica of its sessions.
    pub first_contact: Duration,
    /// `cluster.peer_timeout`: links open one by one, so no member is fenced this soon after a link has opened.
    pub links: Duration,
    /// `cluster.pair_timeout`. Without it, the non-voter of two nodes never goes on alone by itself.
    pub pair: Option<Duration>,
    /// `cluster.route_grace`: a longer pause becomes a refusal, so that no publisher waits for ever.
    pub pause: Duration,
}

impl Timeouts {
    /// A member that holds up a view change for this long, without any progress, is fenced.
    pub(super) fn stall(&self) -> Duration {
        self.links.saturating_mul(10).max(MIN_STALL_TIMEOUT)
    }

    /// A replica is dropped if its node has a link, but confirms no chunk. That must happen before its owner looks stalled.
    pub(super) fn chunk(&self) -> Duration {
        self.stall() / 2
    }

    /// The first chunk creates the replica, which takes dozens of syncs. A node whose disk hangs refuses it sooner.
    pub(super) fn first_chunk(&self) -> Duration {
        self.stall().saturating_mul(6)
    }
}

/// Longer than a store needs to fail and to leave by itself. Two stalls still end before the default `cluster.route_grace`.
const MIN_STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// A disk hangs if it needs longer for the file `view`. A store has the same limit.
pub(super) const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node whose joins fail is not admitted. It doubles, because each attempt pauses the cluster.
pub(super) const JOIN_BACKOFF: std::ops::RangeInclusive<Duration> = Duration::from_secs(30)..=Duration::from_secs(300);

/// The pause after a failed check of the local store. Each check reads the whole store.
pub(super) const CHECK_RETRY_DELAY: Duration = Duration::from_secs(2);

/// For a request about the view. It may wait for a disk, and a late answer only delays a decision.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// A candidate does not learn of a lost election, and gives up after this time. It doubles, for slow links and disks.
pub(super) const ELECTION: std::ops::RangeInclusive<Duration> = Duration::from_millis(250)..=REQUEST_TIMEOUT;

/// For a page of sessions or messages, which the workers of a busy node have to process.
pub(super) const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// A poll waits this long for a step. Meanwhile, the coordinator cannot notice another failure.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_millis(200);

/// The same for the step Quiesce. A member whose replica was on the failed node needs another view to finish it.
pub(super) const QUIESCE_TIMEOUT: Duration = Duration::from_millis(20);

/// A link that has merely broken is open again after this time, and no replica is read for it.
pub(super) const READ_AHEAD_DELAY: Duration = Duration::from_millis(200);

/// The pause after an attempt without progress. It doubles, because a cluster may lack its majority for days.
pub(super) const RETRY: std::ops::RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_millis(500);

/// How often a node that is not serving checks its deadlines. A serving node only follows the checks of its links.
pub(super) const TICK: Duration = Duration::from_millis(50);

/// A link that opens again and again must not delay a fence for longer than this.
pub(super) const MAX_FENCE_DELAY: Duration = Duration::from_secs(10);

/// A leaving node waits this long for a view without it. The others then fence it.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A stopping node waits this long until its replica has the jobs in its outbox.
pub(super) const LAST_JOBS_TIMEOUT: Duration = Duration::from_secs(1);

/// A stopping node waits this long for its turn, not counting failovers and the transfer of its replica. A silent member is
/// down by then.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a member waits for the last commits of the others if all stop. Service managers often kill after 30 s.
pub(super) const JOINT_STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a node without space for a replica is skipped, and how long a replica that could not be imported is not
/// offered. Both grow, because each attempt copies a whole store.
pub(super) const REPLICA_BACKOFF: std::ops::RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(60);

/// An import waits this long for disk space. A compaction uses extra space for a few seconds.
pub(super) const DISK_SPACE_TIMEOUT: Duration = Duration::from_secs(5);

/// A store that is down reopens every second. A failover closes all connections, so it waits for several attempts.
pub(super) const STORE_DOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// A new replica takes a while, so a missing replica raises an alarm only after this time.
pub(super) const NO_REPLICA_ALARM_DELAY: Duration = Duration::from_secs(30);

/// How long the loss of a store stays an alarm, so that an operator sees it.
pub(super) const LOSS_ALARM_DURATION: Duration = Duration::from_secs(3600);

/// How often a busy node saves the number of its acknowledged commits. After a younger snapshot of its replica, its store is
/// set aside instead of merged.
pub(super) const ACKNOWLEDGED_INTERVAL: Duration = Duration::from_secs(5);

/// A replica is set aside if no member confirms its data in this time. When two clusters meet, their nodes join one by one.
pub(super) const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(1);
/// How often long work logs its progress.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
