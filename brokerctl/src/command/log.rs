use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::{Args, Subcommand};
use proto::admin::LogOrder;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use serde::Serialize;

use crate::api::{Api, QueryScope};
use crate::args::{Format, duration};
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use crate::time::{millis, rfc3339};
use files::words::printable;

/// Show or set the log level of nodes
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl log level
  brokerctl log set-level debug --node n1
  brokerctl node log-level debug --module cluster --for 10m")]
pub(crate) enum Log {
    /// Show the log filter of each node
    #[command(after_help = "Example:
  brokerctl log level --node n1")]
    Level,
    /// Set the log level of every node until it restarts
    #[command(after_help = "Examples:
  brokerctl log set-level debug --node n1
  brokerctl log set-level info,brokerd::cluster=trace")]
    SetLevel {
        /// off, error, warn, info, debug or trace, or a filter as in `log.filter`
        level: String,
    },
    /// Same as `level`, or `set-level` if you give a level
    #[command(after_help = "Example:
  brokerctl log primary-level warning")]
    PrimaryLevel {
        /// Level, as in `set-level`
        level: Option<String>,
    },
}

/// Temporarily raise the log level, globally or for specific clients
///
/// Applies to all nodes unless you pass --node. The override expires automatically. Without a
/// level, the command shows each node's log filter and temporary overrides.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  brokerctl node log-level debug --node n1 --for 1m
  brokerctl node log-level debug --module clients --for 5m
  brokerctl node log-level debug --client pump-7
  brokerctl node log-level trace --address 192.0.2.7 --for 1m --node n1
  brokerctl node log-level")]
pub(crate) struct LogLevel {
    /// debug or trace; `off` stops logging a client, user or address
    level: Option<String>,
    #[command(flatten)]
    whose: LogTarget,
    /// Duration, such as 30s or 2h; at most a day
    #[arg(long = "for", value_name = "TIME", default_value = "10m", value_parser = duration)]
    lasts: Duration,
}

/// The subject of the extra logging.
#[derive(Debug, Args)]
#[group(id = "whose", multiple = false)]
pub(crate) struct LogTarget {
    /// Log one module, such as cluster or worker::transfer (see docs/contributing/modules.md).
    /// The module `clients` logs connects and disconnects
    #[arg(long = "module", value_name = "MODULE", requires = "level")]
    room: Option<String>,
    /// Log one client; at level trace, each of its packets
    #[arg(long, value_name = "CLIENTID", requires = "level")]
    client: Option<String>,
    /// Log all clients of a user
    #[arg(long, value_name = "USERNAME", requires = "level")]
    user: Option<String>,
    /// Log all clients from an address or network
    #[arg(long, requires = "level")]
    address: Option<String>,
}

impl Log {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let filter = match self {
            Self::Level | Self::PrimaryLevel { level: None } => String::new(),
            Self::SetLevel { level } | Self::PrimaryLevel { level: Some(level) } if level.trim().is_empty() => {
                return Err(Failure::Usage("the level is empty: give one, such as info or debug".into()));
            }
            Self::SetLevel { level } | Self::PrimaryLevel { level: Some(level) } => {
                translate_level(level.trim()).to_owned()
            }
        };
        let changes = !filter.is_empty();
        let mut gathered = session.ask_cluster(Question::LogBy(filter)).await?;
        let mut nodes = BTreeMap::new();
        for (node, answer) in std::mem::take(&mut gathered.answers) {
            let Answer::LogsBy(filter) = answer else { return Err(Failure::unexpected()) };
            nodes.insert(node, filter);
        }
        match session.global.output {
            Format::Json => json(session.out, &nodes)?,
            Format::Table => {
                for (node, filter) in &nodes {
                    writeln!(session.out, "{}: {}", printable(node), printable(filter))?;
                }
            }
        }
        if changes {
            gathered.print_down_nodes(session.err)?;
        }
        gathered.ensure_complete()
    }
}

/// Translates the log levels of `emqx_ctl`.
fn translate_level(level: &str) -> &str {
    match level {
        "warning" => "warn",
        "notice" => "info",
        "critical" | "alert" | "emergency" => "error",
        "all" => "trace",
        "none" => "off",
        other => other,
    }
}

#[derive(Debug, Serialize)]
struct NodeLogging {
    filter: String,
    more: Vec<Override>,
}

#[derive(Debug, Serialize)]
struct Override {
    what: String,
    level: String,
    /// Milliseconds since 1970.
    until: u64,
}

/// Pairs of node name and the subject of a log override.
fn overrides(answers: &[(String, Answer)]) -> BTreeSet<(String, String)> {
    let mut all = BTreeSet::new();
    for (node, answer) in answers {
        if let Answer::LogsMore(logs) = answer {
            all.extend(logs.rows.iter().map(|row| (node.clone(), row.what.clone())));
        }
    }
    all
}

impl LogLevel {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let LogTarget { room, client, user, address } = self.whose;
        let of = [("client", client), ("user", user), ("address", address)];
        let of = of.into_iter().find_map(|(kind, value)| Some((kind, value?))).unwrap_or_default();
        let order = LogOrder {
            level: self.level.as_deref().map(|level| translate_level(level).to_owned()).unwrap_or_default(),
            room: room.unwrap_or_default(),
            kind: of.0.into(),
            value: of.1,
            for_ms: millis(self.lasts),
        };
        let changes = !order.level.is_empty();
        let mut api = Api::connect(&session.global).await?;
        let subject = format!("{} `{}`", order.kind, order.value);
        // Nodes answer with what they still log, so only a comparison shows whether `off` has ended anything.
        let before = if order.level == "off" && !order.kind.is_empty() {
            Some(overrides(&api.ask_all(QueryScope::Cluster, Question::LogMore(LogOrder::default())).await?.answers))
        } else {
            None
        };
        let mut gathered = api.ask_all(QueryScope::Cluster, Question::LogMore(order)).await?;
        if gathered.unresponsive_nodes().is_empty()
            && before.is_some_and(|before| before.is_subset(&overrides(&gathered.answers)))
        {
            let list = "`brokerctl node log-level` shows the extra logging";
            return Err(gathered.not_found(format!("no node logs the {subject}: {list}")));
        }
        let mut nodes = BTreeMap::new();
        for (node, answer) in std::mem::take(&mut gathered.answers) {
            let Answer::LogsMore(logs) = answer else { return Err(Failure::unexpected()) };
            let more = logs.rows.into_iter().map(|row| Override { what: row.what, level: row.level, until: row.until });
            nodes.insert(node, NodeLogging { filter: logs.filter, more: more.collect() });
        }
        match session.global.output {
            Format::Json => json(session.out, &nodes)?,
            Format::Table => {
                for (node, logged) in &nodes {
                    writeln!(session.out, "{}: {}", printable(node), printable(&logged.filter))?;
                    for Override { what, level, until } in &logged.more {
                        writeln!(session.out, "  {} at {level} until {}", printable(what), rfc3339(*until))?;
                    }
                }
            }
        }
        if changes {
            gathered.print_down_nodes(session.err)?;
        }
        gathered.ensure_accepted().map_err(|failure| match failure {
            Failure::Failed(why) if why.starts_with("there is no module") || why.starts_with("there is no room") => {
                Failure::NotFound(why)
            }
            other => other,
        })
    }
}
