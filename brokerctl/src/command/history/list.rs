//! Lists the histories.

use proto::admin::QueryHistory;
use serde_json::{Value, json};

use crate::args::Format;
use crate::failure::Failure;
use crate::output::{json, paragraph};
use crate::session::CommandContext;
use crate::text::non_empty;
use crate::time::rfc3339;

const NONE: &str = "No histories. Add one: brokerctl histories add air --topic 'sensors/#'";

pub(super) fn print(session: &mut CommandContext<'_>, all: &[QueryHistory]) -> Result<(), Failure> {
    if session.global.output == Format::Json {
        return json(session.out, &Vec::from_iter(all.iter().map(object)));
    }
    if all.is_empty() {
        paragraph(session.err, NONE)?;
    }
    session.table(&["NAME", "NODE", "MESSAGES", "FULL", "COMPLETE SINCE", "TOPICS"]).print(all.iter().map(cells))
}

fn topics(history: &QueryHistory) -> Vec<&str> {
    history.filters.iter().map(|it| it.filter.as_str()).collect()
}

fn object(history: &QueryHistory) -> Value {
    let time = |at: u64| (at > 0).then_some(at);
    json!({
        "name": history.name,
        "node": non_empty(&history.node),
        "topics": topics(history),
        "keep_seconds": history.keep_ms / 1000,
        "max_bytes": history.max_bytes,
        "messages": history.messages,
        "bytes": history.bytes,
        "complete_since": time(history.complete_since),
        "resumed_at": time(history.resumed_at),
    })
}

fn cells(history: &QueryHistory) -> Vec<String> {
    let percent = format!("{}%", history.bytes.saturating_mul(100) / history.max_bytes.max(1));
    let state = match non_empty(&history.node) {
        Some(node) => [node.to_owned(), history.messages.to_string(), percent, rfc3339(history.complete_since)],
        None => ["-", "-", "-", "unavailable"].map(str::to_owned),
    };
    let topics = if history.filters.is_empty() { "(stopped)".to_owned() } else { topics(history).join(" ") };
    [history.name.clone()].into_iter().chain(state).chain([topics]).collect()
}
