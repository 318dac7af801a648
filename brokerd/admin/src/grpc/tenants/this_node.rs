//! The tenants that this node knows from its clients, its configuration and the user database.

use std::collections::BTreeSet;

use brokerd_access::identities::Identities;
use brokerd_config::TenantSource;
use brokerd_engine::worker::{TenantUsage, Workers};
use proto::admin::query_tenant_page::Selection;
use proto::admin::{QueryTenant, QueryTenantPage, QueryTenants};

use super::{first_page, page_size};
use crate::grpc::answer::{ThisNode, UNSUPPORTED};

pub(in crate::grpc) async fn of_this_node(
    this: &ThisNode,
    asked: &QueryTenantPage,
) -> Result<QueryTenants, &'static str> {
    let workers = &this.outside.as_ref().ok_or("this node does not count the usage of tenants")?.workers;
    let selection = Selection::try_from(asked.selection).map_err(|_| UNSUPPORTED)?;
    let (size, users) = (page_size(selection), this.identities.as_ref());
    // One row more shows whether another page follows.
    let rows = match selection {
        Selection::All => return all(this, workers, asked, size).await,
        Selection::Active => workers.active_tenants(&asked.after, size + 1).into_iter().map(active_row).collect(),
        Selection::WithUsers => {
            let names = users.into_iter().flat_map(|users| users.tenant_names(&asked.after, size + 1));
            names.map(|name| row_with_users(name, users)).collect()
        }
    };
    Ok(first_page(rows, size))
}

async fn all(
    this: &ThisNode,
    workers: &Workers,
    asked: &QueryTenantPage,
    size: usize,
) -> Result<QueryTenants, &'static str> {
    let rules = this.local.rules().await.ok_or("this node is stopping")?;
    let (mut fixed, mut shared) = (Vec::new(), Vec::new());
    for (id, scope) in rules.listeners().with_tenants() {
        match &scope.tenant {
            TenantSource::Fixed(tenant) => fixed.push((tenant.to_string(), id)),
            _ => shared.push(id),
        }
    }
    // A restored session shows its tenant only in a count.
    if asked.after.is_empty() && (workers.has_tenants() || !fixed.is_empty() || !shared.is_empty()) {
        workers.count_tenant_sessions().await;
    }
    let users = this.identities.as_ref();
    let names = if asked.name.is_empty() {
        let mut names = BTreeSet::from_iter(workers.tenant_names(&asked.after, size + 1));
        names.extend(users.into_iter().flat_map(|users| users.tenant_names(&asked.after, size + 1)));
        names.extend(fixed.iter().map(|(tenant, _)| tenant.clone()).filter(|tenant| *tenant > asked.after));
        names.into_iter().take(size + 1).collect()
    } else {
        vec![asked.name.clone()]
    };
    let row = |usage: TenantUsage| {
        let mut row = row_with_users(usage.name.clone(), users);
        row.listeners = fixed.iter().filter(|(tenant, _)| *tenant == row.name).map(|(_, id)| id.clone()).collect();
        with_usage(row, &usage)
    };
    let mut page = first_page(workers.usage_of_tenants(&names).await.into_iter().map(row).collect(), size);
    page.shared_listeners = shared;
    if !asked.name.is_empty() {
        let has_data = |row: &QueryTenant| row.users + row.groups + row.retained_bytes > 0;
        page.rows.retain(|row| has_data(row) || !row.listeners.is_empty() || workers.has_tenant(&row.name));
        page.of_nodes.clone_from(&page.rows);
        page.of_nodes.iter_mut().for_each(|row| row.node = this.name().to_owned());
    }
    Ok(page)
}

fn row_with_users(name: String, users: Option<&Identities>) -> QueryTenant {
    let (count, mut row) = (users.map(|it| it.count_of_tenant(&name)).unwrap_or_default(), QueryTenant::default());
    (row.name, row.users, row.groups) = (name, count.users, count.groups);
    row
}

fn active_row(usage: TenantUsage) -> QueryTenant {
    QueryTenant {
        name: usage.name,
        connections: usage.connections,
        queued_bytes: usage.queued_bytes,
        messages_rate: usage.messages_rate,
        ..QueryTenant::default()
    }
}

const fn with_usage(mut row: QueryTenant, usage: &TenantUsage) -> QueryTenant {
    (row.connections, row.sessions, row.messages_rate) = (usage.connections, usage.sessions, usage.messages_rate);
    (row.queued_bytes, row.retained_bytes) = (usage.queued_bytes, usage.retained_bytes);
    (row.messages_received, row.bytes_received) = (usage.messages_received, usage.bytes_received);
    (row.connections_refused, row.messages_refused) = (usage.connections_refused, usage.messages_refused);
    (row.pauses, row.max_connections) = (usage.pauses, usage.limits.max_connections);
    (row.max_messages_rate, row.max_stored_bytes) = (usage.limits.messages_rate, usage.limits.max_stored_bytes);
    row
}
