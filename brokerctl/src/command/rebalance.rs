//! `brokerctl rebalance`: moves clients from nodes with many to nodes with few. brokerctl makes the plan from the
//! answers of all nodes. Each overloaded node then carries out its part alone.

mod plan;

use clap::Subcommand;
use proto::admin::drain_order::What;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{DrainOrder, Nothing, QueryMove, QueryRebalance, Sight, query_request};
use serde::Serialize;

use super::node::{DrainArgs, MoveArgs, Node};
use crate::api::Api;
use crate::args::Format;
use crate::drain::{self, DrainRow, NodeReports};
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use files::words::printable;
pub(super) use plan::overloaded_node;
use plan::{ClientMove, SessionTransfer, Thresholds, split_names};

/// Spread clients, sessions and bridges over the nodes
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl rebalance plan
  brokerctl rebalance start --rate 100/s
  brokerctl rebalance status")]
pub(crate) enum Rebalance {
    /// Show what would move, without moving it
    #[command(after_help = "Examples:
  brokerctl rebalance plan --relative 1.2
  brokerctl rebalance plan --nodes n1,n2")]
    Plan(Thresholds),
    /// Show the plan and start moving clients, sessions and bridges
    ///
    /// While clients move off a node, its /readyz tells load balancers to send new clients to other
    /// nodes.
    ///
    /// Bridges move too, and so do offline sessions unless they are in a database. The thresholds
    /// and --rate apply to offline sessions too.
    ///
    /// --evacuation moves all clients off the node selected by --endpoint or --node. This is the
    /// same as `node drain --no-wait`.
    #[command(after_help = "Examples:
  brokerctl rebalance start --rate 100/s
  brokerctl rebalance start --nodes n1,n2 --absolute 1000
  brokerctl rebalance start --evacuation --node n1")]
    Start {
        /// Move all clients off one node
        #[arg(long, conflicts_with_all = ["relative", "absolute", "nodes"])]
        evacuation: bool,
        /// With --evacuation: move clients only to these members [default: all others]
        #[arg(long, value_name = "NODE", value_delimiter = ',', requires = "evacuation", alias = "migrate-to")]
        to: Vec<String>,
        #[command(flatten)]
        thresholds: Thresholds,
        /// Clients to move per second from each node [default: node.drain_rate of the node]
        #[arg(long, value_name = "N/s", value_parser = drain::parse_rate, alias = "conn-evict-rate")]
        rate: Option<u32>,
    },
    /// Show the progress of each node
    #[command(after_help = "Example:
  brokerctl rebalance status")]
    Status,
    /// Stop moving clients
    #[command(after_help = "Example:
  brokerctl rebalance stop")]
    Stop,
}

impl Rebalance {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        if let Self::Start { evacuation: true, to, rate, .. } = self {
            return Node::Drain(DrainArgs::without_waiting(MoveArgs { rate, to: split_names(&to) })).run(session).await;
        }
        session.refuse_node_flag("a rebalance applies to the whole cluster: leave out --node")?;
        let mut api = Api::connect(&session.global).await?;
        let sights = NodeReports::gather(&mut api).await?;
        match self {
            Self::Plan(thresholds) => {
                RebalancePlan::new(&mut api, &sights, &thresholds).await?.print(session)?;
                sights.ensure_complete()
            }
            Self::Start { thresholds, rate, .. } => start(session, &mut api, &sights, &thresholds, rate).await,
            Self::Status => {
                status(session, &sights)?;
                sights.ensure_complete()
            }
            Self::Stop => stop(session, &mut api, &sights).await,
        }
    }
}

#[derive(Serialize)]
struct RebalancePlan {
    moves: Vec<ClientMove>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    transfers: Vec<SessionTransfer>,
    started: bool,
}

impl RebalancePlan {
    async fn new(api: &mut Api, sights: &NodeReports, thresholds: &Thresholds) -> Result<Self, Failure> {
        let moves = thresholds.plan(sights)?;
        let rows =
            |(node, answer)| if let Answer::Bridges(bridges) = answer { Some((node, bridges.rows)) } else { None };
        let bridges: Vec<_> =
            api.gather_from_all(Question::Bridges(Nothing {})).await?.answers.into_iter().filter_map(rows).collect();
        Ok(Self { moves, transfers: thresholds.transfers(sights, &bridges)?, started: false })
    }

    fn print(&self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        if session.global.output == Format::Json {
            return json(session.out, self);
        }
        if self.moves.is_empty() {
            let which = if self.transfers.is_empty() { "clients" } else { "connected clients" };
            writeln!(session.out, "no node has too many {which}")?;
        } else {
            let rows = self.moves.iter().map(|one| vec![one.from.clone(), one.to.clone(), one.clients.to_string()]);
            session.table(&["FROM", "TO", "CLIENTS"]).print(rows)?;
        }
        if self.transfers.is_empty() {
            return Ok(());
        }
        writeln!(session.out)?;
        let cells = |one: &SessionTransfer| {
            vec![one.from.clone(), one.to.clone(), one.sessions.to_string(), one.bridges.len().to_string()]
        };
        session.table(&["FROM", "TO", "OFFLINE SESSIONS", "BRIDGES"]).print(self.transfers.iter().map(cells))
    }

    async fn start_on_node(&self, api: &mut Api, sights: &NodeReports, from: &str, rate: u32) -> Result<(), Failure> {
        let own = || self.moves.iter().filter(|one| one.from == from);
        let to: Vec<String> = own().map(|one| one.to.clone()).collect();
        let (references, clients) =
            (drain::server_references(&sights.target_nodes(from, &to)?), own().map(|one| one.clients).sum());
        let mut part = QueryRebalance { rate, references: references.clone(), clients, ..QueryRebalance::default() };
        for transfer in self.transfers.iter().filter(|one| one.from == from) {
            let one =
                QueryMove { to: transfer.to.clone(), sessions: transfer.sessions, bridges: transfer.bridges.clone() };
            part.moves.push(one);
        }
        if !part.moves.is_empty() {
            api.query(Some(from.to_owned()), query_request::Question::Rebalance(part)).await?;
        } else if clients > 0 {
            let order = DrainOrder { what: What::Start.into(), rate, references, clients, ..DrainOrder::default() };
            drain::send_order(api, from, order).await?;
        }
        Ok(())
    }
}

async fn start(
    session: &mut CommandContext<'_>,
    api: &mut Api,
    sights: &NodeReports,
    thresholds: &Thresholds,
    rate: Option<u32>,
) -> Result<(), Failure> {
    if sights.nodes.iter().any(|(_, sight)| is_shedding(sight)) {
        return Err(Failure::Failed("Rebalance is already enabled".into()));
    }
    sights.ensure_complete()?; // an unresponsive node may have too many clients, or already be moving some
    let mut plan = RebalancePlan::new(api, sights, thresholds).await?;
    if session.global.output == Format::Table {
        plan.print(session)?;
    }
    let mut done: Vec<&str> = Vec::new();
    for from in plan.moves.iter().map(|one| &*one.from).chain(plan.transfers.iter().map(|one| &*one.from)) {
        if done.contains(&from) {
            continue;
        }
        done.push(from);
        if let Err(failure) = plan.start_on_node(api, sights, from, rate.unwrap_or(0)).await {
            // If one part fails, stop all: a partial plan creates another imbalance.
            for (node, why) in stop_all(api, &done).await.1 {
                writeln!(session.err, "{} may still be moving clients: {why}", printable(&node))?;
            }
            return Err(failure);
        }
    }
    plan.started = !done.is_empty();
    match session.global.output {
        Format::Json => plan.print(session),
        Format::Table if !plan.started => Ok(()),
        Format::Table => Ok(writeln!(session.out, "Rebalance started")?),
    }
}

fn is_shedding(sight: &Sight) -> bool {
    sight.drain.as_ref().is_some_and(|drain| drain.state == "shedding")
}

fn status(session: &mut CommandContext<'_>, sights: &NodeReports) -> Result<(), Failure> {
    let row = |(name, sight): &(String, Sight)| DrainRow::new(name, sight.drain.clone().unwrap_or_default());
    let rows: Vec<DrainRow> = sights.nodes.iter().map(row).collect();
    if session.global.output == Format::Json {
        return json(session.out, &rows);
    }
    session.table(DrainRow::COLUMNS).print(rows.iter().map(DrainRow::cells))
}

async fn stop(session: &mut CommandContext<'_>, api: &mut Api, sights: &NodeReports) -> Result<(), Failure> {
    let shedding: Vec<&str> =
        sights.nodes.iter().filter(|(_, sight)| is_shedding(sight)).map(|(name, _)| name.as_str()).collect();
    if shedding.is_empty() {
        sights.ensure_complete()?;
        return Err(Failure::Failed("Rebalance is already disabled".into()));
    }
    let (stopped, failed) = stop_all(api, &shedding).await;
    let done = failed.into_iter().next().map_or_else(|| sights.ensure_complete(), |(_, why)| Err(why));
    match session.global.output {
        Format::Json => json(session.out, &serde_json::json!({ "stopped": stopped }))?,
        Format::Table if done.is_ok() => writeln!(session.out, "Rebalance stopped")?,
        Format::Table if stopped.is_empty() => {}
        Format::Table => writeln!(session.out, "Rebalance stopped on {} only", printable(&stopped.join(", ")))?,
    }
    done
}

async fn stop_all(api: &mut Api, nodes: &[&str]) -> (Vec<String>, Vec<(String, Failure)>) {
    let (mut stopped, mut failed) = (Vec::new(), Vec::new());
    for node in nodes {
        let order = DrainOrder { what: What::Stop.into(), is_rebalance: true, ..DrainOrder::default() };
        match drain::send_order(api, node, order).await {
            Ok(_) => stopped.push((*node).to_owned()),
            Err(why) => failed.push(((*node).to_owned(), why)),
        }
    }
    (stopped, failed)
}
