//! The management API's interface to the cluster.

use std::time::Duration;

use brokerd_base::registry::Boxed;
use brokerd_cluster::{AskError, Cluster, JoinError, Member};
use bytes::Bytes;
use proto::peer::Call;

pub trait Nodes: Send + Sync {
    /// All known members, including those that are down.
    fn members(&self) -> Vec<Member>;

    /// The last agreed view, in a cluster with replicas.
    fn view(&self) -> Option<brokerd_handoff::View> {
        None
    }

    /// Sends a request to another node, with a deadline of `timeout`.
    fn ask<'a>(&'a self, node: &'a str, question: Call, timeout: Duration) -> Boxed<'a, Result<Bytes, AskError>>;
    /// Joins a cluster through a seed. Completes when this node is in sync with all members, or fails with the reason.
    fn join<'a>(&'a self, seed: &'a str) -> Boxed<'a, Result<(), JoinError>>;
    /// Leaves the cluster, forgets the seeds, and continues as a single node.
    fn leave(&self) -> Boxed<'_, Result<(), String>>;
    fn inventory(&self) -> Boxed<'_, proto::admin::QueryInventory> {
        Box::pin(std::future::ready(proto::admin::QueryInventory::default()))
    }
}

/// For programs that serve the management API for a cluster without replicas.
impl Nodes for Cluster {
    fn members(&self) -> Vec<Member> {
        Self::members(self)
    }

    fn ask<'a>(&'a self, node: &'a str, question: Call, timeout: Duration) -> Boxed<'a, Result<Bytes, AskError>> {
        Box::pin(Self::ask(self, node, question, timeout))
    }

    fn join<'a>(&'a self, seed: &'a str) -> Boxed<'a, Result<(), JoinError>> {
        Box::pin(Self::join(self, seed))
    }

    fn leave(&self) -> Boxed<'_, Result<(), String>> {
        Box::pin(async {
            Self::leave(self).await;
            Ok(())
        })
    }
}
