//! Requests between nodes. Those about the view are JSON, like the file `view`. Those with sessions or messages are
//! protobuf. The first byte names the kind.

use brokerd_base::legacy;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::progress::ProgressReport;
use super::proof::{Acknowledged, Takeover};
use super::raft::{LogReport, ViewDecision};
use super::view::{Departure, Replica};

pub(super) const CONTROL: u8 = 1;
pub(super) const CHUNK: u8 = 2;
pub(super) const DUPLICATE_CHECK: u8 = 3;
pub(super) const REPLAY: u8 = 4;
pub(super) const FILTERS: u8 = 6;
pub(super) const CLIENTS: u8 = 7;
pub(super) const RAFT: u8 = 16;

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

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ChunkRequest {
    #[prost(fixed64, tag = "1")]
    pub(super) store: u64,
    #[prost(fixed64, tag = "2")]
    pub(super) replica: u64,
    /// The generation of the owner.
    #[prost(uint64, tag = "3")]
    pub(super) generation: u64,
    #[prost(uint64, tag = "4")]
    pub(super) at: u64,
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) rows: Bytes,
    #[prost(bool, tag = "6")]
    pub(super) ends: bool,
    #[prost(bool, tag = "7")]
    pub(super) is_whole: bool,
    /// The wall clock of the owner.
    #[prost(uint64, tag = "8")]
    pub(super) wall: u64,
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

/// A page of the filters in a sealed replica.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct FilterPage {
    #[prost(uint64, tag = "1")]
    pub(super) round: u64,
    #[prost(string, repeated, tag = "2")]
    pub(super) filters: Vec<String>,
    #[prost(bool, tag = "3")]
    pub(super) is_last: bool,
}

/// Sessions of the sender, to resolve duplicates. The response has those that lose.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct DuplicateCheck {
    #[prost(uint64, tag = "1")]
    pub(super) round: u64,
    #[prost(string, tag = "2")]
    pub(super) node: String,
    #[prost(message, repeated, tag = "3")]
    pub(super) sessions: Vec<Session>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Session {
    #[prost(string, tag = "1")]
    pub(super) client_id: String,
    #[prost(uint64, tag = "2")]
    pub(super) epoch: u64,
    #[prost(uint64, tag = "3")]
    pub(super) queued: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Replay {
    #[prost(uint64, tag = "1")]
    pub(super) round: u64,
    #[prost(message, repeated, tag = "2")]
    pub(super) messages: Vec<Message>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Message {
    /// In the format of the store.
    #[prost(bytes = "vec", tag = "1")]
    pub(super) message: Vec<u8>,
    /// In milliseconds.
    #[prost(uint64, optional, tag = "2")]
    pub(super) expires_in: Option<u64>,
    #[prost(fixed64, tag = "3")]
    pub(super) publisher: u64,
    #[prost(uint64, tag = "4")]
    pub(super) retained_at: u64,
    /// The index of a variant of `Audience`.
    #[prost(uint32, tag = "5")]
    pub(super) audience: u32,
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

pub(super) fn encode_json(kind: u8, value: &impl Serialize) -> Bytes {
    let mut bytes = vec![kind];
    let _ = serde_json::to_writer(&mut bytes, value); // only maps with non-string keys can fail
    bytes.into()
}

pub(super) fn encode_protobuf(kind: u8, value: &impl prost::Message) -> Bytes {
    let mut bytes = Vec::with_capacity(1 + value.encoded_len());
    bytes.push(kind);
    let _ = value.encode(&mut bytes); // writing to a vector cannot fail
    bytes.into()
}

pub(super) fn read_json<T: DeserializeOwned>(kind: u8, bytes: &Bytes) -> Option<T> {
    serde_json::from_slice(bytes.strip_prefix(&[kind])?).ok()
}

pub(super) fn read_protobuf<T: prost::Message + Default>(kind: u8, bytes: &Bytes) -> Option<T> {
    bytes.starts_with(&[kind]).then(|| T::decode(bytes.slice(1..)).ok())?
}
