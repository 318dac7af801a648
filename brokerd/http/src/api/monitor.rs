//! The recent history of the cluster. Nodes without data are listed, and their values are missing, not 0.

use std::collections::{BTreeMap, BTreeSet};

use brokerd_base::time::wall_millis;
use brokerd_cluster::MemberState;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{History, HistoryQuestion, Nothing};
use serde::Serialize;
use serde_json::{Value, json};

use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::{Node, Target, poll_nodes};

const WEEK: u64 = 7 * 24 * 3600;
/// Limit for the values of a series in the dashboard.
const MAX_POINTS: u64 = 360;
const STEP_MS: u64 = 10_000;
/// The deadline for each node, in milliseconds.
const TIMEOUT_MS: u32 = 3000;

/// A metric of one node over time. Unknown values are `None`.
type Series = Vec<Option<f32>>;

#[derive(Serialize)]
struct NodeHistory {
    node: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    missing: String,
    /// Whether the node has left the cluster, so that missing data is no gap.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_left: bool,
    series: BTreeMap<String, Series>,
}

impl NodeHistory {
    fn without_data(node: String, why: &str) -> Self {
        Self { node, missing: why.to_owned(), has_left: false, series: BTreeMap::new() }
    }
}

struct ClusterHistory {
    from: u64,
    step: u64,
    nodes: Vec<NodeHistory>,
}

/// The last `seconds`, up to the last full ten seconds.
async fn fetch_history(node: &Node, seconds: u64) -> ClusterHistory {
    // Nodes write a row shortly after its time.
    let until = (wall_millis().saturating_sub(1000)) / STEP_MS * STEP_MS;
    let step = (seconds * 1000 / MAX_POINTS).next_multiple_of(STEP_MS).max(STEP_MS);
    // Align the steps, so that all callers get the same ones.
    let from = until.saturating_sub(seconds * 1000) / step * step;
    let question = HistoryQuestion { from, until, step_ms: step, of: String::new() };
    let (said, silent) = poll_nodes(node, Question::History(question.clone()), TIMEOUT_MS).await;
    let mut gone = BTreeSet::new();
    for (_, said) in &said {
        gone.extend(if let Reply::History(past) = said { past.others.clone() } else { Vec::new() });
    }
    let mut nodes: Vec<NodeHistory> = said.into_iter().filter_map(|(of, said)| parse_history(of, said, step)).collect();
    gone.retain(|of| nodes.iter().all(|told| told.node != *of));
    let members = node.asker.members();
    for of in gone {
        let question = HistoryQuestion { of: of.clone(), ..question.clone() };
        let has_left = !members.iter().any(|member| member.name == of);
        let past = merge_from_peers(of, poll_nodes(node, Question::History(question), TIMEOUT_MS).await.0, step);
        nodes.extend(past.map(|past| NodeHistory { has_left, ..past }));
    }
    nodes.extend(silent.into_iter().map(|(of, why)| NodeHistory::without_data(of, &why)));
    let down = members.into_iter().filter(|it| !it.is_self && it.state == MemberState::Down);
    nodes.extend(down.map(|it| NodeHistory::without_data(it.name, "it is down")));
    nodes.sort_by(|a, b| a.node.cmp(&b.node));
    nodes.dedup_by(|a, b| a.node == b.node);
    ClusterHistory { from, step, nodes }
}

/// The history of an unreachable node, as other nodes have recorded it. `None` without data for this time.
fn merge_from_peers(node: String, said: Vec<(String, Reply)>, step: u64) -> Option<NodeHistory> {
    let mut series: BTreeMap<String, Series> = BTreeMap::new();
    let is_it = |said: &Reply| matches!(said, Reply::History(past) if past.of == node);
    let of_node = said.into_iter().filter(|(_, said)| is_it(said));
    let lines = of_node.filter_map(|(_, said)| parse_history(node.clone(), said, step));
    for (name, line) in lines.flat_map(|of| of.series) {
        let known = series.entry(name).or_default();
        known.resize(line.len().max(known.len()), None);
        known.iter_mut().zip(line).for_each(|(known, value)| *known = known.or(value));
    }
    let is_known = series.values().flatten().any(Option::is_some);
    is_known.then(|| NodeHistory { series, ..NodeHistory::without_data(node, "") })
}

fn parse_history(node: String, said: Reply, step: u64) -> Option<NodeHistory> {
    let Reply::History(History { rows, step_ms, .. }) = said else { return None };
    if step_ms != step {
        return Some(NodeHistory::without_data(node, "it records other intervals, because it runs another version"));
    }
    let known = |value: f32| (!value.is_nan()).then_some(value);
    let series = rows.into_iter().map(|row| (row.name, row.values.into_iter().map(known).collect())).collect();
    Some(NodeHistory { series, ..NodeHistory::without_data(node, "") })
}

pub(super) async fn history(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let ClusterHistory { from, step, nodes } = fetch_history(node, seconds(call)?).await;
    Ok(answer::ok(&json!({ "from": from, "step": step, "nodes": nodes })))
}

fn seconds(call: &Call) -> Result<u64, ApiError> {
    let allowed = "a number of seconds from 60 to 604800";
    let seconds = call.parse_param("latest", allowed)?.unwrap_or(3600);
    if (60..=WEEK).contains(&seconds) {
        Ok(seconds)
    } else {
        Err(ApiError::bad_param(format!("`latest` must be {allowed}")))
    }
}

/// Every node has the same retained messages.
const RETAINED: &str = "retained.count";

/// Pairs of gauge names: EMQX's and ours.
const GAUGES: &[(&str, &str)] = &[
    ("connections", "connections.count"),
    ("live_connections", "live_connections.count"),
    ("subscriptions", "subscriptions.count"),
    ("topics", "topics.count"),
    ("retained_msg_count", RETAINED),
];

impl ClusterHistory {
    /// The sum of all known values. `None` if there are none.
    fn sum(&self, name: &str, at: usize) -> Option<f64> {
        let values = self.nodes.iter().filter_map(|of| (*of.series.get(name)?.get(at)?).map(f64::from));
        values.fold(None, |sum, value| Some(sum.unwrap_or(0.0) + value))
    }

    /// The number of nodes with a value for this time.
    fn nodes_with_value(&self, name: &str, at: usize) -> usize {
        let knows = |of: &&NodeHistory| of.series.get(name).and_then(|line| line.get(at)).is_some_and(Option::is_some);
        self.nodes.iter().filter(knows).count()
    }

    fn dropped_messages(&self, at: usize) -> Option<f64> {
        let of = |name| self.sum(name, at);
        let lost = of("messages.dropped")? - of("messages.dropped.no_subscribers")?;
        Some(lost + of("delivery.dropped")? - of("delivery.dropped.no_local")?)
    }

    fn len(&self) -> usize {
        let lines = self.nodes.iter().flat_map(|of| of.series.values());
        lines.map(Vec::len).max().unwrap_or(0)
    }
}

/// The known gauges of one time, with EMQX's names. Retained messages are averaged, not added, because every node has
/// them.
fn row(past: &ClusterHistory, at: usize) -> serde_json::Map<String, Value> {
    let mut row = serde_json::Map::new();
    for (name, own) in GAUGES {
        let nodes = if *own == RETAINED { past.nodes_with_value(own, at).max(1) } else { 1 };
        row.extend(past.sum(own, at).map(|sum| ((*name).to_owned(), json!((sum / nodes as f64).round() as u64))));
    }
    row
}

/// Current gauges, and the rates of the last ten seconds.
pub(super) async fn current_metrics(node: &Node, _: &Call) -> Result<Answer, ApiError> {
    let mut said = serde_json::Map::new();
    for (_, stats) in node.ask(Question::Stats(Nothing {}), Target::All).await? {
        let Reply::Numbers(numbers) = stats else { continue };
        for (name, own) in GAUGES {
            let value = numbers.numbers.iter().find(|number| number.name == *own).map_or(0, |number| number.value);
            let so_far = said.get(*name).and_then(Value::as_u64).unwrap_or(0);
            let is_shared = *own == RETAINED;
            said.insert((*name).to_owned(), json!(if is_shared { so_far.max(value) } else { so_far + value }));
        }
    }
    let past = fetch_history(node, 60).await;
    let known = |at: &usize| past.sum("messages.received", *at).is_some();
    let last = (0..past.len()).rev().find(known).unwrap_or(0);
    let rates = [
        ("received_msg_rate", past.sum("messages.received", last)),
        ("sent_msg_rate", past.sum("messages.sent", last)),
        ("dropped_msg_rate", past.dropped_messages(last)),
    ];
    // A new node has no rates yet, but scripts expect a number.
    said.extend(rates.map(|(name, rate)| (name.to_owned(), json!(rate.unwrap_or(0.0).round() as u64))));
    Ok(answer::ok(&said))
}

/// The same metrics over time, without unknown values.
pub(super) async fn monitor(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let past = fetch_history(node, seconds(call)?).await;
    let mut rows = Vec::new();
    for at in 0..past.len() {
        let Some(received) = past.sum("messages.received", at) else { continue };
        let mut said = row(&past, at);
        let seconds = past.step as f64 / 1000.0;
        let count = |rate: Option<f64>| json!((rate.unwrap_or(0.0) * seconds).round() as u64);
        said.insert("time_stamp".into(), json!(past.from + at as u64 * past.step));
        said.insert("received".into(), count(Some(received)));
        said.insert("sent".into(), count(past.sum("messages.sent", at)));
        said.insert("dropped".into(), count(past.dropped_messages(at)));
        rows.push(said);
    }
    Ok(answer::ok(&rows))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn missing_values_do_not_count_as_zero() {
        let line = |values: &[Option<f32>]| BTreeMap::from([("retained.count".to_owned(), values.to_vec())]);
        let of =
            |node: &str, values| NodeHistory { series: line(values), ..NodeHistory::without_data(node.into(), "") };
        let nodes = vec![of("b1", &[Some(4.0), None]), of("b2", &[Some(4.0), None])];
        let past = ClusterHistory { from: 0, step: STEP_MS, nodes };
        assert_eq!((past.sum("retained.count", 0), past.sum("retained.count", 1)), (Some(8.0), None));
        assert_eq!(row(&past, 0)["retained_msg_count"], 4);
        assert!(!row(&past, 1).contains_key("retained_msg_count") && past.sum("x", 0).is_none());
        let nodes = vec![of("b1", &[Some(4.0), Some(4.0)]), of("gone", &[Some(4.0), None])];
        let past = ClusterHistory { from: 0, step: STEP_MS, nodes };
        assert_eq!(
            (&row(&past, 0)["retained_msg_count"], &row(&past, 1)["retained_msg_count"]),
            (&json!(4), &json!(4))
        );
    }

    #[test]
    fn peer_records_merge_into_one_series() {
        let said = |of: &str, values: &[f32]| {
            let rows = vec![proto::admin::Series { name: "x".into(), values: values.to_vec() }];
            ("any".to_owned(), Reply::History(History { rows, step_ms: STEP_MS, of: of.into(), ..History::default() }))
        };
        let nan = f32::NAN;
        let all = vec![said("b", &[1.0, nan, nan]), said("b", &[nan, 2.0, nan]), said("", &[7.0, 7.0, 7.0])];
        let of = merge_from_peers("b".into(), all, STEP_MS).unwrap();
        assert_eq!(of.series["x"], [Some(1.0), Some(2.0), None]);
        assert!(
            merge_from_peers("b".into(), vec![said("b", &[nan])], STEP_MS).is_none(),
            "it was gone before that time"
        );
    }
}
