//! The columns of `clients list` that the released row lacks.

use std::sync::Arc;

use brokerd_base::registry::Boxed;
use brokerd_engine::internal::client_details;
use proto::admin::{QueryClientDetails, QueryClientDetailsPage};
use proto::internal::ClientRow;

use super::answer::ThisNode;

async fn read(this: &ThisNode, client_ids: Vec<Arc<str>>) -> Vec<QueryClientDetails> {
    let mut rows = vec![QueryClientDetails::default(); client_ids.len()];
    let Some(outside) = &this.outside else { return rows };
    for (place, details) in client_details(&outside.workers, &client_ids).await {
        rows[place].tenant = Some(details.tenant);
        rows[place].disconnect_reason = details.end_cause.map(|cause| cause.name().to_owned());
    }
    rows
}

pub(super) async fn page(this: &ThisNode, client_ids: &[String]) -> Result<QueryClientDetailsPage, String> {
    if client_ids.len() > ClientRow::MAX_IDS {
        return Err(format!("{} client ids are too many: ask for {} at a time", client_ids.len(), ClientRow::MAX_IDS));
    }
    let mut page = QueryClientDetailsPage::default();
    page.rows = read(this, client_ids.iter().map(|id| id.as_str().into()).collect()).await;
    Ok(page)
}

pub(super) fn complete<'a>(this: &'a ThisNode, rows: &'a mut [ClientRow]) -> Boxed<'a, ()> {
    Box::pin(async move {
        let client_ids = rows.iter().map(|row| row.client_id.as_str().into()).collect();
        for (details, row) in read(this, client_ids).await.into_iter().zip(rows) {
            row.details = details;
        }
    })
}
