use clap::Subcommand;
use proto::admin::drain_order::What;
use proto::admin::{Drain, DrainOrder};

use super::log::LogLevel;
use crate::api::Api;
use crate::args::Format;
use crate::drain::{self, DrainRow, NodeReports};
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use files::words::printable;

/// Drain a node for maintenance, or raise the log level
///
/// `log-level` applies to all nodes unless you pass --node. The other commands apply to the node
/// selected by --endpoint or --node.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl node drain --rate 500/s
  brokerctl node undrain --node n2")]
pub(crate) enum Node {
    /// Move all clients to other nodes, and accept no new ones
    ///
    /// First, /readyz returns 503. MQTT 5 clients are told where to connect (reason 0x9C, with the
    /// `node.server_reference` of the other nodes). MQTT 3 clients are disconnected.
    ///
    /// Interrupting the command does not stop the drain; `node undrain` does. Run the command again
    /// to change the rate of a running drain.
    #[command(after_help = "Examples:
  brokerctl node drain
  brokerctl node drain --node n1 --rate 100/s --to n2")]
    Drain(DrainArgs),
    /// Accept clients again
    #[command(after_help = "Example:
  brokerctl node undrain --node n1")]
    Undrain,
    /// Show the progress of a drain
    #[command(after_help = "Example:
  brokerctl node status --node n1")]
    Status,
    LogLevel(LogLevel),
}

/// The options of `node drain`.
#[derive(Debug, clap::Args)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    away: MoveArgs,
    /// Return immediately, without waiting for all clients to leave
    #[arg(long)]
    no_wait: bool,
    /// Same as `node undrain`
    #[arg(long, conflicts_with_all = ["rate", "to", "no_wait"])]
    stop: bool,
}

impl DrainArgs {
    pub(crate) const fn without_waiting(away: MoveArgs) -> Self {
        Self { away, no_wait: true, stop: false }
    }
}

/// The destination and the rate of a drain.
#[derive(Debug, clap::Args)]
pub(crate) struct MoveArgs {
    /// Clients to move per second [default: node.drain_rate of the node]
    #[arg(long, value_name = "N/s", value_parser = drain::parse_rate)]
    pub(crate) rate: Option<u32>,
    /// Move clients only to these members [default: all others]
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub(crate) to: Vec<String>,
}

impl Node {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        if let Self::LogLevel(log_level) = self {
            return log_level.run(session).await; // asks all nodes, like `log`
        }
        let mut api = Api::connect(&session.global).await?;
        let sights = NodeReports::gather(&mut api).await?;
        let node = drain::target_node(session, &sights);
        let what = match &self {
            Self::Drain(args) if !args.stop => {
                let begun = drain(session, &mut api, &sights, &args.away, false).await?;
                let drain = if args.no_wait { begun } else { drain::wait(session, &mut api, &node).await? };
                print(session, &node, drain)?;
                // The last node has nobody to give its data to.
                if !args.no_wait && sights.nodes.len() > 1 {
                    drain::ensure_handed_over(&mut api, &node).await?;
                }
                return Ok(());
            }
            Self::Drain(_) | Self::Undrain => What::Stop,
            Self::Status | Self::LogLevel(_) => What::Status,
        };
        let order = DrainOrder { what: what.into(), ..DrainOrder::default() };
        let drain = drain::send_order(&mut api, &node, order).await?;
        print(session, &node, drain)
    }
}

pub(crate) async fn drain(
    session: &mut CommandContext<'_>,
    api: &mut Api,
    sights: &NodeReports,
    away: &MoveArgs,
    is_for_good: bool,
) -> Result<Drain, Failure> {
    let node = drain::target_node(session, sights);
    let others = sights.target_nodes(&node, &away.to)?;
    if others.is_empty() {
        writeln!(session.err, "no other member accepts clients: those of {} cannot move", printable(&node))?;
    }
    let order = DrainOrder {
        what: What::Start.into(),
        rate: away.rate.unwrap_or(0),
        references: drain::server_references(&others),
        clients: 0,
        is_for_good,
        is_rebalance: false,
        heirs: others.iter().map(|(name, _)| name.clone()).collect(),
    };
    let begun = drain::send_order(api, &node, order).await?;
    let seconds = begun.connected.div_ceil(u64::from(begun.rate.max(1)));
    let (node_shown, connected, rate) = (printable(&node), begun.connected, begun.rate);
    writeln!(session.err, "{node_shown}: moving {connected} clients at {rate}/s, in about {seconds} s")?;
    Ok(begun)
}

fn print(session: &mut CommandContext<'_>, node: &str, drain: Drain) -> Result<(), Failure> {
    let row = DrainRow::new(node, drain);
    if session.global.output == Format::Json {
        return json(session.out, &row);
    }
    session.table(DrainRow::COLUMNS).print([row.cells()])
}
