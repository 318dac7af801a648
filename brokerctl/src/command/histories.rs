//! `brokerctl histories`: which topics the cluster records. `history` searches them, and takes any word as a topic.

use clap::Subcommand;
use proto::admin::query_edit::Action;

use super::conf::keys::{DeleteFlags, OtherKeys, list, single};
use crate::failure::Failure;
use crate::session::CommandContext;

/// Record topics, so that `history` can show their messages
///
/// These commands store a history for all nodes. A section [history.NAME] in the file of a node
/// wins over the stored one.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl histories add air --topic 'sensors/#'
  brokerctl histories list
  brokerctl histories delete air")]
pub(crate) enum Histories {
    /// List the histories with their nodes and sizes
    #[command(after_help = "Example:
  brokerctl histories list")]
    List,
    /// Begin to record topics
    #[command(mut_arg("topic", |topic| topic.required(true)), after_help = "Example:
  brokerctl histories add air --topic 'sensors/#' --keep 1d --max-bytes 1GiB")]
    Add(Section),
    /// Change a stored history. The other keys stay
    #[command(after_help = "Example:
  brokerctl histories set air --keep 7d")]
    Set(Section),
    /// Delete a stored history and its messages
    #[command(after_help = "Example:
  brokerctl histories delete air --yes")]
    Delete {
        /// Name of the history
        name: String,
        #[command(flatten)]
        flags: DeleteFlags,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Section {
    /// Name of the history
    name: String,
    /// A topic filter to record, with the mountpoints of tenants; repeatable
    #[arg(long, value_name = "FILTER")]
    topic: Vec<String>,
    /// How long a message stays [default: 1h]
    #[arg(long, value_name = "TIME")]
    keep: Option<String>,
    /// The size at which the oldest messages are dropped [default: 256MiB]
    #[arg(long, value_name = "SIZE")]
    max_bytes: Option<String>,
    #[command(flatten)]
    others: OtherKeys,
}

impl Histories {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let (action, section) = match self {
            Self::List => return super::history::list_histories(session).await,
            Self::Delete { name, flags } => return flags.delete(session, format!("history.{name}")).await,
            Self::Add(section) => (Action::Create, section),
            Self::Set(section) => (Action::Update, section),
        };
        let Section { name, topic, keep, max_bytes, others } = section;
        let keys = [("topic", list(topic)), ("keep", single(keep)), ("max_bytes", single(max_bytes))];
        others.store(session, action, format!("history.{name}"), keys).await
    }
}
