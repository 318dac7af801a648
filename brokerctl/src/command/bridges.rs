mod message;
mod rejected;
mod stored;

use clap::Subcommand;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::query_edit::Action;
use proto::admin::{Bridge, Nothing, Ordered};
use proto::lists::BRIDGES;
use serde_json::json;

use super::conf::keys::DeleteFlags;
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::session::CommandContext;
use files::words::printable;

/// Add, show, test and repair the bridges to other brokers, webhooks, databases and Kafka
///
/// `bridges add` stores a bridge for all nodes. A section [bridges.NAME] in the file of a node wins
/// over the stored one.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl bridges add shop --address https://shop.example.com/in --topic 'a/#'
  brokerctl bridges list
  brokerctl bridges test cloud
  brokerctl bridges rejected cloud
  brokerctl bridges skip cloud")]
pub(crate) enum Bridges {
    /// List the bridges with their state and message counts
    ///
    /// Each bridge has the row of the node that runs it. The state is `standby` if none of the
    /// queried nodes runs it.
    #[command(after_help = lists::help(&BRIDGES, "Example:
  brokerctl bridges list --columns name,state,waiting,why"))]
    List(ListOptions),
    /// Store a bridge, and start it
    ///
    /// Without --topic, it gets only the outputs of rules. A stored bridge cannot name a file: see
    /// --destination. To keep a secret off the command line, use `brokerctl conf load`.
    #[command(mut_arg("address", |address| address.required(true)), after_help = "Examples:
  brokerctl bridges add shop --address https://shop.example.com/in --topic 'a/#'
  brokerctl bridges add hub --address mqtts://hub.example.com --topic 'up/#' \\
    --set remote_clientid=plant-1 --set user=plant-1 --destination hub")]
    Add(stored::Section),
    /// Change a stored bridge. The other keys and the queue stay
    ///
    /// --header adds a header or replaces the one of the same name, and keeps the others. --topic and
    /// --address replace the whole list. With another server, give the secrets again, such as --header.
    #[command(after_help = "Examples:
  brokerctl bridges set shop --set queue_bytes=1GiB --unset timeout
  brokerctl bridges set shop --header 'X-Site: north' --remove-header X-Old")]
    Set(stored::Change),
    /// Delete a stored bridge and its queue
    #[command(after_help = "Example:
  brokerctl bridges delete shop")]
    Delete {
        /// Name of the bridge
        name: String,
        #[command(flatten)]
        flags: DeleteFlags,
    },
    /// Connect to a bridge's remote endpoint and report any problems
    ///
    /// The node that runs the bridge connects and logs in, but transfers no messages. It tries the
    /// subscriptions of an MQTT bridge, and the permission to insert into PostgreSQL. A webhook is
    /// sent an empty array.
    #[command(after_help = "Example:
  brokerctl bridges test cloud")]
    Test {
        /// Name of the bridge
        name: String,
    },
    Rejected(rejected::Rejected),
    /// Move the oldest waiting message of a bridge to its dead-letter queue
    ///
    /// Use this if the other side fails on the same message again and again; `bridges list` shows
    /// the reason. `bridges rejected` can then show, retry or drop the message.
    #[command(after_help = "Example:
  brokerctl bridges skip cloud")]
    Skip {
        /// Name of the bridge
        name: String,
    },
}

impl Bridges {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match self {
            Self::List(selection) => {
                let all = ListQuery::all(&BRIDGES, |_| Question::Bridges(Nothing {}));
                lists::list(session, ListQuery { merge: Some(without_standbys), ..all }, &selection).await
            }
            Self::Add(section) => section.store(session, Action::Create).await,
            Self::Set(change) => change.store(session).await,
            Self::Delete { name, flags } => flags.delete(session, format!("bridges.{name}")).await,
            Self::Test { name } => test(session, &name).await,
            Self::Rejected(rejected) => rejected.run(session).await,
            Self::Skip { name } => skip(session, &name).await,
        }
    }

    pub(super) const fn has_rows(&self) -> bool {
        match self {
            Self::List(_) => true,
            Self::Rejected(rejected) => rejected.has_rows(),
            Self::Add(_) | Self::Set(_) | Self::Delete { .. } | Self::Test { .. } | Self::Skip { .. } => false,
        }
    }
}

/// Keeps the rows of the nodes that run a bridge, and one row for a bridge that no node runs.
fn without_standbys(mut rows: Vec<(String, Bridge)>) -> Vec<(String, Bridge)> {
    let is_standby = |row: &Bridge| row.state == "elsewhere";
    rows.sort_by_cached_key(|(node, row)| (row.name.clone(), is_standby(row), node.clone()));
    rows.dedup_by(|(_, row), (_, previous)| row.name == previous.name && is_standby(row));
    rows
}

/// Returns the name of the node that runs the bridge, and its error message.
async fn ask_bridge_node(
    session: &CommandContext<'_>,
    name: &str,
    question: Question,
) -> Result<(String, String), Failure> {
    let gathered = session.ask_cluster(question).await?;
    let found = gathered.answers.iter().find_map(|(node, answer)| match answer {
        Answer::Ordered(Ordered { is_found: true, why }) => Some((node.clone(), why.clone())),
        _ => None,
    });
    found.ok_or_else(|| gathered.not_found(rejected::not_running(name)))
}

async fn test(session: &mut CommandContext<'_>, name: &str) -> Result<(), Failure> {
    let (node, why) = ask_bridge_node(session, name, Question::BridgeTest(name.to_owned())).await?;
    if !why.is_empty() {
        return Err(Failure::Failed(format!("the bridge `{name}` does not work: {why}")));
    }
    let line = format!("the bridge {} works, on node {}", printable(name), printable(&node));
    session.print(&json!({ "name": name, "node": node, "works": true }), &line)
}

async fn skip(session: &mut CommandContext<'_>, name: &str) -> Result<(), Failure> {
    let (node, why) = ask_bridge_node(session, name, Question::BridgeSkip(name.to_owned())).await?;
    if !why.is_empty() {
        return Err(Failure::Failed(format!("nothing was skipped in the bridge `{name}`: {why}")));
    }
    let line = format!("the bridge {} moves the blocking message to its dead-letter queue", printable(name));
    session.print(&json!({ "name": name, "node": node, "skipped": true }), &line)
}
