use std::collections::BTreeMap;

use proto::admin::listener_order::What;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{Listener, ListenerOrder, Nothing};
use serde::Serialize;

use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::{Node, Target};

#[derive(Clone, Copy, Serialize)]
struct Status {
    running: bool,
    /// 0 means unlimited.
    max_connections: u64,
    current_connections: u64,
}

#[derive(Serialize)]
struct NodeStatus {
    node: String,
    bind: String,
    status: Status,
}

/// The listeners of all nodes with the same name.
#[derive(Serialize)]
struct Row {
    id: String,
    #[serde(rename = "type")]
    kind: String,
    name: String,
    bind: String,
    enable: bool,
    status: Status,
    node_status: Vec<NodeStatus>,
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let kind = call.param("type")?;
    let rows = rows(node).await?.into_values().filter(|row| kind.is_none_or(|kind| kind == row.kind));
    Ok(answer::ok(&rows.collect::<Vec<_>>()))
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let row = rows(node).await?.remove(call.path_arg());
    row.map(|row| answer::ok(&row)).ok_or_else(|| listener_not_found(call.path_arg()))
}

fn listener_not_found(id: &str) -> ApiError {
    ApiError::not_found("BAD_LISTENER_ID", format!("no node has a listener `{}`", excerpt(id)))
}

/// All listeners by id.
async fn rows(node: &Node) -> Result<BTreeMap<String, Row>, ApiError> {
    let mut rows = BTreeMap::new();
    for (of, listener) in node.rows(Question::Listeners(Nothing {}), Target::All).await? {
        add_to_rows(&mut rows, of, listener);
    }
    Ok(rows)
}

fn add_to_rows(rows: &mut BTreeMap<String, Row>, node: String, listener: Listener) {
    let (running, max_connections, current_connections) = (listener.running, listener.max_conns, listener.current_conn);
    let status = Status { running, max_connections, current_connections };
    let id = format!("{}:{}", listener.kind, listener.name);
    let row = rows.entry(id.clone()).or_insert_with(|| Row {
        id,
        kind: listener.kind,
        name: listener.name,
        bind: listener.listen_on.clone(),
        enable: true,
        status: Status { running: true, max_connections: 0, current_connections: 0 },
        node_status: Vec::new(),
    });
    row.status.running &= running;
    row.status.max_connections += max_connections;
    row.status.current_connections += current_connections;
    row.node_status.push(NodeStatus { node, bind: listener.listen_on, status });
}

pub(super) async fn start_or_stop(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (id, word) = (call.path_arg(), call.parts.get(1).map_or("", String::as_str));
    let what = match word {
        "start" => What::Start,
        "stop" => What::Stop,
        "restart" => What::Restart,
        _ => {
            let why = format!("the action must be start, stop or restart, not `{}`", excerpt(word));
            return Err(ApiError::not_found("NOT_FOUND", why));
        }
    };
    let order = ListenerOrder { id: id.to_owned(), what: what.into() };
    let mut is_found = false;
    for (of, said) in node.command(Question::Listener(order), Target::All)?.all().await? {
        let Reply::Ordered(ordered) = said else { continue };
        is_found |= ordered.is_found;
        if ordered.is_found && !ordered.why.is_empty() {
            return Err(ApiError::bad_request(format!("`{of}`: {}", ordered.why)));
        }
    }
    if is_found {
        return Ok(answer::with_bytes(hyper::StatusCode::OK, "application/json", ""));
    }
    Err(listener_not_found(id))
}
