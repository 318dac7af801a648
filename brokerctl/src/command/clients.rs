pub(super) mod end;
pub(super) mod events;
mod owner;
mod queue;
mod show;

use std::collections::BTreeMap;
use std::io::Write;

use clap::Subcommand;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Count, Nothing};
use proto::lists::CLIENTS;
use serde::Serialize;

pub(super) use self::owner::{find_owner, no_client};
use super::tenants::hints::explain_missing_client;
use crate::args::Format;
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::output::json;
use crate::session::CommandContext;
use crate::table::{self, Layout};

/// List, show and disconnect clients, and see their queues
///
/// With `tenants.separate_client_ids`, the client `gw-1` of the tenant `acme` has the id `@acme:gw-1`.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl clients list
  brokerctl clients show sensor-17
  brokerctl -o json clients count")]
pub(crate) enum Clients {
    /// List clients, including disconnected clients with a session
    #[command(after_help = lists::help(&CLIENTS, "Examples:
  brokerctl clients list --limit 20
  brokerctl clients list --filter 'enqueued_msgs>0' --sort -enqueued_msgs
  brokerctl clients list --filter 'clientid=a* && connected=false' --watch
  brokerctl clients list --filter tenant=acme
  brokerctl -o csv clients list --node n1"))]
    List(ListOptions),
    /// Show all details of a client, and what has happened to it
    ///
    /// The output ends with its dropped messages, and with its recent connects, disconnects and
    /// refused logins on all nodes. Without a session, it has only these events, and the exit code
    /// is 4.
    #[command(after_help = "Example:
  brokerctl clients show sensor-17")]
    Show {
        /// Client id
        client_id: String,
    },
    /// List the messages that wait for a client
    Queue(queue::List),
    /// Remove the messages that wait for a client, and keep its session
    ///
    /// Messages in flight are removed only while the client is offline. This needs the role operator.
    #[command(after_help = "Example:
  brokerctl clients purge sensor-17")]
    Purge {
        /// Client id
        client_id: String,
    },
    /// Disconnect a client, and keep its session and its messages
    ///
    /// The client may connect again at once, and its will is published. A session that is not
    /// persistent ends with its connection. This needs the role operator.
    #[command(after_help = "Example:
  brokerctl clients disconnect sensor-17")]
    Disconnect {
        /// Client id
        client_id: String,
    },
    /// Disconnect a client, and delete its session and its messages
    ///
    /// If messages are queued or in flight, the command shows their number and asks first. `clients
    /// disconnect` keeps them. A bridge only connects again, and keeps its queue.
    #[command(after_help = "Example:
  brokerctl clients kick sensor-17")]
    Kick {
        /// Client id
        client_id: String,
        /// Do not ask if there are messages
        #[arg(long)]
        yes: bool,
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
            Self::Show { client_id }
            | Self::Disconnect { client_id }
            | Self::Kick { client_id, .. }
            | Self::Purge { client_id } => Some(client_id.clone()),
            Self::Queue(list) => Some(list.client_id.clone()),
            Self::List(_) | Self::Count => None,
        };
        let result = match self {
            Self::List(selection) => {
                lists::list(session, ListQuery::all(&CLIENTS, Question::Clients), &selection).await
            }
            Self::Show { client_id } => show::run(session, &client_id).await,
            Self::Queue(list) => list.run(session).await,
            Self::Purge { client_id } => queue::purge(session, &client_id).await,
            Self::Disconnect { client_id } => end::disconnect(session, &client_id).await,
            Self::Kick { client_id, yes } => end::kick(session, &client_id, yes).await,
            Self::Count => count(session).await,
        };
        explain_missing_client(session, named, result).await
    }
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
