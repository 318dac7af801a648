//! `brokerctl auth`: users and rules of running nodes. The nodes read the files themselves.

use std::collections::BTreeMap;
use std::io::Write;

use clap::Subcommand;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Nothing, Reloaded};
use serde::Serialize;

use crate::args::Format;
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use files::words::printable;

/// Reload users and access rules from their files
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:
  brokerctl auth reload")]
pub(crate) enum Auth {
    /// Reload the password file and ACL file on every node
    ///
    /// If a node finds an error in either file, it keeps its users and rules, and reports the line.
    ///
    /// The sessions of a deleted user end, with their queued messages. Clients whose password has
    /// changed are disconnected. Subscriptions are suspended while no rule allows them, and connected
    /// clients lose the queued messages that they may no longer receive.
    #[command(after_help = "Examples:
  brokerctl auth reload
  brokerctl auth reload --node n1")]
    Reload,
}

impl Auth {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let Self::Reload = self;
        let gathered = session.ask_cluster(Question::AuthReload(Nothing {})).await?;
        let mut nodes = BTreeMap::new();
        for (node, answer) in &gathered.answers {
            let Answer::AuthReloaded(reloaded) = answer else {
                return Err(Failure::unexpected());
            };
            nodes.insert(node.clone(), NodeReload::new(reloaded.clone()));
        }
        render(&nodes, session.global.output, session.out)?;
        gathered.print_down_nodes(session.err)?;
        let of_node = |(node, done): (&String, &NodeReload)| Some(format!("`{node}`: {}", done.error.as_ref()?));
        let failed: Vec<String> = nodes.iter().filter_map(of_node).collect();
        if failed.is_empty() {
            return gathered.ensure_complete();
        }
        Err(Failure::Failed(format!("a file keeps its old contents on {}", failed.join("; "))))
    }
}

#[derive(Debug, Default, Serialize)]
struct NodeReload {
    /// `None` on success.
    error: Option<String>,
    #[serde(flatten)]
    numbers: BTreeMap<String, u64>,
}

impl NodeReload {
    fn new(reloaded: Reloaded) -> Self {
        let numbers = reloaded.numbers.unwrap_or_default().numbers;
        Self {
            error: (!reloaded.error.is_empty()).then_some(reloaded.error),
            numbers: numbers.into_iter().map(|number| (number.name, number.value)).collect(),
        }
    }
}

fn render(nodes: &BTreeMap<String, NodeReload>, format: Format, out: &mut dyn Write) -> Result<(), Failure> {
    if format == Format::Json {
        return json(out, nodes);
    }
    for (node, done) in nodes.iter().filter(|(_, done)| done.error.is_none()) {
        let number = |name: &str| done.numbers.get(name).copied().unwrap_or_default();
        let dropped = match number("messages.dropped") {
            0 => String::new(),
            messages => format!(", {messages} messages dropped"),
        };
        writeln!(
            out,
            "{}: {} users, {} rules; {} sessions ended, {} subscriptions suspended{dropped}",
            printable(node),
            number("users"),
            number("rules"),
            number("sessions.ended"),
            number("subscriptions.revoked"),
        )?;
    }
    Ok(())
}
