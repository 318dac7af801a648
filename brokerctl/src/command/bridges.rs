use clap::Subcommand;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Nothing, Ordered};
use proto::lists::BRIDGES;

use crate::api::{Api, Scope};
use crate::args::Format;
use crate::failure::Failure;
use crate::lists::{self, Selection, Wanted};
use crate::output::json;
use crate::session::Session;
use crate::text::printable;

/// Show, test and repair the bridges to other brokers, webhooks, databases and Kafka
///
/// A bridge is defined by a `[bridges.NAME]` section in the nodes' configuration.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl bridges list
  brokerctl bridges test cloud
  brokerctl bridges skip cloud")]
pub(crate) enum Bridges {
    /// List the bridges with their state and message counts
    #[command(after_help = lists::help(&BRIDGES, "Example:
  brokerctl bridges list --columns name,state,waiting,why"))]
    List(Selection),
    /// Connect to a bridge's remote endpoint and report any problems
    ///
    /// The node that runs the bridge connects and logs in, but transfers no messages. A webhook is
    /// sent an empty array. An MQTT bridge that is already connected passes the test without
    /// opening a new connection.
    #[command(after_help = "Example:
  brokerctl bridges test cloud")]
    Test {
        /// Name of the bridge
        name: String,
    },
    /// Drop the first message in a bridge's queue
    ///
    /// Use this if a message makes the remote broker close the connection; `bridges list` shows
    /// which one. The bridge drops the message when it reconnects.
    #[command(after_help = "Example:
  brokerctl bridges skip cloud")]
    Skip {
        /// Name of the bridge
        name: String,
    },
}

impl Bridges {
    pub(crate) async fn run(self, session: &mut Session<'_>) -> Result<(), Failure> {
        match self {
            Self::List(selection) => {
                lists::list(session, Wanted::all(&BRIDGES, |_| Question::Bridges(Nothing {})), &selection).await
            }
            Self::Test { name } => test(session, &name).await,
            Self::Skip { name } => skip(session, &name).await,
        }
    }

    pub(super) const fn has_rows(&self) -> bool {
        matches!(self, Self::List(_))
    }
}

/// Asks the node that runs the bridge. Returns its name, and why it failed.
async fn order(session: &Session<'_>, name: &str, question: Question) -> Result<(String, String), Failure> {
    let gathered = Api::connect(&session.global).await?.ask_all(Scope::Cluster, question).await?;
    let found = gathered.answers.iter().find_map(|(node, answer)| match answer {
        Answer::Ordered(Ordered { is_found: true, why }) => Some((node.clone(), why.clone())),
        _ => None,
    });
    found.ok_or_else(|| gathered.not_found(format!("no node runs the bridge `{name}`: see `brokerctl bridges list`")))
}

async fn test(session: &mut Session<'_>, name: &str) -> Result<(), Failure> {
    let (node, why) = order(session, name, Question::BridgeTest(name.to_owned())).await?;
    if !why.is_empty() {
        return Err(Failure::Failed(format!("the bridge `{name}` does not work: {why}")));
    }
    match session.global.output {
        Format::Json => json(session.out, &serde_json::json!({ "name": name, "node": node, "works": true }))?,
        Format::Table => writeln!(session.out, "the bridge {} works, on node {}", printable(name), printable(&node))?,
    }
    Ok(())
}

async fn skip(session: &mut Session<'_>, name: &str) -> Result<(), Failure> {
    let (node, why) = order(session, name, Question::BridgeSkip(name.to_owned())).await?;
    if !why.is_empty() {
        return Err(Failure::Failed(format!("nothing was dropped from the bridge `{name}`: {why}")));
    }
    match session.global.output {
        Format::Json => json(session.out, &serde_json::json!({ "name": name, "node": node, "skipped": true }))?,
        Format::Table => {
            let name = printable(name);
            writeln!(session.out, "the bridge {name} drops its first message when it connects again")?;
        }
    }
    Ok(())
}
