//! Reads the routes of unreachable nodes from a shared store. If two nodes have never met, each would otherwise
//! acknowledge the messages for the sessions of the other, and drop them.

use std::collections::{BTreeMap, BTreeSet};

use brokerd_cluster::{Cluster, MemberState};
use store::{Store, StoreError};
use tokio::time::{Instant, sleep_until};

use super::NodeParts;
use super::heartbeats::{DISCOVERY_TIME, Heartbeats};
use super::open_store::retry_store;

const PAGE_SIZE: usize = 1000;

type FiltersByNode = BTreeMap<String, BTreeSet<String>>;

/// Call this after the join, and before this node publishes anything.
pub(super) async fn load(cluster: &Cluster, base: &NodeParts, started_at: Instant) -> Result<(), StoreError> {
    let Some(store) = base.shared_store() else { return Ok(()) };
    let read = async || {
        let mut heartbeats = Heartbeats::default();
        heartbeats.poll(&store).await?;
        let unmet = heartbeats.names().filter(|node| !heartbeats.has_left(node) && cluster.lacks_routes_of(node));
        let unmet = unmet.map(str::to_owned).collect();
        read_filters(&store, &unmet).await
    };
    let unmet = retry_store(&base.readiness, read).await?;
    let has_unmet = !unmet.is_empty();
    for (node, filters) in unmet {
        cluster.set_stored_routes(&node, filters.into_iter());
    }
    if has_unmet {
        // Their sessions may move here. Until they know this node, they would drop the messages for these sessions.
        sleep_until(started_at + DISCOVERY_TIME).await;
    }
    Ok(())
}

/// Finds the nodes that start behind a partition.
#[derive(Default)]
pub(super) struct NewNodes {
    /// These have run without a break since they were a member. If they are none now, an operator or a limit removed them.
    known: BTreeSet<String>,
}

impl NewNodes {
    pub(super) async fn add_routes(
        &mut self,
        cluster: &Cluster,
        store: &Store,
        heartbeats: &Heartbeats,
    ) -> Result<(), StoreError> {
        let up = cluster.members().into_iter().filter(|member| member.state == MemberState::Up);
        self.known.retain(|node| !heartbeats.is_silent(node));
        self.known.extend(up.map(|member| member.name));
        let is_new =
            |node: &&str| !self.known.contains(*node) && heartbeats.is_steady(node) && !heartbeats.has_left(node);
        let new = heartbeats.names().filter(is_new).filter(|node| cluster.lacks_routes_of(node));
        let new = new.map(str::to_owned).collect();
        let mut filters = read_filters(store, &new).await?;
        for node in new {
            cluster.set_stored_routes(&node, filters.remove(&node).into_iter().flatten());
            self.known.insert(node);
        }
        Ok(())
    }
}

/// Omits the nodes without sessions.
async fn read_filters(store: &Store, nodes: &BTreeSet<String>) -> Result<FiltersByNode, StoreError> {
    let mut filters = FiltersByNode::new();
    if nodes.is_empty() {
        return Ok(filters);
    }
    let mut after = None;
    loop {
        let page = store.scan_sessions(after, PAGE_SIZE, false).await?;
        for head in page.items.into_iter().filter(|head| nodes.contains(&*head.node)) {
            let granted = head.record.iter().flat_map(|record| &record.subscriptions);
            filters.entry(head.node.into()).or_default().extend(granted.map(|granted| granted.plain().to_owned()));
        }
        after = page.next;
        if after.is_none() {
            return Ok(filters);
        }
    }
}
