mod details;
mod refusals;

use std::collections::BTreeMap;
use std::io::Write;

use clap::Subcommand;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Client, Count, ListQuestion, Nothing};
use proto::internal::{CLIENT_ROWS, ClientRow};
use proto::lists::Rows;
use serde::Serialize;

use super::tenants::hints::explain_missing_client;
use crate::api::{Api, GatheredAnswers, QueryScope};
use crate::args::Format;
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::output::json;
use crate::session::CommandContext;
use crate::table::{self, Layout};
use crate::text::printable;

/// List, show, count and disconnect clients
///
/// With `tenants.separate_client_ids`, the client `gw-1` of the tenant `acme` has the id `@acme:gw-1`.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl clients list
  brokerctl clients show sensor-17
  brokerctl -o json clients count")]
pub(crate) enum Clients {
    /// List clients, including disconnected clients with a session
    #[command(after_help = lists::help(&CLIENT_ROWS, "Examples:
  brokerctl clients list --limit 20
  brokerctl clients list --filter 'enqueued_msgs>0' --sort -enqueued_msgs
  brokerctl clients list --filter 'clientid=a* && connected=false' --watch
  brokerctl clients list --filter tenant=acme
  brokerctl -o csv clients list --node n1"))]
    List(ListOptions),
    /// Show all details of a client
    #[command(after_help = "Example:
  brokerctl clients show sensor-17")]
    Show {
        /// Client id
        client_id: String,
    },
    /// Disconnect a client and end its session, on any node
    #[command(after_help = "Example:
  brokerctl clients kick sensor-17")]
    Kick {
        /// Client id
        client_id: String,
    },
    /// Count total and connected clients on each node
    #[command(after_help = "Examples:
  brokerctl clients count
  brokerctl -o json clients count")]
    Count,
}

impl Clients {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let named = match &self {
            Self::Show { client_id } | Self::Kick { client_id } => Some(client_id.clone()),
            Self::List(_) | Self::Count => None,
        };
        let result = match self {
            Self::List(selection) => {
                let all = ListQuery::all(&CLIENT_ROWS, Question::Clients);
                lists::list(session, ListQuery { complete: Some(details::complete), ..all }, &selection).await
            }
            Self::Show { client_id } => show(session, client_id).await,
            Self::Kick { client_id } => kick(session, client_id).await,
            Self::Count => count(session).await,
        };
        explain_missing_client(session, named, result).await
    }
}

async fn show(session: &mut CommandContext<'_>, client_id: String) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let (owner, gathered) = find_owner(&mut api, &client_id).await?;
    let Some((node, client)) = owner else {
        return Err(gathered.not_found(no_client(&client_id)));
    };
    let mut client = ClientRow::from(client);
    details::complete(&mut api, &node, std::slice::from_mut(&mut client), None).await?;
    refusals::show(session, &mut api, &node, &client).await?;
    gathered.ensure_complete()
}

pub(super) async fn find_owner(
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

pub(super) fn no_client(client_id: &str) -> String {
    format!("there is no client `{client_id}`: search with `brokerctl clients list --filter 'clientid=*PART*'`")
}

async fn kick(session: &mut CommandContext<'_>, client_id: String) -> Result<(), Failure> {
    let gathered = session.ask_cluster(Question::Kick(client_id.clone())).await?;
    let had_it = gathered.answers.iter().filter(|(_, answer)| *answer == Answer::Kicked(true));
    let nodes: Vec<&str> = had_it.map(|(node, _)| node.as_str()).collect();
    if nodes.is_empty() {
        return Err(gathered.not_found(no_client(&client_id)));
    }
    let line = format!("kicked {} on {}", printable(&client_id), printable(&nodes.join(", ")));
    session.print(&serde_json::json!({ "clientid": client_id, "kicked": true, "nodes": nodes }), &line)?;
    gathered.ensure_complete()
}

#[derive(Debug, Default, Serialize)]
struct ClientCounts {
    total: u64,
    connected: u64,
    nodes: BTreeMap<String, NodeCount>,
}

#[derive(Debug, Serialize)]
struct NodeCount {
    total: u64,
    connected: u64,
}

async fn count(session: &mut CommandContext<'_>) -> Result<(), Failure> {
    let gathered = session.ask_cluster(Question::Count(Nothing {})).await?;
    let mut counts = ClientCounts::default();
    for (node, answer) in &gathered.answers {
        let Answer::Count(Count { total, connected }) = *answer else {
            return Err(Failure::unexpected());
        };
        counts.total += total;
        counts.connected += connected;
        counts.nodes.insert(node.clone(), NodeCount { total, connected });
    }
    render_counts(&counts, session.global.output, session.layout(), session.out)?;
    gathered.ensure_complete()
}

fn render_counts(counts: &ClientCounts, format: Format, layout: Layout, out: &mut dyn Write) -> Result<(), Failure> {
    if format == Format::Json {
        return json(out, counts);
    }
    let mut table = table::Writer::new(out, &["NODE", "TOTAL", "CONNECTED"], layout);
    for (node, count) in &counts.nodes {
        table.push(vec![node.clone(), count.total.to_string(), count.connected.to_string()])?;
    }
    table.push(vec!["all".into(), counts.total.to_string(), counts.connected.to_string()])?;
    table.flush()
}

#[cfg(test)]
mod tests;
