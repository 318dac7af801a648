//! Agrees on views with openraft. The only command replaces view n by view n+1. An idle cluster has no heartbeats and no
//! elections: a coordinator chooses the leader (`quorum`), and submits a view to it (`leader`).

mod instance;
mod leader;
mod network;
mod quorum;
mod runtime;
mod storage;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub(super) use self::instance::InstanceSlot;
pub(super) use self::quorum::{LogReport, Quorum};
pub(super) use self::storage::PersistentState;
use super::view::View;

openraft::declare_raft_types!(Types: D = ViewDecision, R = (), Node = String, AsyncRuntime = runtime::Runtime);

type Raft = openraft::Raft<Types, storage::Storage>;

/// The names of nodes, by the ids of their directories. These are Raft's node ids.
type NodeNames = BTreeMap<u64, String>;

/// A Raft group. All its logs begin with the same membership, so no founder has to outlive the founding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Group {
    id: u64,
    first_view: u64,
    founders: Vec<(u64, String)>,
}

impl Group {
    pub(super) fn new(first: &View) -> Self {
        Self { id: platform::random(), first_view: first.number, founders: voters(first).into_iter().collect() }
    }
}

/// A view, and the group that chooses the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ViewDecision {
    #[serde(flatten)]
    pub(super) view: View,
    pub(super) group: Group,
}

impl ViewDecision {
    /// The first view of a cluster, or a forced one.
    pub(super) fn first(view: View) -> Self {
        Self { group: Group::new(&view), view }
    }

    /// For a stored view without a group. All nodes that have this view found the same group.
    pub(super) fn adopt(view: View) -> Self {
        Self { group: Group { id: view.cluster.wrapping_add(view.number), ..Group::new(&view) }, view }
    }

    pub(super) fn is_valid(&self) -> bool {
        self.view.is_valid() && !self.group.founders.is_empty() && self.group.first_view <= self.view.number
    }
}

impl fmt::Display for ViewDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "view {}", self.view.number)
    }
}

fn voters(view: &View) -> NodeNames {
    view.voters().map(|voter| (voter.directory, voter.name.clone())).collect()
}
