//! This node's answers about traces, and about temporary log levels.

use std::time::Duration;

use brokerd_base::telemetry;
use brokerd_base::trace::{self, Detail, Line, Subject, Trace, TraceOptions, Traces, Value};
use proto::admin as wire;
use proto::admin::node_answer::Answer;
use proto::admin::trace_order::What;
use proto::admin::{NodeAnswer, trace_field};

use super::answer::{refusal, single_page};

const MAX_DURATION: Duration = Duration::from_secs(24 * 3600);
const MAX_LINES: u64 = 1_000_000;
/// Names contain a client id of up to 65,535 bytes.
const MAX_NAME: usize = 66_000;
const LOG_PREFIX: &str = "log:";

pub(super) fn answer(traces: &Traces, node: &str, order: &wire::TraceOrder) -> NodeAnswer {
    let answered = match order.what() {
        What::List => Ok(list_traces(traces)),
        What::Start => start(traces, order).map(|trace| single_trace(&trace)),
        What::Read => read(traces, node, order),
        What::Stop | What::Forget => {
            let stopped = traces.stop(&order.name, order.what() == What::Forget);
            Ok(wire::Traces { rows: stopped.iter().map(|trace| row(trace)).collect(), ..wire::Traces::default() })
        }
    };
    answered.map_or_else(|why| refusal(&why), |traces| single_page(Answer::Traces(traces)))
}

/// Changes and lists temporary log levels.
pub(super) fn handle_log_level(traces: &Traces, order: &wire::LogOrder) -> NodeAnswer {
    let raised = if order.level.is_empty() { Ok(()) } else { raise_level(traces, order) };
    let filter = match raised.and_then(|()| telemetry::set_filter("")) {
        Ok(filter) => filter,
        Err(why) => return refusal(&why),
    };
    let of_room = |one: telemetry::Raised| wire::LogMore { what: one.target, level: one.level, until: one.until };
    let of_client = |trace: &Trace| {
        let (subject, level) = (trace.subject(), if trace.log()? == Detail::Packets { "trace" } else { "debug" });
        let what = format!("{} {}", subject.kind(), subject.value());
        Some(wire::LogMore { what, level: level.into(), until: trace.times().1 })
    };
    let clients = traces.list();
    let clients = clients.iter().filter(|trace| trace.is_running()).filter_map(|trace| of_client(trace));
    let rooms = telemetry::raised().into_iter().filter(|one| one.target != trace::LOG_TARGET); // shown by client
    let rows = rooms.map(of_room).chain(clients).collect();
    single_page(Answer::LogsMore(wire::LogsMore { filter, rows }))
}

fn raise_level(traces: &Traces, order: &wire::LogOrder) -> Result<(), String> {
    let lasts = clamp_duration(order.for_ms);
    if order.kind.is_empty() {
        telemetry::raise_level(&order.room, &order.level, lasts)?;
    } else {
        let log = match order.level.as_str() {
            "debug" => Some(Detail::Story),
            "trace" => Some(Detail::Packets),
            "off" => None,
            other => {
                return Err(format!("`{other}` is not a valid level for a {}: use debug, trace or off", order.kind));
            }
        };
        let subject = Subject::parse(&order.kind, &order.value)?;
        let name = format!("{LOG_PREFIX}{} {}", subject.kind(), subject.value());
        traces.stop(&name, true);
        if log.is_none() {
            return Ok(());
        }
        traces.start(TraceOptions { name, subject, has_payload: false, lasts, lines: u64::MAX, unread: None, log })?;
        telemetry::raise_level(trace::LOG_TARGET, "info", lasts)?; // overrides `log.filter`
    }
    tokio::spawn(brokerd_base::boxed(async move {
        tokio::time::sleep(lasts).await;
        telemetry::expire_levels();
    }));
    Ok(())
}

fn clamp_duration(millis: u64) -> Duration {
    Duration::from_millis(millis).clamp(Duration::from_secs(1), MAX_DURATION)
}

fn list_traces(traces: &Traces) -> wire::Traces {
    let rows = traces.list().iter().filter(|trace| trace.log().is_none()).map(|trace| row(trace)).collect();
    wire::Traces { rows, ..wire::Traces::default() }
}

fn start(traces: &Traces, order: &wire::TraceOrder) -> Result<std::sync::Arc<Trace>, String> {
    if order.name.is_empty() || order.name.len() > MAX_NAME || order.name.starts_with(LOG_PREFIX) {
        return Err(format!(
            "the name of a trace must have 1 to {MAX_NAME} bytes, and must not begin with {LOG_PREFIX}"
        ));
    }
    let unread = Some(Duration::from_millis(order.unread_ms)).filter(|time| !time.is_zero());
    traces.start(TraceOptions {
        name: order.name.clone(),
        subject: Subject::parse(&order.kind, &order.value)?,
        has_payload: order.payload,
        lasts: clamp_duration(order.for_ms),
        lines: order.lines.clamp(1, MAX_LINES),
        unread,
        log: None,
    })
}

fn read(traces: &Traces, node: &str, order: &wire::TraceOrder) -> Result<wire::Traces, String> {
    let trace = match traces.find(&order.name) {
        Some(trace) => trace,
        None if order.kind.is_empty() => return Ok(wire::Traces::default()),
        None => start(traces, order)?,
    };
    let page = trace.read(order.after.get(node).copied().unwrap_or(0));
    let trace::Page { lines, last, lost, has_more, until } = page;
    let lines = lines.into_iter().map(line).collect();
    Ok(wire::Traces { lines, last, lost, has_more, until, ..single_trace(&trace) })
}

fn single_trace(trace: &Trace) -> wire::Traces {
    wire::Traces { rows: vec![row(trace)], ..wire::Traces::default() }
}

fn row(trace: &Trace) -> wire::Trace {
    let ((since, until), (lines, bytes, lost)) = (trace.times(), trace.figures());
    wire::Trace {
        name: trace.name().into(),
        kind: trace.subject().kind().into(),
        value: trace.subject().value().into(),
        is_running: trace.is_running(),
        lines,
        bytes,
        lost,
        since,
        until,
    }
}

fn line(line: Line) -> wire::TraceLine {
    let field = |(name, value): (&str, Value)| {
        let value = match value {
            Value::Text(text) => trace_field::Value::Text(text),
            Value::Number(number) => trace_field::Value::Number(number),
            Value::Flag(is_so) => trace_field::Value::Flag(is_so),
        };
        wire::TraceField { name: name.into(), value: Some(value) }
    };
    wire::TraceLine { at: line.at, event: line.event.into(), fields: line.fields.into_iter().map(field).collect() }
}
