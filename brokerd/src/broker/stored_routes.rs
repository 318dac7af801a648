//! Reads the routes of missing members from a shared store. A node that starts during a partition would otherwise
//! acknowledge the messages for their sessions, and drop them.

use std::collections::{BTreeMap, BTreeSet};

use brokerd_cluster::Cluster;
use brokerd_cluster::internal::{set_stored_routes, unmet_members};
use store::StoreError;

use super::NodeParts;
use super::open_store::retry_store;

const PAGE_SIZE: usize = 1000;

/// Call this after the join, and before this node publishes anything.
pub(super) async fn load(cluster: &Cluster, base: &NodeParts) -> Result<(), StoreError> {
    let Some(store) = base.shared_store() else { return Ok(()) };
    let mut filters: BTreeMap<_, _> = unmet_members(cluster).into_iter().map(|node| (node, BTreeSet::new())).collect();
    if filters.is_empty() {
        return Ok(());
    }
    let mut after = None;
    loop {
        let page = retry_store(&base.readiness, async || store.scan_sessions(after, PAGE_SIZE, false).await).await?;
        for head in page.items {
            if let (Some(of_node), Some(record)) = (filters.get_mut(&*head.node), head.record) {
                of_node.extend(record.subscriptions.iter().map(|granted| granted.plain().to_owned()));
            }
        }
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    for (node, of_node) in filters {
        set_stored_routes(cluster, &node, of_node.into_iter());
    }
    Ok(())
}
