//! Live traces in the dashboard, with the same requests as `brokerctl trace`. They end automatically. If there are too
//! many lines, some are omitted, and the page says so.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use bytes::Bytes;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::trace_field::Value as Field;
use proto::admin::trace_order::What;
use proto::admin::{TraceLine, TraceOrder};
use serde::Serialize;
use serde_json::{Map, Value};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::answer::{self, Answer, ApiError};
use super::call::Call;
use super::node::{Node, PollResult, poll_nodes};

const MAX_DURATION: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Limit for the lines of one poll, which gives 1,000 per second.
const MAX_LINES: usize = 250;
/// The timeout for each node in one poll.
const TIMEOUT_MS: u32 = 2000;
/// A node ends its part of an unread trace after this time.
const IDLE_TIMEOUT_MS: u64 = 10_000;
pub(super) const MAX_TRACES: usize = 8;

pub(super) const PARAMS: &[&str] = &["client", "user", "topic", "address", "payload"];

#[derive(Default, Serialize)]
struct Batch {
    lines: Vec<Map<String, Value>>,
    /// Lines omitted here or by a node.
    lost: u64,
    /// Nodes without a trace, with the reasons.
    silent: Vec<(String, String)>,
    left: u64,
}

/// `GET /trace`: server-sent events.
pub(super) async fn stream(node: &Arc<Node>, call: &Call) -> Result<Answer, ApiError> {
    let mut wanted = Vec::new();
    for kind in &PARAMS[..4] {
        wanted.extend(call.param(kind)?.map(|value| ((*kind).to_owned(), value.to_owned())));
    }
    let Ok([(kind, value)]) = <[_; 1]>::try_from(wanted) else {
        return Err(ApiError::bad_param("a trace needs exactly one of `client`, `user`, `topic` and `address`"));
    };
    let payload = call.flag("payload")?.unwrap_or(false);
    let Ok(place) = node.trace_permits.clone().try_acquire_owned() else {
        let why = format!("the limit of {MAX_TRACES} traces is reached on this node: end one, or use another node");
        return Err(ApiError::unavailable("BUSY", why));
    };
    let mut number = [0; 8];
    let _ = SystemRandom::new().fill(&mut number); // only distinguishes traces of different pages
    let name = format!("page:{kind}:{value}#{}", u64::from_ne_bytes(number));
    let order = TraceOrder {
        what: What::Read.into(),
        name,
        kind,
        value,
        payload,
        lines: MAX_DURATION.as_secs() * 1000,
        unread_ms: IDLE_TIMEOUT_MS,
        ..TraceOrder::default()
    };
    let mut trace = Trace { order, after: HashMap::new(), pending: Vec::new(), ends: Instant::now() + MAX_DURATION };
    // The first poll detects invalid values, which need a normal error response.
    let first = trace.poll(node).await;
    if let (true, Some((_, why))) = (trace.after.is_empty(), first.silent.first()) {
        return Err(ApiError::bad_request(why.clone()));
    }
    let (events, body) = mpsc::channel::<Bytes>(4);
    let node = node.clone();
    tokio::spawn(brokerd_base::boxed(async move {
        let _place = place;
        let mut round = first;
        // Wait for a slow reader. The nodes drop old lines meanwhile.
        while events.send(event(&round)).await.is_ok() && trace.ends > Instant::now() {
            tokio::select! {
                () = events.closed() => break,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
            round = trace.poll(&node).await;
        }
        let forget = TraceOrder { what: What::Forget.into(), name: trace.order.name, ..TraceOrder::default() };
        poll_nodes(&node, Question::Trace(forget), TIMEOUT_MS).await; // otherwise the nodes end it later
        let _ = events.send(Bytes::from_static(b"event: end\ndata: {}\n\n")).await;
    }));
    Ok(answer::event_stream(body))
}

fn event(round: &Batch) -> Bytes {
    format!("data: {}\n\n", serde_json::to_string(round).unwrap_or_default()).into()
}

struct Trace {
    order: TraceOrder,
    /// The last line read from each node.
    after: HashMap<String, u64>,
    /// Lines that wait for older ones from other nodes.
    pending: Vec<(String, TraceLine)>,
    ends: Instant,
}

impl Trace {
    /// Reads the next lines of all nodes, sorted by time.
    async fn poll(&mut self, node: &Node) -> Batch {
        let left = self.ends.saturating_duration_since(Instant::now());
        let for_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
        let order = TraceOrder { after: self.after.clone(), for_ms, ..self.order.clone() };
        let (said, silent): PollResult = poll_nodes(node, Question::Trace(order), TIMEOUT_MS).await;
        let (mut until, mut round) = (u64::MAX, Batch { silent, left: left.as_secs(), ..Batch::default() });
        for (of, said) in said {
            let Reply::Traces(traces) = said else { continue };
            until = until.min(traces.until);
            round.lost += traces.lost;
            self.after.insert(of.clone(), traces.last);
            self.pending.extend(traces.lines.into_iter().map(|line| (of.clone(), line)));
        }
        self.pending.sort_by_key(|(_, line)| line.at);
        let due = self.pending.partition_point(|(_, line)| line.at < until);
        let mut due: Vec<_> = self.pending.drain(..due).collect();
        if due.len() > MAX_LINES {
            round.lost += (due.len() - MAX_LINES) as u64;
            due.truncate(MAX_LINES);
        }
        round.lines = due.into_iter().map(|(of, line)| line_json(of, line)).collect();
        round
    }
}

fn line_json(node: String, line: TraceLine) -> Map<String, Value> {
    let own = [("at", line.at.into()), ("node", node.into()), ("event", line.event.into())];
    let field = |field: proto::admin::TraceField| {
        let value = match field.value? {
            Field::Text(text) => text.into(),
            Field::Number(number) => number.into(),
            Field::Flag(flag) => flag.into(),
        };
        Some((field.name, value))
    };
    let own = own.into_iter().map(|(name, value): (&str, Value)| (name.to_owned(), value));
    own.chain(line.fields.into_iter().filter_map(field)).collect()
}
