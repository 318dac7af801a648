//! Counters and gauges, with EMQX's names where the meaning is the same.

use std::collections::BTreeMap;

use proto::admin::Nothing;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use serde_json::{Map, Value};

use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::{Node, Target};

/// Metrics that EMQX has under several names, or under a different name: EMQX's name and ours.
const ALIASES: &[(&str, &str)] = &[
    ("channels.count", "connections.count"),
    ("suboptions.count", "subscriptions.count"),
    ("subscribers.count", "subscriptions.count"),
    ("client.connect", "packets.connect.received"),
    ("client.connack", "packets.connack.sent"),
    ("client.subscribe", "packets.subscribe.received"),
    ("client.unsubscribe", "packets.unsubscribe.received"),
];

pub(super) async fn stats(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    cluster_values(node, call, Question::Stats(Nothing {})).await
}

pub(super) async fn metrics(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    cluster_values(node, call, Question::Metrics(Nothing {})).await
}

/// The metrics of each node, or their sum with `aggregate=true`.
async fn cluster_values(node: &Node, call: &Call, question: Question) -> Result<Answer, ApiError> {
    let is_sum = call.flag("aggregate")?.unwrap_or(false);
    let answers = node.ask(question, Target::All).await?;
    let of_nodes = answers.into_iter().filter_map(|(of, said)| Some((of, with_aliases(said)?)));
    if is_sum {
        let mut sum: BTreeMap<String, u64> = BTreeMap::new();
        for (name, value) in of_nodes.flat_map(|(_, numbers)| numbers) {
            let so_far = sum.entry(name).or_default();
            *so_far = so_far.saturating_add(value);
        }
        return Ok(answer::ok(&sum));
    }
    let rows = of_nodes.map(|(of, numbers)| {
        let mut row: Map<String, Value> = numbers.into_iter().map(|(name, value)| (name, value.into())).collect();
        row.insert("node".into(), of.into());
        Value::Object(row)
    });
    Ok(answer::ok(&rows.collect::<Vec<_>>()))
}

/// The metrics of one node. As in EMQX, the node's name is omitted.
async fn node_values(node: &Node, call: &Call, question: Question) -> Result<Answer, ApiError> {
    let answers = node.ask(question, Target::One(call.path_arg())).await?;
    let numbers = answers.into_iter().flat_map(|(_, said)| with_aliases(said).unwrap_or_default());
    Ok(answer::ok(&numbers.collect::<BTreeMap<String, u64>>()))
}

pub(super) async fn stats_of_node(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    node_values(node, call, Question::Stats(Nothing {})).await
}

pub(super) async fn metrics_of_node(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    node_values(node, call, Question::Metrics(Nothing {})).await
}

/// The metrics in an answer, including their aliases.
fn with_aliases(said: Reply) -> Option<Vec<(String, u64)>> {
    let Reply::Numbers(numbers) = said else { return None };
    let all = numbers.numbers.into_iter().flat_map(|number| {
        let others: Vec<_> = aliases(&number.name).map(|name| (name.to_owned(), number.value)).collect();
        others.into_iter().chain([(number.name, number.value)])
    });
    Some(all.collect())
}

/// EMQX's other names for one of our metrics.
pub(super) fn aliases(own: &str) -> impl Iterator<Item = &'static str> {
    ALIASES.iter().filter(move |(_, name)| *name == own).map(|(theirs, _)| *theirs)
}
