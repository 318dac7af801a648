//! `brokerctl cluster secrets`: makes nodes reload the cluster's secrets. Handles only their ids.

use clap::Subcommand;
use proto::admin::Nothing;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use serde::Serialize;

use crate::api::{Api, QueryScope};
use crate::args::Format;
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use files::words::printable;

/// Reload the secrets of the cluster
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:
  brokerctl cluster secrets reload")]
pub(crate) enum Secrets {
    /// Reload the cluster secrets on every node
    ///
    /// The output lists the ids of each node's secrets, starting with the active one. If a node
    /// finds an error, it keeps its secrets and reports the reason. Nothing is disconnected.
    #[command(after_help = "Examples:
  brokerctl cluster secrets reload
  brokerctl cluster secrets reload --node n1")]
    Reload,
}

#[derive(Serialize)]
struct NodeSecretsRow {
    node: String,
    secrets: String,
}

impl Secrets {
    /// Nodes reload one after another. The connected node is last: when its active secret changes, it reopens the links
    /// that carry the other nodes' answers.
    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let Self::Reload = self;
        let mut api = Api::connect(&session.global).await?;
        let mut gathered = api.ask_all(QueryScope::Cluster, Question::Node(Nothing {})).await?;
        let mut nodes: Vec<String> = std::mem::take(&mut gathered.answers).into_iter().map(|(node, _)| node).collect();
        let here = api.local_name().await?;
        nodes.sort_by_key(|node| *node == here);
        let (mut rows, mut failed) = (Vec::new(), Vec::new());
        for node in nodes {
            match api.ask_one(&node, Question::ReloadSecrets(Nothing {})).await? {
                Answer::Secrets(secrets) if secrets.why.is_empty() => {
                    rows.push(NodeSecretsRow { node, secrets: secrets.ids })
                }
                Answer::Secrets(secrets) => failed.push(format!("`{node}`: {}", secrets.why)),
                _ => return Err(Failure::unexpected()),
            }
        }
        if session.global.output == Format::Json {
            json(session.out, &rows)?;
        } else {
            for row in &rows {
                writeln!(session.out, "{}: {}", printable(&row.node), printable(&row.secrets))?;
            }
        }
        gathered.print_down_nodes(session.err)?;
        if failed.is_empty() {
            return gathered.ensure_complete();
        }
        Err(Failure::Failed(format!("the secrets are unchanged on {}", failed.join("; "))))
    }
}
