//! The recent connects, disconnects and refused logins of a client.

use std::io::Write;

use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryClientEvent, QueryClientEvents};
use serde_json::{Value, json};

use crate::api::Api;
use crate::failure::Failure;
use crate::output::paragraph;
use crate::text::{non_empty, wrapped};
use crate::time::rfc3339;
use files::words::printable;

/// `None` if the node cannot answer. The caller's other output is still useful.
pub(crate) async fn fetch(api: &mut Api, client_id: &str) -> Option<QueryClientEvents> {
    match api.query(Some(String::new()), Question::ClientEvents(client_id.to_owned())).await {
        Ok(Answer::ClientEvents(events)) => Some(events),
        _ => None,
    }
}

fn to_json(row: &QueryClientEvent) -> Value {
    json!({
        "at": row.at,
        "event": row.event,
        "count": row.count,
        "node": row.node,
        "address": row.address,
        "listener": row.listener,
        "cause": non_empty(&row.cause),
        "reason": row.reason,
    })
}

/// The fields that `clients show` gets.
pub(super) fn json_fields(events: &QueryClientEvents) -> [(&'static str, Value); 3] {
    let missing = events.missing_nodes.iter().map(|it| json!({ "node": it.node, "reason": it.text }));
    [
        ("events", events.rows.iter().map(to_json).collect()),
        ("events_complete_since", events.complete_since.into()),
        ("events_missing_nodes", missing.collect()),
    ]
}

pub(super) fn print(out: &mut dyn Write, events: &QueryClientEvents) -> Result<(), Failure> {
    writeln!(out, "Recent connections:")?;
    for row in &events.rows {
        let times = if row.count > 1 { format!(" {} times", row.count) } else { String::new() };
        let from = if row.address.is_empty() { String::new() } else { format!(" from {}", printable(&row.address)) };
        let node = printable(&row.node);
        writeln!(out, "  {}  {}{times} on {node}{from}", rfc3339(row.at), printable(&row.event))?;
        let reason = if row.cause.is_empty() { row.reason.clone() } else { format!("{}: {}", row.cause, row.reason) };
        for line in wrapped(&printable(&reason), 76) {
            writeln!(out, "    {line}")?;
        }
    }
    print_coverage(out, events)
}

pub(super) fn print_coverage(out: &mut dyn Write, events: &QueryClientEvents) -> Result<(), Failure> {
    if events.complete_since > 0 {
        let extent = if events.rows.is_empty() { "No connection is recorded" } else { "This list is complete" };
        writeln!(out, "{extent} since {}.", rfc3339(events.complete_since))?;
    }
    for missing in &events.missing_nodes {
        paragraph(out, &format!("The events of {} are missing: {}.", missing.node, missing.text))?;
    }
    Ok(())
}
