//! Which clients, offline sessions and bridges have to move, so that all nodes have about the same number.

use std::collections::BTreeMap;

use proto::admin::{Bridge, Sight};
use serde::Serialize;

use crate::drain::{self, NodeReports};
use crate::failure::Failure;

#[derive(Debug, clap::Args)]
pub(crate) struct Thresholds {
    /// Threshold for moving clients off a node, as a multiple of the average client count
    #[arg(long, default_value_t = 1.1, value_name = "TIMES", value_parser = parse_relative, alias = "rel-conn-threshold")]
    relative: f64,
    /// Move clients only off nodes that have this many clients more than the average
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "CLIENTS", alias = "abs-conn-threshold")]
    absolute: u32,
    /// Move clients only between these members [default: all]
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    nodes: Vec<String>,
}

impl Thresholds {
    /// The clients to move between the chosen members.
    pub(super) fn plan(&self, sights: &NodeReports) -> Result<Vec<ClientMove>, Failure> {
        Ok(plan(self.members(sights)?.iter().map(|(name, sight)| (&**name, drain::connected(sight))).collect(), self))
    }

    /// The offline sessions and bridges to move. `bridges` has the bridges of each node.
    pub(super) fn transfers(
        &self,
        sights: &NodeReports,
        bridges: &[(String, Vec<Bridge>)],
    ) -> Result<Vec<SessionTransfer>, Failure> {
        let counts = offline_counts(self.members(sights)?);
        let bridges: Vec<_> = bridges.iter().filter(|(node, _)| counts.iter().any(|(name, _)| name == node)).collect();
        let mut all = BTreeMap::<(String, String), (u64, Vec<String>)>::new();
        for ClientMove { from, to, clients } in plan(counts, self) {
            all.entry((from, to)).or_default().0 = clients;
        }
        for (from, to, name) in spread_bridges(&bridges) {
            all.entry((from.to_owned(), to.to_owned())).or_default().1.push(name.to_owned());
        }
        Ok(all
            .into_iter()
            .map(|((from, to), (sessions, bridges))| SessionTransfer { from, to, sessions, bridges })
            .collect())
    }

    fn members<'s>(&self, sights: &'s NodeReports) -> Result<Vec<&'s (String, Sight)>, Failure> {
        let mut nodes = split_names(&self.nodes);
        nodes.sort();
        nodes.dedup();
        if nodes.len() == 1 {
            return Err(Failure::Usage("clients can only move between members: give --nodes two or more".into()));
        }
        sights.target_nodes("", &nodes)
    }
}

/// Splits lists that are separated by spaces, as in `emqx_ctl`.
pub(super) fn split_names(given: &[String]) -> Vec<String> {
    // An empty name remains, and is refused later. Without it, the command would apply to all members.
    given.iter().flat_map(|names| names.trim().split(' ')).map(str::to_owned).collect()
}

fn parse_relative(text: &str) -> Result<f64, String> {
    let times: f64 = text.parse().map_err(|_| "must be a number, as in 1.1")?;
    if (1.0..=100.0).contains(&times) { Ok(times) } else { Err("must be from 1 to 100".into()) }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct ClientMove {
    pub(super) from: String,
    pub(super) to: String,
    pub(super) clients: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct SessionTransfer {
    pub(super) from: String,
    pub(super) to: String,
    /// Offline sessions.
    pub(super) sessions: u64,
    pub(super) bridges: Vec<String>,
}

/// The offline sessions of the nodes with a store of their own. Those in a database do not move.
fn offline_counts<'s>(nodes: impl IntoIterator<Item = &'s (String, Sight)>) -> Vec<(&'s str, u64)> {
    let count = |(name, sight): &'s (String, Sight)| {
        let is_own =
            sight.node.as_ref()?.store.as_ref().is_none_or(|store| matches!(&*store.backend, "memory" | "disk"));
        sight.count.as_ref().filter(|_| is_own).map(|count| (&**name, count.total.saturating_sub(count.connected)))
    };
    nodes.into_iter().filter_map(count).collect()
}

/// The node with far more offline sessions than the others, as after a failover, and their number.
pub(crate) fn overloaded_node(nodes: &[(String, Sight)]) -> Option<(String, u64)> {
    let counts = offline_counts(nodes.iter().filter(|(_, sight)| drain::accepts_clients(sight)));
    let from =
        plan(counts.clone(), &Thresholds { relative: 1.3, absolute: 500, nodes: Vec::new() }).into_iter().next()?.from;
    counts.into_iter().find(|(name, _)| *name == from).map(|(_, sessions)| (from, sessions))
}

/// Moves each bridge to the standby node with the fewest, if that evens them out. Returns (from, to, bridge name).
fn spread_bridges<'b>(nodes: &[&'b (String, Vec<Bridge>)]) -> Vec<(&'b str, &'b str, &'b str)> {
    let running = |node: usize| nodes[node].1.iter().filter(|bridge| bridge.state != "elsewhere");
    let (mut counts, mut moves) = (Vec::from_iter((0..nodes.len()).map(|node| running(node).count())), Vec::new());
    for (from, bridge) in (0..nodes.len()).flat_map(|node| running(node).map(move |bridge| (node, bridge))) {
        let standby = (0..nodes.len()).filter(|node| nodes[*node].1.iter().any(|it| it.name == bridge.name));
        if let Some(to) = standby.min_by_key(|node| counts[*node]).filter(|to| counts[*to] + 1 < counts[from]) {
            (counts[from], counts[to]) = (counts[from] - 1, counts[to] + 1);
            moves.push((&*nodes[from].0, &*nodes[to].0, &*bridge.name));
        }
    }
    moves
}

/// Moves clients from nodes above the average to nodes below it.
fn plan(mut counts: Vec<(&str, u64)>, thresholds: &Thresholds) -> Vec<ClientMove> {
    let nodes = counts.len() as u64;
    let total: u64 = counts.iter().map(|(_, clients)| clients).sum();
    if nodes < 2 {
        return Vec::new();
    }
    let (floor, ceiling) = (total / nodes, total.div_ceil(nodes));
    counts.sort_by(|a, b| b.1.cmp(&a.1).then(a.0.cmp(b.0)));
    let mut moves = Vec::new();
    let average = total as f64 / nodes as f64;
    let least = (average * thresholds.relative).max(average + f64::from(thresholds.absolute));
    let has_too_many = |clients: u64| clients > ceiling && clients as f64 > least;
    let mut room: Vec<(&str, u64)> =
        counts.iter().rev().filter(|(_, clients)| *clients < floor).map(|(name, n)| (*name, floor - n)).collect();
    for (from, clients) in counts.into_iter().filter(|(_, clients)| has_too_many(*clients)) {
        let mut excess = clients - ceiling;
        for (to, free) in &mut room {
            let clients = excess.min(*free);
            if clients > 0 {
                moves.push(ClientMove { from: from.to_owned(), to: (*to).to_owned(), clients });
                (excess, *free) = (excess - clients, *free - clients);
            }
        }
    }
    moves
}

#[cfg(test)]
mod tests {
    use proto::admin::{Count, Drain, NodeInfo};

    use super::*;

    fn node(name: &str, connected: u64, drain: &str) -> (String, Sight) {
        let sight = Sight {
            node: Some(NodeInfo { state: "started".into(), ..NodeInfo::default() }),
            count: Some(Count { connected, total: connected }),
            drain: Some(Drain { state: drain.into(), ..Drain::default() }),
            ..Sight::default()
        };
        (name.into(), sight)
    }
    fn reports(nodes: &[(String, Sight)]) -> NodeReports {
        NodeReports { nodes: nodes.to_vec(), ..NodeReports::default() }
    }
    fn moves_by(thresholds: &Thresholds, nodes: &[(String, Sight)]) -> Vec<(String, String, u64)> {
        let moves = thresholds.plan(&reports(nodes)).unwrap_or_default();
        moves.into_iter().map(|one| (one.from, one.to, one.clients)).collect()
    }
    fn moves(nodes: &[(String, Sight)]) -> Vec<(String, String, u64)> {
        moves_by(&Thresholds { relative: 1.1, absolute: 0, nodes: Vec::new() }, nodes)
    }
    fn row(from: &str, to: &str, clients: u64) -> (String, String, u64) {
        (from.into(), to.into(), clients)
    }

    #[test]
    fn bridges_move_only_to_configured_nodes() {
        let node = |name: &str, state: &str, bridges: &[&str]| {
            let bridge = |name: &&str| Bridge { name: (*name).into(), state: state.into(), ..Bridge::default() };
            (name.to_owned(), bridges.iter().map(bridge).collect())
        };
        let nodes =
            [node("a", "up", &["x", "y", "z"]), node("b", "elsewhere", &["y", "z"]), node("c", "elsewhere", &[])];
        assert_eq!(spread_bridges(&nodes.each_ref()), [("a", "b", "y")]);
    }

    #[test]
    fn excess_moves_to_nodes_below_average() {
        let nodes = [node("a", 90, "off"), node("b", 0, "off"), node("c", 0, "off")];
        assert_eq!(moves(&nodes), [row("a", "c", 30), row("a", "b", 30)]);
        let nodes = [node("a", 70, "off"), node("b", 50, "off"), node("c", 0, "off")];
        assert_eq!(moves(&nodes), [row("a", "c", 30), row("b", "c", 10)]);
    }

    #[test]
    fn small_imbalance_is_ignored() {
        assert!(moves(&[node("a", 105, "off"), node("b", 95, "off")]).is_empty());
        assert!(moves(&[node("a", 2, "off"), node("b", 1, "off")]).is_empty(), "no better after it");
        assert!(moves(&[node("a", 9, "off")]).is_empty());
        assert!(moves(&[]).is_empty());
    }

    #[test]
    fn drained_node_is_excluded() {
        let nodes = [node("a", 100, "off"), node("b", 0, "drained"), node("c", 0, "off")];
        assert_eq!(moves(&nodes), [row("a", "c", 50)]);
    }

    #[test]
    fn chosen_nodes_and_small_excess_limit_the_plan() {
        let nodes = [node("a", 90, "off"), node("b", 30, "off"), node("c", 0, "off")];
        let by = |absolute, nodes: &str| Thresholds { relative: 1.1, absolute, nodes: vec![nodes.into()] };
        assert_eq!(moves_by(&by(0, "a b"), &nodes), [row("a", "b", 30)]);
        assert_eq!(moves_by(&by(29, "b a"), &nodes), [row("a", "b", 30)]);
        assert!(moves_by(&by(30, "a b"), &nodes).is_empty());
        assert!(matches!(by(0, "a").plan(&reports(&nodes)), Err(Failure::Usage(_))));
        assert!(matches!(by(0, "").plan(&reports(&nodes)), Err(Failure::Usage(_))));
        assert!(matches!(by(0, "a d").plan(&reports(&nodes)), Err(Failure::NotFound(_))));
    }
}
