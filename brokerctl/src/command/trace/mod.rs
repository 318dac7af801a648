//! `brokerctl trace`: follows a client, user, topic or address on all nodes at once. The nodes keep the lines until
//! they are read.

mod follow;
mod line;
mod list;
mod request;
mod start;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use proto::admin::TraceOrder;
use proto::admin::trace_order::What;

use crate::api::Api;
use crate::args::Format;
use crate::command::tenants::hints::print_id_hint;
use crate::failure::Failure;
use crate::session::CommandContext;
use files::words::printable;
use follow::Reader;
use request::{Limits, TraceRows, canonical_kind, query_traces};
use start::Start;

/// Follow the packets of a client, user, topic or address
///
/// A trace shows packets from all nodes as they happen, where messages went, and why they were
/// dropped. It never shows passwords, and it shows payloads only with --payload. For a client that
/// is not connected, the trace starts with its next CONNECT, even if the connection is refused.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl trace client pump-7
  brokerctl trace topic 'plant/+/temp' --for 1m --payload
  brokerctl trace address 192.0.2.7 --to trace.txt
  brokerctl trace user ann -o json | jq 'select(.event == \"dropped\")'
  brokerctl trace start client pump-7 --for 2h")]
pub(crate) enum Trace {
    /// Trace one client until Ctrl-C or until --for elapses
    #[command(
        after_help = "Example:
  brokerctl trace client pump-7",
        alias = "clientid"
    )]
    Client(ForegroundTrace),
    /// Trace all clients of a user
    #[command(
        after_help = "Example:
  brokerctl trace user ann --for 1m",
        alias = "username"
    )]
    User(ForegroundTrace),
    /// Trace messages that match a topic filter
    #[command(after_help = "Example:
  brokerctl trace topic 'plant/#' --payload")]
    Topic(ForegroundTrace),
    /// Trace clients from an address or network, including refused ones
    #[command(
        after_help = "Example:
  brokerctl trace address 10.1.0.0/16 --lines 1000",
        alias = "ip_address"
    )]
    Address(ForegroundTrace),
    /// Start a trace in the background
    ///
    /// Each node keeps the last 4 MiB of output for an hour after the trace ends. Read it with
    /// `trace show`.
    #[command(after_help = "Examples:
  brokerctl trace start client pump-7 --for 2h
  brokerctl trace start topic 'plant/#' --name plant
  brokerctl trace show client:pump-7")]
    Start(Start),
    /// List running traces, and finished traces whose output is still available
    #[command(after_help = "Example:
  brokerctl trace list")]
    List,
    /// Show the output of a background trace in chronological order
    #[command(after_help = "Example:
  brokerctl trace show client:pump-7 --to trace.txt")]
    Show {
        /// Name of the trace, as in `trace list`
        name: String,
        #[command(flatten)]
        to: Destination,
    },
    /// Stop a trace; its output is kept for an hour
    #[command(after_help = "Examples:
  brokerctl trace stop client:pump-7
  brokerctl trace stop client pump-7")]
    Stop(TraceName),
    /// Stop a trace and delete its output
    #[command(after_help = "Example:
  brokerctl trace delete client:pump-7")]
    Delete(TraceName),
}

/// One trace in the background.
#[derive(Debug, Args)]
pub(crate) struct TraceName {
    /// Name of the trace, as shown by `trace list`, or its kind: client, user, topic or address
    name: String,
    /// Client id, user name, topic filter or address, if the first argument is a kind
    value: Option<String>,
}

/// The destination of the lines.
#[derive(Debug, Args)]
pub(crate) struct Destination {
    /// Append the lines to this file instead of printing them
    #[arg(long = "to", value_name = "FILE")]
    file: Option<PathBuf>,
}

/// A trace in the foreground.
#[derive(Debug, Args)]
pub(crate) struct ForegroundTrace {
    /// Client id, user name, topic filter or address
    value: String,
    #[command(flatten)]
    bounds: Limits,
    #[command(flatten)]
    to: Destination,
}

impl Trace {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let mut api = Api::connect(&session.global).await?;
        match self {
            Self::Client(live) => live.run("client", session, &mut api).await,
            Self::User(live) => live.run("user", session, &mut api).await,
            Self::Topic(live) => live.run("topic", session, &mut api).await,
            Self::Address(live) => live.run("address", session, &mut api).await,
            Self::Start(start) => start.run(session, &mut api).await,
            Self::List => {
                let order = TraceOrder { what: What::List.into(), ..TraceOrder::default() };
                let (rows, gathered) = query_traces(&mut api, order).await?;
                list::print(session, rows)?;
                gathered.ensure_accepted()
            }
            Self::Show { name, to } => {
                let mut reader = Reader::new(session, to.file.as_deref())?;
                reader.show(&mut api, name).await
            }
            Self::Stop(which) => {
                let (rows, gathered) = which.end(What::Stop, &mut api).await?;
                list::print(session, rows)?;
                gathered.ensure_accepted()
            }
            Self::Delete(which) => {
                let (rows, gathered) = which.end(What::Forget, &mut api).await?;
                match session.global.output {
                    Format::Json => list::print(session, rows)?,
                    Format::Table => {
                        for name in rows.keys() {
                            writeln!(session.out, "deleted {}", printable(name))?;
                        }
                    }
                }
                gathered.ensure_accepted()
            }
        }
    }
}

impl TraceName {
    async fn end(self, what: What, api: &mut Api) -> Result<TraceRows, Failure> {
        let name = match self.value {
            Some(value) => format!("{}:{value}", canonical_kind(&self.name)),
            None => self.name,
        };
        let order = TraceOrder { what: what.into(), name: name.clone(), ..TraceOrder::default() };
        let (rows, gathered) = query_traces(api, order).await?;
        if rows.is_empty() {
            return Err(gathered.not_found(format!("no trace `{name}`: see `brokerctl trace list`")));
        }
        Ok((rows, gathered))
    }
}

impl ForegroundTrace {
    async fn run(self, kind: &str, session: &mut CommandContext<'_>, api: &mut Api) -> Result<(), Failure> {
        if kind == "client" {
            print_id_hint(session, &self.value).await?;
        }
        let order = self.bounds.order(What::Read, kind, &self.value);
        Reader::new(session, self.to.file.as_deref())?.follow(api, order, self.bounds.lasts).await
    }
}
