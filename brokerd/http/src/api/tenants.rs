//! Tenants, with their users and their usage in the whole cluster. EMQX has no such endpoints.

use proto::admin::{QueryTenant, QueryTenantPage, QueryTenants};
use serde_json::{Map, Value, json};

use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::list::JsonRows;
use crate::listings::PageRequest;
use crate::node::{Node, silent_node};

pub(super) const FILTERS: &[&str] = &["page", "limit", "_page", "_limit", "like_name"];

fn object(values: impl IntoIterator<Item = (&'static str, u64)>) -> Value {
    values.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect::<Map<_, _>>().into()
}

fn row(tenant: &QueryTenant) -> Value {
    let mut row = object(tenant.values());
    (row["name"], row["listeners"]) = (json!(tenant.name), json!(tenant.listeners));
    row
}

async fn fetch(node: &Node, asked: &QueryTenantPage) -> Result<QueryTenants, ApiError> {
    let page = node.asker.tenants(asked).await;
    match page.summary.as_ref().and_then(|summary| summary.silent.first()) {
        Some(silent) => Err(silent_node(silent)),
        None => Ok(page),
    }
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (asked, like) = (PageRequest::parse("tenants", call)?, call.param("like_name")?.unwrap_or_default());
    if let Some(page) = node.listings.cached_page(&asked) {
        return Ok(page);
    }
    let (mut rows, mut question) = (JsonRows::default(), QueryTenantPage::default());
    loop {
        let page = fetch(node, &question).await?;
        page.rows.iter().filter(|it| it.name.contains(like)).try_for_each(|it| rows.push(row(it)))?;
        if page.next.is_empty() {
            return Ok(node.listings.new_page(&asked, rows));
        }
        question.after = page.next;
    }
}

/// The page has one row.
pub(super) async fn find(node: &Node, name: &str) -> Result<QueryTenants, ApiError> {
    let question = QueryTenantPage { name: name.to_owned(), ..QueryTenantPage::default() };
    let page = Some(fetch(node, &question).await?).filter(|page| !page.rows.is_empty());
    page.ok_or_else(|| ApiError::not_found("NOT_FOUND", format!("there is no tenant `{}`", excerpt(name))))
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let page = find(node, call.path_arg()).await?;
    let mut tenant = page.rows.first().map(row).unwrap_or_default();
    let of_node = |part: &QueryTenant| {
        let mut values = object(part.node_values());
        values["node"] = json!(part.node);
        values
    };
    tenant["nodes"] = page.of_nodes.iter().map(of_node).collect();
    tenant["shared_listeners"] = json!(page.shared_listeners);
    Ok(answer::ok(&tenant))
}
