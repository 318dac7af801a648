//! Finds the node that has a client's session.

use proto::admin::node_question::Question;
use proto::admin::{Client, ListQuestion};
use proto::lists::Rows;

use crate::api::{Api, GatheredAnswers, QueryScope};
use crate::failure::Failure;

pub(crate) async fn find_owner(
    api: &mut Api,
    client_id: &str,
) -> Result<(Option<(String, Client)>, GatheredAnswers), Failure> {
    let only = ListQuestion { only: Some(client_id.to_owned()), ..ListQuestion::default() };
    let mut gathered = api.ask_all(QueryScope::Cluster, Question::Clients(only)).await?;
    let answers = std::mem::take(&mut gathered.answers).into_iter();
    let rows = answers.flat_map(|(node, answer)| Client::of(answer).into_iter().map(move |row| (node.clone(), row)));
    // For a moment after a takeover, two nodes have the client. The higher epoch is the owner.
    Ok((rows.max_by_key(|(_, row)| (row.epoch, row.connected)), gathered))
}

pub(crate) fn no_client(client_id: &str) -> String {
    format!("there is no client `{client_id}`: search with `brokerctl clients list --filter 'clientid=*PART*'`")
}
