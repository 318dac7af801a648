//! The JSON requests about the view, and the answers to the other requests of `peer.proto`.

use brokerd_base::legacy;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::progress::ProgressReport;
use super::proof::{Acknowledged, Takeover};
use super::raft::{LogReport, ViewDecision};
use super::view::{Departure, Replica};

/// Every request carries the view of its sender, so a node that lags catches up first.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ControlRequest {
    pub(super) view: Option<ViewDecision>,
    #[serde(flatten, skip_deserializing)]
    pub(super) legacy: legacy::ViewFlags,
    pub(super) is_serving: bool,
    pub(super) ask: Command,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Command {
    /// Asks a coordinator to poll the members.
    Nudge,
    /// Asks for the status. A member first works towards this step of the round.
    Poll(Step),
}

/// The steps of a round. Each begins when all members have finished the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Step {
    #[default]
    None,
    /// Like `Flush`, but the queues to the failed node stay. Only a [simple failover](crate::View::simple_failover) has this step and the next two.
    Quiesce,
    /// All members have the routes of the replica, and their plain subscribers have its outbox.
    Seal,
    /// The importer's store has the replica. Messages flow during this step.
    Import,
    /// Members have acknowledged all messages, and no session moves.
    Flush,
    /// Each store that is not offline has its sessions on a member.
    Load,
    /// No client has two sessions.
    Compare,
    /// All receivers have the messages that the former members had not settled.
    Replay,
}

impl Step {
    pub(super) const fn next(self) -> Option<Self> {
        match self {
            Self::None => Some(Self::Quiesce),
            Self::Quiesce => Some(Self::Seal),
            Self::Seal => Some(Self::Import),
            Self::Import => Some(Self::Flush),
            Self::Flush => Some(Self::Load),
            Self::Load => Some(Self::Compare),
            Self::Compare => Some(Self::Replay),
            Self::Replay => None,
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ControlResponse {
    /// The view of the answering node, if it differs. Nothing else is valid then.
    pub(super) view: Option<ViewDecision>,
    #[serde(flatten, skip_deserializing)]
    pub(super) legacy: legacy::ViewFlags,
    pub(super) is_serving: bool,
    pub(super) status: Option<Status>,
}

/// The progress of a member's stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum StopIntent {
    #[default]
    Stays,
    Drains,
    /// It stops now, or asks the others whether it may.
    Stops,
}

/// What a node reports about itself, as of one view.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) name: String,
    pub(super) generation: u64,
    pub(super) directory: u64,
    pub(super) origin: u64,
    pub(super) zone: String,
    #[serde(flatten, skip_deserializing)]
    pub(super) legacy: legacy::ViewFlags,
    pub(super) raft: Option<LogReport>,
    pub(super) linked: Vec<(String, u64)>,
    /// The members that it considers down.
    pub(super) down: Vec<String>,
    /// The store on its disk. 0 if that has no label.
    pub(super) store: u64,
    pub(super) commits: u64,
    pub(super) is_durable: bool,
    /// The complete replicas that it could import: their ids and commits.
    pub(super) replicas: Vec<(u64, u64)>,
    /// The ids of the complete replicas whose last import has failed for a reason that can pass, like a full disk.
    pub(super) withheld_replicas: Vec<u64>,
    /// The replica for which it waits before it acknowledges.
    pub(super) replica: Option<Replica>,
    /// It can stop waiting for an unwanted replica only when a later view lacks it.
    pub(super) needs_view: bool,
    pub(super) step: Step,
    pub(super) progress: ProgressReport,
    /// The nodes that must not join yet, because their last joins have failed.
    pub(super) delayed_joiners: Vec<String>,
    /// Whether it deletes its outdated store or checks its store, and joins afterwards.
    pub(super) is_clearing: bool,
    pub(super) intent: StopIntent,
    /// Whether it has made its last commit, and waits to end together with all members.
    pub(super) awaits_joint_stop: bool,
    pub(super) departure: Option<Departure>,
    /// Whether it stops with jobs that its replica may lack.
    pub(super) is_replica_behind: bool,
    /// The nodes that an operator has removed.
    pub(super) removed: Vec<String>,
    /// Whether it has sessions that belong to no store of this cluster.
    pub(super) brings_sessions: bool,
    /// The cluster that it has left for this one.
    pub(super) merged: Option<MergedCluster>,
    /// For the store on its disk.
    pub(super) acknowledged: Option<Acknowledged>,
    pub(super) takeovers: Vec<Takeover>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MergedCluster {
    pub(super) cluster: u64,
    pub(super) round: u64,
    pub(super) stores: Vec<u64>,
}

/// If nothing is set, the sender has to try again.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ChunkResponse {
    #[prost(uint64, optional, tag = "1")]
    pub(super) up_to: Option<u64>,
    #[prost(bool, tag = "2")]
    pub(super) is_missing: bool,
    #[prost(bool, tag = "3")]
    pub(super) has_failed: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ReplayResponse {
    /// The indexes of messages that a group has received, and the hashes of these groups.
    #[prost(uint64, repeated, tag = "1")]
    pub(super) indexes: Vec<u64>,
    #[prost(fixed64, repeated, tag = "2")]
    pub(super) groups: Vec<u64>,
    /// Whether the store could not take the messages.
    #[prost(bool, tag = "3")]
    pub(super) has_failed: bool,
}

pub(super) fn encode_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).unwrap_or_default().into() // only maps with non-string keys can fail
}
