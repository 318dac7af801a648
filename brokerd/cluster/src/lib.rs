//! The cluster side of this node: membership, routes, forwarding and claims over authenticated links. Implements
//! `router::Forward` and `registry::ClusterRegistry`. Never touches a client's socket or session.

pub mod claims;
pub mod discovery;
pub mod fuzz;
pub mod gossip;
mod links;
mod members;
mod messages;
mod monitor;
mod peering;
mod routes;
pub mod secret;
mod start;
#[cfg(test)]
mod tests;
pub mod versions;

pub use members::roster::Members;
pub use messages::replica::RetainedParts;
pub use monitor::known_addresses::SaveAddresses;
pub use routes::sum::RouteSum;
pub use start::saved_copies::SavedCopies;
pub use start::saved_queues::{DamagedQueues, LoadedQueues, RestoredQueues, SavedQueues};
pub use start::{Cluster, Inputs, StartError, try_bind};

/// The state of a member, as `cluster status` prints it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    Joining,
    Up,
    Leaving,
    /// Gossip reports the member dead and its link is closed, or the link has been closed for a long time.
    Down,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub generation: u64,
    pub state: MemberState,
    /// The address for gossip and peer links.
    pub address: String,
    pub version: String,
    /// The ids of its cluster secrets, the current one first. Empty if the member does not report them.
    pub secrets: String,
    pub is_self: bool,
    /// Routes of this member that the answering node holds. For the node itself, its own routes.
    pub routes: u64,
    /// The version of the member's route table applied here, and the newest known version.
    pub route_version: (u64, u64),
    /// Why the member is not `Up`, or what is wrong with its link. Empty if all is well.
    pub reason: String,
    /// When the member entered this state, in milliseconds since 1970.
    pub since: u64,
    /// Whether the member was stopped without sessions and delayed messages.
    pub is_empty: bool,
    /// The pair of links to the member. `None` for the node itself.
    pub link: Option<Link>,
}

/// One start of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    pub name: String,
    pub generation: u64,
}

impl Process {
    fn is(&self, name: &str, generation: u64) -> bool {
        self.name == name && self.generation == generation
    }
}

/// Why a process is no longer in the view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    Fenced,
    Stopped { is_empty: bool },
    Left,
}

/// What the agreement on views needs to know about a peer.
#[derive(Clone, Debug)]
pub struct Contact {
    pub process: Process,
    pub ip: std::net::IpAddr,
    pub is_linked: bool,
    pub is_down: bool,
    /// Whether its process has announced its stop. A refused connection does not count: a firewall can cause it.
    pub has_ended: bool,
    /// Whether it has replicas. `None` until it has reported that.
    pub replicates: Option<bool>,
    /// The form of the records that it reads.
    pub form: brokerd_base::legacy::Form,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Link {
    pub is_open: bool,
    /// Time since the last frame from that node, if any arrived.
    pub frame_age: Option<std::time::Duration>,
    pub queued: u64,
    pub queued_bytes: u64,
    /// What gossip reports: `unseen`, `alive` or `dead`.
    pub gossip: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForgetError {
    #[error("not_found")]
    Unknown,
    /// The member is alive, or not yet considered down.
    #[error("it is not down: remove a live member with `cluster leave`")]
    NotDown,
    /// Other nodes are taking over its sessions from the shared store.
    #[error("other nodes are taking over its sessions: try again after `cluster.route_grace`")]
    HasSessions,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    #[error(
        "this node has no `cluster.secret`: create one with `brokerctl cluster keygen`, set it on every node, and \
         restart"
    )]
    NoSecret,
    #[error("seed `{seed}` is unreachable: {why}")]
    Unreachable { seed: String, why: String },
    /// The seed does not have this node's secret.
    #[error("seed `{seed}` refused the cluster secret: set that of its cluster")]
    SecretRefused { seed: String },
    #[error("seed `{seed}` belongs to cluster `{theirs}`, but this node to `{ours}`: set the same `cluster.name`")]
    AnotherCluster { seed: String, theirs: String, ours: String },
    /// This node did not get in sync with all members, or did not become `up` for them, in time. It keeps trying.
    #[error("not in sync with `{waiting_for}` after {seconds} s: the node keeps trying")]
    Slow {
        waiting_for: String,
        /// How long this node waited.
        seconds: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The member is unknown or has no link.
    #[error("no link to `{0}`")]
    NotUp(String),
    #[error("`{0}` did not answer in time")]
    Silent(String),
    /// The member has done nothing.
    #[error("`{0}` cannot answer this request")]
    Declined(String),
    /// The request was not sent.
    #[error("the request is too long for the link to `{0}`")]
    TooLong(String),
}

/// Answers some of the calls of other nodes.
pub trait RequestHandler: Send + Sync {
    /// The encoded answer that the call names. `None` declines the call, and promises that nothing was done.
    fn answer(&self, call: proto::peer::Call) -> brokerd_base::registry::Boxed<'_, Option<bytes::Bytes>>;
}
