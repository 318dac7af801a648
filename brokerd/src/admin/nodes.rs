//! The management API's interface to the cluster.

use std::time::Duration;

use bytes::Bytes;

use crate::cluster::{AskError, JoinError, Member};
use crate::registry::Boxed;

pub trait Nodes: Send + Sync {
    /// All known members, including those that are down.
    fn members(&self) -> Vec<Member>;

    /// The last agreed view, in a cluster with replicas.
    fn view(&self) -> Option<crate::handoff::View> {
        None
    }

    /// Sends a request to another node's [`crate::cluster::Answer`], with a deadline of `timeout`.
    fn ask<'a>(&'a self, node: &'a str, question: Bytes, timeout: Duration) -> Boxed<'a, Result<Bytes, AskError>>;
    /// Joins a cluster through a seed. Completes when this node is in sync with all members, or fails with the reason.
    fn join<'a>(&'a self, seed: &'a str) -> Boxed<'a, Result<(), JoinError>>;
    /// Leaves the cluster, forgets the seeds, and continues as a single node.
    fn leave(&self) -> Boxed<'_, Result<(), String>>;
}
