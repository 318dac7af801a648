//! What has happened to a client. This also answers for a client without a session.

use proto::admin::{QueryClientEvent, QueryClientSession};
use serde_json::{Value, json};

use super::time::{Timestamp, nonzero};
use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::Node;

fn optional(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

fn event(row: &QueryClientEvent) -> Value {
    json!({
        "at": Timestamp(row.at),
        "event": row.event,
        "count": row.count,
        "node": row.node,
        "address": row.address,
        "listener": row.listener,
        "cause": optional(&row.cause),
        "reason": row.reason,
    })
}

fn session(row: &QueryClientSession) -> Value {
    json!({
        "node": row.node,
        "user": row.user,
        "tenant": optional(&row.tenant),
        "mountpoint": optional(&row.mountpoint),
        "disconnect_cause": optional(&row.disconnect_cause),
        "disconnect_reason": optional(&row.disconnect_reason),
        "dropped": row.dropped,
        "last_dropped_at": nonzero(row.last_dropped_at),
        "last_dropped_topic": optional(&row.last_dropped_topic),
        "is_topic_of_newer": row.is_topic_of_newer,
    })
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let found = node.asker.client_events(call.path_arg()).await;
    let missing = found.missing_nodes.iter().map(|it| json!({ "node": it.node, "reason": it.text }));
    Ok(answer::ok(&json!({
        "data": Value::from_iter(found.rows.iter().map(event)),
        "complete_since": nonzero(found.complete_since),
        "missing_nodes": Value::from_iter(missing),
        "session": found.session.as_ref().map(session),
    })))
}
