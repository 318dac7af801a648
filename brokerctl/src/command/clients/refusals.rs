//! The end of `brokerctl clients show`: the requests that the node has recently refused.

use proto::admin::QueryRefusal;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::internal::{CLIENT_ROWS, ClientRow};
use proto::lists::Value;
use serde::Serialize;

use crate::api::Api;
use crate::args::Format;
use crate::failure::Failure;
use crate::lists;
use crate::output::json;
use crate::session::CommandContext;
use crate::text::printable;

#[derive(Serialize)]
struct ClientJson<'a, C> {
    #[serde(flatten)]
    client: C,
    refusals: Vec<Refusal<'a>>,
}

#[derive(Serialize)]
struct Refusal<'a> {
    /// Milliseconds since 1970.
    at: u64,
    count: u64,
    action: &'a str,
    topic: &'a str,
    result: &'a str,
    cause: &'a str,
}

fn refusal(row: &QueryRefusal) -> Refusal<'_> {
    let QueryRefusal { at, count, action, topic, result, cause, .. } = row;
    Refusal { at: *at, count: *count, action, topic, result, cause }
}

pub(super) async fn show(
    session: &mut CommandContext<'_>,
    api: &mut Api,
    node: &str,
    client: &ClientRow,
) -> Result<(), Failure> {
    let rows = match api.query(Some(node.into()), Question::Refusals(client.client_id.clone())).await? {
        Some(Answer::Refusals(refusals)) if !refusals.rows.is_empty() && !session.global.csv => refusals.rows,
        _ => return lists::show(session, &CLIENT_ROWS, node, client),
    };
    if session.global.output == Format::Json {
        let columns: Vec<_> = CLIENT_ROWS.columns.iter().collect();
        let client = lists::RowJson { columns: &columns, node, row: client };
        return json(session.out, &ClientJson { client, refusals: rows.iter().map(refusal).collect() });
    }
    lists::show(session, &CLIENT_ROWS, node, client)?;
    writeln!(session.out, "\nRecent refusals:")?;
    for Refusal { at, count, action, topic, result, cause } in rows.iter().map(refusal) {
        let times = if count > 1 { format!(" ({count} times)") } else { String::new() };
        let request = format!("{result}{times}: {action} {topic}");
        writeln!(session.out, "  {}  {}", Value::Time(at).text(), printable(request.trim_end()))?;
        writeln!(session.out, "    {}", printable(cause))?;
    }
    Ok(())
}
