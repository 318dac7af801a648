//! Peer discovery: a trait, its implementations, and the task that polls them. A discovered address is not yet a
//! member. This node gossips with the address, and gossip decides.

mod api;
mod dns;
mod etcd;
mod kubernetes;
mod search;
mod seeds;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::time::Duration;

use brokerd_base::escape_for_log;
use brokerd_base::registry::Boxed;
use brokerd_config as config;

pub use self::kubernetes::statefulset_replicas;
pub(super) use self::search::{DiscoveryTasks, SearchOptions, SearchStatus};
pub use self::seeds::Seeds;

/// The deadline for one poll, in case a resolver or a server does not answer.
pub const DEADLINE: Duration = Duration::from_secs(5);
/// Limit for the addresses of one poll. A longer list cannot be a list of this cluster's nodes.
pub const MAX_ADDRESSES: usize = 256;

/// A source of peer addresses. A poll never takes much longer than [`DEADLINE`]. Implementations cache no addresses,
/// because nodes move.
pub trait Discovery: Send {
    fn name(&self) -> &'static str;

    /// The time between two polls once there are peers, and the maximum time between failed polls.
    fn period(&self) -> Duration;

    /// Finds the current addresses of peers, perhaps including this node. Called again whatever the result.
    fn look(&mut self) -> Boxed<'_, Found>;

    /// Completes when the next poll should start at once.
    fn prompted(&mut self) -> Boxed<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Removes this node's address when it leaves the cluster. Not called when the node stops, because it will return.
    fn withdraw(&mut self) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// Unordered, at most [`MAX_ADDRESSES`].
    pub addresses: Vec<SocketAddr>,
    /// The error, whose text does not change while the cause is the same. There may be addresses as well.
    pub trouble: Option<String>,
}

impl From<Result<Vec<SocketAddr>, String>> for Found {
    fn from(looked: Result<Vec<SocketAddr>, String>) -> Self {
        match looked {
            Ok(mut addresses) => {
                addresses.truncate(MAX_ADDRESSES);
                Self { addresses, trouble: None }
            }
            Err(why) => Self { addresses: Vec::new(), trouble: Some(why) },
        }
    }
}

#[derive(Clone, Debug)]
pub struct LocalNode {
    pub cluster: String,
    pub node: String,
    pub address: SocketAddr,
}

/// Creates the configured discovery method, in addition to the seeds. Opens no connection yet.
#[must_use]
pub fn from_config(settings: &config::Discovery, own: &LocalNode) -> Option<Box<dyn Discovery>> {
    match settings {
        config::Discovery::Static => None,
        config::Discovery::Dns(dns) => Some(Box::new(dns::Dns(dns.clone()))),
        config::Discovery::Etcd(etcd) => Some(Box::new(etcd::Etcd::new(etcd.clone(), own))),
        config::Discovery::Kubernetes(kubernetes) => Some(Box::new(kubernetes::Kubernetes(kubernetes.clone()))),
    }
}

async fn with_timeout<T>(limit: Duration, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let silent = || format!("no answer within {} s", limit.as_secs_f32());
    tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(silent()))
}
