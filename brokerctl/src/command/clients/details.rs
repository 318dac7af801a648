//! Fetches the columns of clients that their released rows lack.

use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryClientIds, Select};
use proto::internal::ClientRow;

use crate::api::Api;
use crate::failure::Failure;
use crate::lists::Completion;

/// Without an answer, the columns stay unknown. That is an error only if the filter or the order needs them.
pub(super) fn complete<'a>(
    api: &'a mut Api,
    node: &'a str,
    rows: &'a mut [ClientRow],
    select: Option<&'a Select>,
) -> Completion<'a> {
    Box::pin(async move {
        let result = fetch(api, node, rows).await;
        if select.is_some_and(ClientRow::are_details_selected) { result } else { Ok(()) }
    })
}

async fn fetch(api: &mut Api, node: &str, rows: &mut [ClientRow]) -> Result<(), Failure> {
    for rows in rows.chunks_mut(ClientRow::MAX_IDS) {
        let mut clients = QueryClientIds::default();
        clients.ids = rows.iter().map(|row| row.client_id.clone()).collect();
        let answer = api.query(Some(node.into()), Question::ClientDetails(clients)).await?;
        let Some(Answer::ClientDetails(page)) = answer else {
            return Err(Failure::Failed(format!(
                "cannot filter or sort the clients of `{node}` by this column: upgrade all nodes"
            )));
        };
        for (row, details) in rows.iter_mut().zip(page.rows) {
            row.details = details;
        }
    }
    Ok(())
}
