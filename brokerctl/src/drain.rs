//! Helpers for the commands that move clients between nodes: the members, the nodes that accept clients, and waiting
//! for a drain to end.

use std::time::Duration;

use proto::admin::drain_order::What;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Drain, DrainOrder, Nothing, QueryInventoryItem, Sight, Silent, query_reply, query_request};
use serde::Serialize;

use crate::api::{self, Api, GatheredAnswers, QueryScope};
use crate::failure::Failure;
use crate::session::CommandContext;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Polls between two lines of progress.
const POLLS_PER_LINE: u32 = 10;

/// Parses a rate such as `500` or `500/s`.
pub(crate) fn parse_rate(text: &str) -> Result<u32, String> {
    let number = text.strip_suffix("/s").unwrap_or(text);
    let rate = number.parse().map_err(|_| "a rate is a number of clients per second, as in 500/s")?;
    let why = "a rate must be from 1 to 1000000 clients per second";
    if (1..=1_000_000).contains(&rate) { Ok(rate) } else { Err(why.into()) }
}

#[derive(Default)]
pub(crate) struct NodeReports {
    pub(crate) local: String,
    pub(crate) nodes: Vec<(String, Sight)>,
    pub(crate) unresponsive: Vec<Silent>,
}

impl NodeReports {
    pub(crate) async fn gather(api: &mut Api) -> Result<Self, Failure> {
        let local = api.local_name().await?;
        let gathered = api.gather_from_all(Question::Sight(Nothing {})).await?;
        let unresponsive = gathered.unresponsive_nodes().to_vec();
        Ok(Self { local, nodes: gathered.into_node_reports(), unresponsive })
    }

    pub(crate) fn ensure_complete(&self) -> Result<(), Failure> {
        api::ensure_complete(self.unresponsive.clone())
    }

    /// Nodes other than `from` that accept clients. Only those named in `to`, if there are any.
    pub(crate) fn target_nodes(&self, from: &str, to: &[String]) -> Result<Vec<&(String, Sight)>, Failure> {
        let takes = |(name, sight): &&(String, Sight)| name != from && accepts_clients(sight);
        if to.is_empty() {
            return Ok(self.nodes.iter().filter(takes).collect());
        }
        let find = |wanted: &String| {
            let found = self.nodes.iter().filter(takes).find(|(name, _)| name == wanted);
            found.ok_or_else(|| Failure::NotFound(format!("there is no other member `{wanted}` that accepts clients")))
        };
        to.iter().map(find).collect()
    }
}

pub(crate) fn accepts_clients(sight: &Sight) -> bool {
    let is_open = sight.drain.as_ref().is_some_and(|drain| drain.state == "off" || drain.state == "shedding");
    is_open && sight.node.as_ref().is_some_and(|node| node.state == "started")
}

/// The server references of these nodes, which clients receive.
pub(crate) fn server_references(nodes: &[&(String, Sight)]) -> Vec<String> {
    let each = nodes.iter().map(|(_, sight)| sight.server_reference.clone());
    each.filter(|reference| !reference.is_empty()).collect()
}

pub(crate) fn connected(sight: &Sight) -> u64 {
    sight.count.as_ref().map_or(0, |count| count.connected)
}

/// `up`, or `up,draining` during a drain.
pub(crate) fn member_state(state: &str, drain: Option<&str>) -> String {
    match drain {
        None | Some("off") => state.to_owned(),
        Some(drain) => format!("{state},{drain}"),
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct DrainRow {
    pub(crate) node: String,
    pub(crate) state: String,
    pub(crate) moved: u64,
    /// `None` means all.
    pub(crate) wanted: Option<u64>,
    pub(crate) connected: u64,
    pub(crate) offline: u64,
    pub(crate) handed_over: u64,
    /// Clients per second.
    pub(crate) rate: u32,
    /// Milliseconds since 1970; 0 before the first drain.
    pub(crate) since: u64,
}

impl DrainRow {
    pub(crate) fn new(node: &str, drain: Drain) -> Self {
        let is_rebalance = drain.state == "shedding";
        Self {
            node: node.to_owned(),
            state: drain.state,
            moved: drain.moved,
            wanted: Some(drain.wanted).filter(|wanted| *wanted > 0 || is_rebalance),
            connected: drain.connected,
            offline: drain.offline,
            handed_over: drain.handed_over,
            rate: drain.rate,
            since: drain.since,
        }
    }

    pub(crate) const COLUMNS: &'static [&'static str] =
        &["NODE", "STATE", "MOVED", "WANTED", "CONNECTED", "OFFLINE", "HANDED OVER", "RATE"];

    pub(crate) fn cells(&self) -> Vec<String> {
        let wanted = self.wanted.map_or_else(|| "all".to_owned(), |wanted| wanted.to_string());
        let is_off = self.state == "off";
        vec![
            self.node.clone(),
            self.state.clone(),
            self.moved.to_string(),
            if is_off { String::new() } else { wanted },
            self.connected.to_string(),
            self.offline.to_string(),
            self.handed_over.to_string(),
            if is_off { String::new() } else { format!("{}/s", self.rate) },
        ]
    }
}

pub(crate) async fn send_order(api: &mut Api, node: &str, order: DrainOrder) -> Result<Drain, Failure> {
    match api.ask_one(node, Question::Drain(order)).await? {
        Answer::Drain(drain) if drain.error.is_empty() => Ok(drain),
        Answer::Drain(drain) => Err(Failure::Failed(format!("`{node}`: {}", drain.error))),
        _ => Err(Failure::unexpected()),
    }
}

/// Prints the progress until a node has no clients. If the wait is interrupted, the node continues its drain.
pub(crate) async fn wait(session: &mut CommandContext<'_>, api: &mut Api, node: &str) -> Result<Drain, Failure> {
    let status = || DrainOrder { what: What::Status.into(), ..DrainOrder::default() };
    let mut looks = 0_u32;
    loop {
        let drain = send_order(api, node, status()).await?;
        match drain.state.as_str() {
            "drained" => return Ok(drain),
            "off" => return Err(Failure::Failed(format!("the drain of `{node}` was stopped"))),
            _ => {}
        }
        if looks.is_multiple_of(POLLS_PER_LINE) {
            let (clients, sessions) = (drain.connected, drain.offline);
            if clients == 0 && drain.handed_over > 0 {
                writeln!(session.err, "{node}: {} offline sessions moved, {sessions} left", drain.handed_over)?;
            } else {
                writeln!(session.err, "{node}: {}, {} moved, {clients} left", drain.state, drain.moved)?;
            }
        }
        looks = looks.wrapping_add(1);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Names the selected items of a node's inventory. `None` if there are none.
pub(crate) async fn list_inventory(
    api: &mut Api,
    node: &str,
    is_selected: fn(&QueryInventoryItem) -> bool,
) -> Result<Option<String>, Failure> {
    let answer = api.query_if_supported(Some(node.to_owned()), query_request::Question::Inventory(Nothing {})).await?;
    let Some(query_reply::Answer::Inventory(inventory)) = answer else { return Ok(None) };
    let selected = inventory.items.into_iter().filter(is_selected);
    let names: Vec<String> = selected.map(|item| format!("{}: {}", item.name, item.count)).collect();
    Ok((!names.is_empty()).then(|| names.join(", ")))
}

/// Fails if a finished drain has left data that other nodes should have.
pub(crate) async fn ensure_handed_over(api: &mut Api, node: &str) -> Result<(), Failure> {
    match list_inventory(api, node, |item| item.fails_drain).await? {
        None => Ok(()),
        Some(left) => Err(Failure::Failed(format!(
            "`{node}` still has data that no other node has taken ({left}): check with `brokerctl status` that the \
             other nodes are up, not drained and not full. The node keeps trying until `brokerctl node undrain`"
        ))),
    }
}

pub(crate) fn target_node(session: &CommandContext<'_>, sights: &NodeReports) -> String {
    session.global.node.clone().unwrap_or_else(|| sights.local.clone())
}

impl Api {
    pub(crate) async fn local_name(&mut self) -> Result<String, Failure> {
        match self.ask_local(Question::Node(Nothing {})).await? {
            Answer::Node(node) => Ok(node.name),
            _ => Err(Failure::unexpected()),
        }
    }

    /// Asks all members, regardless of `--node`.
    pub(crate) async fn gather_from_all(&mut self, question: Question) -> Result<GatheredAnswers, Failure> {
        self.ask_with_target_node(None, QueryScope::Cluster, question).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_parses_with_or_without_unit() {
        assert_eq!((parse_rate("500"), parse_rate("7/s")), (Ok(500), Ok(7)));
        for wrong in ["", "0", "-1", "5/m", "1000001"] {
            assert!(parse_rate(wrong).is_err(), "{wrong} was taken");
        }
    }
}
