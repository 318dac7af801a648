//! Lists tenants: those of one node, and their sums for the cluster.

mod cluster;
mod connections;
mod this_node;

pub(super) use cluster::{active_on_peer, of_cluster};
pub(super) use connections::{ask_peers, describe};
use proto::admin::query_tenant_page::Selection;
use proto::admin::{QueryTenant, QueryTenants};
pub(super) use this_node::of_this_node;

/// With names of 64 bytes, a page has about 256 KiB at most.
const fn page_size(selection: Selection) -> usize {
    if matches!(selection, Selection::Active) { 2500 } else { 1000 }
}

/// The first `size` rows. If there are more, the page says where they begin.
fn first_page(mut rows: Vec<QueryTenant>, size: usize) -> QueryTenants {
    let mut page = QueryTenants::default();
    if rows.len() > size {
        rows.truncate(size);
        page.next = rows.last().map(|last| last.name.clone()).unwrap_or_default();
    }
    page.rows = rows;
    page
}
