//! `brokerctl rebalance`: moves clients from nodes with many to nodes with few. brokerctl makes the plan from the
//! answers of all nodes. Each overloaded node then carries out its part alone.

mod plan;

use clap::Subcommand;
use proto::admin::drain_order::What;
use proto::admin::{DrainOrder, Sight};
use serde::Serialize;

use super::node::{Away, DrainArgs, Node};
use crate::api::Api;
use crate::args::Format;
use crate::failure::Failure;
use crate::moving::{self, DrainRow, Sights};
use crate::output::json;
use crate::session::Session;
use crate::text::printable;
use plan::{Move, Thresholds, names};

/// Distribute clients evenly across the nodes
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl rebalance plan
  brokerctl rebalance start --rate 100/s
  brokerctl rebalance status")]
pub(crate) enum Rebalance {
    /// Show how many clients would move, without moving them
    #[command(after_help = "Examples:
  brokerctl rebalance plan --relative 1.2
  brokerctl rebalance plan --nodes n1,n2")]
    Plan(Thresholds),
    /// Show the plan and start moving clients
    ///
    /// While clients move off a node, its /readyz tells load balancers to send new clients to other
    /// nodes.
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
        #[arg(long, value_name = "N/s", value_parser = moving::rate, alias = "conn-evict-rate")]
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
    pub(crate) async fn run(self, session: &mut Session<'_>) -> Result<(), Failure> {
        if let Self::Start { evacuation: true, to, rate, .. } = self {
            return Node::Drain(DrainArgs::begin(Away { rate, to: names(&to) })).run(session).await;
        }
        if session.global.node.is_some() {
            return Err(Failure::Usage("a rebalance applies to the whole cluster: leave out --node".into()));
        }
        let mut api = Api::connect(&session.global).await?;
        let sights = Sights::gather(&mut api).await?;
        match self {
            Self::Plan(thresholds) => {
                print_plan(session, &thresholds.plan(&sights)?, false)?;
                sights.complete()
            }
            Self::Start { thresholds, rate, .. } => start(session, &mut api, &sights, &thresholds, rate).await,
            Self::Status => {
                status(session, &sights)?;
                sights.complete()
            }
            Self::Stop => stop(session, &mut api, &sights).await,
        }
    }
}

#[derive(Serialize)]
struct Plan<'a> {
    moves: &'a [Move],
    started: bool,
}

fn print_plan(session: &mut Session<'_>, moves: &[Move], started: bool) -> Result<(), Failure> {
    if session.global.output == Format::Json {
        return json(session.out, &Plan { moves, started });
    }
    if moves.is_empty() {
        return Ok(writeln!(session.out, "no node has too many clients")?);
    }
    let mut table = session.table(&["FROM", "TO", "CLIENTS"]);
    for one in moves {
        table.push(vec![one.from.clone(), one.to.clone(), one.clients.to_string()])?;
    }
    table.flush()
}

async fn start(
    session: &mut Session<'_>,
    api: &mut Api,
    sights: &Sights,
    thresholds: &Thresholds,
    rate: Option<u32>,
) -> Result<(), Failure> {
    if sights.nodes.iter().any(|(_, sight)| is_shedding(sight)) {
        return Err(Failure::Failed("Rebalance is already enabled".into()));
    }
    sights.complete()?; // a silent node may have too many clients, or already be moving some
    let moves = thresholds.plan(sights)?;
    if session.global.output == Format::Table {
        print_plan(session, &moves, false)?;
    }
    let mut done: Vec<&str> = Vec::new();
    for from in moves.iter().map(|one| one.from.as_str()) {
        if done.contains(&from) {
            continue;
        }
        done.push(from);
        let own = || moves.iter().filter(|one| one.from == from);
        let to: Vec<String> = own().map(|one| one.to.clone()).collect();
        let order = DrainOrder {
            what: What::Start.into(),
            rate: rate.unwrap_or(0),
            references: moving::references(&sights.others(from, &to)?),
            clients: own().map(|one| one.clients).sum(),
            ..DrainOrder::default()
        };
        if let Err(failure) = moving::order(api, from, order).await {
            // If one part fails, stop all: a partial plan creates another imbalance.
            for (node, why) in stop_all(api, &done).await.1 {
                writeln!(session.err, "{} may still be moving clients: {why}", printable(&node))?;
            }
            return Err(failure);
        }
    }
    match session.global.output {
        Format::Json => print_plan(session, &moves, !moves.is_empty()),
        Format::Table if moves.is_empty() => Ok(()),
        Format::Table => Ok(writeln!(session.out, "Rebalance started")?),
    }
}

fn is_shedding(sight: &Sight) -> bool {
    sight.drain.as_ref().is_some_and(|drain| drain.state == "shedding")
}

fn status(session: &mut Session<'_>, sights: &Sights) -> Result<(), Failure> {
    let row = |(name, sight): &(String, Sight)| DrainRow::new(name, sight.drain.clone().unwrap_or_default());
    let rows: Vec<DrainRow> = sights.nodes.iter().map(row).collect();
    if session.global.output == Format::Json {
        return json(session.out, &rows);
    }
    let mut table = session.table(DrainRow::COLUMNS);
    for row in rows {
        table.push(row.cells())?;
    }
    table.flush()
}

async fn stop(session: &mut Session<'_>, api: &mut Api, sights: &Sights) -> Result<(), Failure> {
    let shedding: Vec<&str> =
        sights.nodes.iter().filter(|(_, sight)| is_shedding(sight)).map(|(name, _)| name.as_str()).collect();
    if shedding.is_empty() {
        sights.complete()?;
        return Err(Failure::Failed("Rebalance is already disabled".into()));
    }
    let (stopped, failed) = stop_all(api, &shedding).await;
    let done = failed.into_iter().next().map_or_else(|| sights.complete(), |(_, why)| Err(why));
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
        match moving::order(api, node, order).await {
            Ok(_) => stopped.push((*node).to_owned()),
            Err(why) => failed.push(((*node).to_owned(), why)),
        }
    }
    (stopped, failed)
}
