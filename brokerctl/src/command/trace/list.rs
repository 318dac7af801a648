use std::collections::BTreeMap;

use proto::admin::Trace;
use serde::Serialize;

use crate::args::Format;
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use crate::time::rfc3339;

const COLUMNS: &[&str] = &["NAME", "STATE", "NODES", "LINES", "LOST", "UNTIL"];

#[derive(Debug, Default, Serialize)]
pub(super) struct TraceRow {
    name: String,
    kind: String,
    value: String,
    running: bool,
    nodes: Vec<String>,
    lines: u64,
    bytes: u64,
    lost: u64,
    /// Milliseconds since 1970.
    since: u64,
    until: u64,
}

pub(super) fn merge_row(rows: &mut BTreeMap<String, TraceRow>, node: &str, trace: Trace) {
    let row = rows.entry(trace.name.clone()).or_insert_with(|| TraceRow {
        name: trace.name,
        kind: trace.kind,
        value: trace.value,
        since: trace.since,
        ..TraceRow::default()
    });
    row.running |= trace.is_running;
    row.nodes.push(node.to_owned());
    row.lines += trace.lines;
    row.bytes += trace.bytes;
    row.lost += trace.lost;
    row.since = row.since.min(trace.since);
    row.until = row.until.max(trace.until);
}

pub(super) fn print(session: &mut CommandContext<'_>, rows: BTreeMap<String, TraceRow>) -> Result<(), Failure> {
    let rows: Vec<_> = rows.into_values().collect();
    if session.global.output == Format::Json {
        return json(session.out, &rows);
    }
    if rows.is_empty() {
        writeln!(session.err, "no traces: `brokerctl trace client ID` traces a client")?;
    }
    let mut table = session.table(COLUMNS);
    for row in rows {
        let state = if row.running { "running" } else { "ended" };
        let (lines, lost) = (row.lines.to_string(), row.lost.to_string());
        table.push(vec![row.name, state.into(), row.nodes.join(","), lines, lost, rfc3339(row.until)])?;
    }
    table.flush()
}
