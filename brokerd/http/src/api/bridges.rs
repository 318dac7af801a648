//! The bridges, each as reported by the node that runs it. EMQX's fields come first.

use brokerd_base::time::wall_millis;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{Bridge, Nothing};
use proto::lists::bridge_kind;
use serde::Serialize;
use serde_json::json;

use super::time::{Timestamp, nonzero};
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::{Node, Target, rows_with_nodes};

#[derive(Serialize)]
pub(crate) struct Row {
    #[serde(rename = "type")]
    kind: &'static str,
    name: String,
    enable: bool,
    status: &'static str,
    /// `None` if no node runs the bridge.
    node: Option<String>,
    address: String,
    since: Option<Timestamp>,
    reason: String,
    waiting: u64,
    sent: u64,
    received: u64,
    refused: u64,
    dropped: u64,
    /// The age of the oldest waiting message in seconds. `None` if no message waits.
    oldest: Option<u64>,
    /// Messages in the dead-letter queue.
    rejected: u64,
}

impl Row {
    fn new(node: String, bridge: Bridge) -> Self {
        let is_here = bridge.state != "elsewhere";
        Self {
            kind: bridge_kind(&bridge.address),
            name: bridge.name,
            enable: true,
            status: if bridge.state == "up" { "connected" } else { "disconnected" },
            node: is_here.then_some(node),
            address: bridge.address,
            since: nonzero(bridge.since),
            reason: bridge.why,
            waiting: bridge.waiting,
            sent: bridge.sent,
            received: bridge.received,
            refused: bridge.refused,
            dropped: bridge.dropped,
            oldest: (bridge.oldest > 0).then(|| wall_millis().saturating_sub(bridge.oldest) / 1000),
            rejected: bridge.rejected,
        }
    }
}

/// One row for each bridge, from the answers of all nodes. A bridge that two nodes run has both rows.
pub(crate) fn rows(said: Vec<(String, Reply)>) -> Vec<Row> {
    let mut rows: Vec<Row> = rows_with_nodes(said).into_iter().map(|(node, bridge)| Row::new(node, bridge)).collect();
    rows.sort_by_cached_key(|row| (row.name.clone(), row.node.is_none(), row.node.clone()));
    rows.dedup_by(|row, previous| row.name == previous.name && row.node.is_none());
    rows
}

pub(super) async fn list(node: &Node, _: &Call) -> Result<Answer, ApiError> {
    Ok(answer::ok(&rows(node.ask(Question::Bridges(Nothing {}), Target::All).await?)))
}

/// EMQX's exporter asks for these metrics, and gives up if they are missing.
pub(super) async fn metrics(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let rows = rows(node.ask(Question::Bridges(Nothing {}), Target::All).await?);
    let Some(row) = rows.iter().find(|row| format!("{}:{}", row.kind, row.name) == call.path_arg()) else {
        let why = format!("no bridge is called `{}`: write TYPE:NAME, as in mqtt:cloud", excerpt(call.path_arg()));
        return Err(ApiError::not_found("NOT_FOUND", why));
    };
    let metrics = json!({
        "success": row.sent,
        "received": row.received,
        "failed": row.refused,
        "dropped": row.dropped,
        "queuing": row.waiting,
    });
    Ok(answer::ok(&json!({ "metrics": metrics })))
}
