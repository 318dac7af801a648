//! What all traces have in common: their limits, their kinds, and the question to the nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use proto::admin::TraceOrder;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::trace_order::What;

use super::list::{TraceRow, merge_row};
use crate::api::{Api, GatheredAnswers, QueryScope};
use crate::args::duration;
use crate::failure::Failure;
use crate::time::millis;

/// The limits of a trace.
#[derive(Debug, Args)]
pub(crate) struct Limits {
    /// Stop after this time, such as 30s or 2h; at most a day
    #[arg(long = "for", value_name = "TIME", default_value = "10m", value_parser = duration)]
    pub(super) lasts: Duration,
    /// Stop after this many lines
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    lines: u64,
    /// Show the first 1024 bytes of each payload
    #[arg(long)]
    payload: bool,
}

/// Also accepts the words of `emqx_ctl`.
pub(super) fn canonical_kind(word: &str) -> &str {
    match word {
        "clientid" => "client",
        "username" => "user",
        "ip_address" => "address",
        other => other,
    }
}

impl Limits {
    pub(super) fn order(&self, what: What, kind: &str, value: &str) -> TraceOrder {
        TraceOrder {
            what: what.into(),
            name: format!("{kind}:{value}"),
            kind: kind.into(),
            value: value.into(),
            payload: self.payload,
            for_ms: millis(self.lasts),
            lines: self.lines,
            ..TraceOrder::default()
        }
    }
}

/// Traces by name, and the nodes that did not answer.
pub(super) type TraceRows = (BTreeMap<String, TraceRow>, GatheredAnswers);

/// Asks all nodes and merges their traces by name.
pub(super) async fn query_traces(api: &mut Api, order: TraceOrder) -> Result<TraceRows, Failure> {
    let mut gathered = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::Trace(order)).await?;
    let mut rows = BTreeMap::new();
    for (node, answer) in std::mem::take(&mut gathered.answers) {
        let Answer::Traces(traces) = answer else { return Err(Failure::unexpected()) };
        traces.rows.into_iter().for_each(|trace| merge_row(&mut rows, &node, trace));
    }
    Ok((rows, gathered))
}
