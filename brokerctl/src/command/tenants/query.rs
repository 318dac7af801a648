//! Asks the connected node for tenants.

use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryTenantPage, QueryTenants};

use crate::api::Api;
use crate::failure::Failure;

pub(super) async fn page(api: &mut Api, asked: QueryTenantPage) -> Result<QueryTenants, Failure> {
    match api.query(None, Question::Tenants(asked)).await? {
        Answer::Tenants(page) => Ok(page),
        _ => Err(Failure::unexpected()),
    }
}

/// Whether any node that answers knows this tenant.
pub(crate) async fn exists(api: &mut Api, name: &str) -> bool {
    let asked =
        QueryTenantPage { name: name.to_owned(), whole_cluster: !api.has_target_node(), ..QueryTenantPage::default() };
    page(api, asked).await.is_ok_and(|found| !found.rows.is_empty())
}
