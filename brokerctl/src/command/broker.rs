use std::collections::BTreeMap;
use std::io::Write;

use clap::Subcommand;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{NodeInfo, Nothing};
use serde::Serialize;

use super::status::{info, uptime};
use crate::args::Format;
use crate::failure::Failure;
use crate::output::{json, print_key_values};
use crate::session::CommandContext;
use crate::time;

/// Show a node's version and uptime, or cluster metrics
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl broker
  brokerctl broker stats
  brokerctl -o json broker metrics --node n1")]
pub(crate) struct Broker {
    #[command(subcommand)]
    what: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show gauges, such as sessions and retained messages
    ///
    /// The values are summed across all nodes. Data that is replicated to every node, such as
    /// retained messages, is counted once.
    #[command(after_help = "Example:
  brokerctl broker stats --node n1")]
    Stats,
    /// Show counters since startup, such as packets and drops
    ///
    /// The counters are summed across all nodes. Dropped messages are counted by reason.
    #[command(after_help = "Example:
  brokerctl broker metrics | grep dropped")]
    Metrics,
}

impl Broker {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let question = match self.what {
            None => return render(&info(session).await?, session.global.output, session.out),
            Some(Action::Stats) => Question::Stats(Nothing {}),
            Some(Action::Metrics) => Question::Metrics(Nothing {}),
        };
        let gathered = session.ask_cluster(question).await?;
        let sums = sum_metrics(gathered.answers.iter().map(|(_, answer)| answer))?;
        if session.global.csv {
            let mut table = session.table(&["NAME", "VALUE"]);
            sums.into_iter().try_for_each(|(name, value)| table.push(vec![name, value.to_string()]))?;
        } else {
            render_numbers(&sums, session.global.output, session.out)?;
        }
        gathered.ensure_complete()
    }

    pub(super) const fn has_rows(&self) -> bool {
        self.what.is_some()
    }
}

#[derive(Serialize)]
struct BrokerJson<'a> {
    node: &'a str,
    sysdescr: &'a str,
    version: &'a str,
    datetime: String,
    uptime: u64,
    generation: u64,
}

const PRODUCT_NAME: &str = "brokerd";

fn render(info: &NodeInfo, format: Format, out: &mut dyn Write) -> Result<(), Failure> {
    let datetime = time::rfc3339(info.now);
    if format == Format::Json {
        let NodeInfo { name: node, version, generation, .. } = info;
        let (sysdescr, generation) = (PRODUCT_NAME, *generation);
        return json(out, &BrokerJson { node, sysdescr, version, datetime, uptime: uptime(info), generation });
    }
    let lines = [
        ("sysdescr", PRODUCT_NAME.to_owned()),
        ("version", info.version.clone()),
        ("datetime", datetime),
        ("uptime", time::uptime(uptime(info))),
        ("node", info.name.clone()),
    ];
    print_key_values(out, lines)
}

/// Prefixes of metrics that must not be summed: replicated data, and each node's view of the cluster.
const NOT_ADDITIVE: [&str; 2] = ["retained.", "cluster.members."];

/// Sums the metrics of all nodes by name, as versions may differ in their metrics. Takes the maximum of
/// [`NOT_ADDITIVE`] metrics.
fn sum_metrics<'a>(answers: impl Iterator<Item = &'a Answer>) -> Result<BTreeMap<String, u64>, Failure> {
    let mut sums = BTreeMap::new();
    for answer in answers {
        let Answer::Numbers(numbers) = answer else {
            return Err(Failure::unexpected());
        };
        for number in &numbers.numbers {
            let sum: &mut u64 = sums.entry(number.name.clone()).or_default();
            let is_alike = NOT_ADDITIVE.iter().any(|prefix| number.name.starts_with(prefix));
            *sum = if is_alike { number.value.max(*sum) } else { sum.saturating_add(number.value) };
        }
    }
    Ok(sums)
}

fn render_numbers(sums: &BTreeMap<String, u64>, format: Format, out: &mut dyn Write) -> Result<(), Failure> {
    match format {
        Format::Json => json(out, sums),
        Format::Table => print_key_values(out, sums.iter().map(|(name, value)| (name.as_str(), value.to_string()))),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use proto::admin::{Number, Numbers};

    use super::super::status::tests::node;
    use super::*;

    #[test]
    fn broker_prints_the_lines_of_emqx_ctl() {
        let mut out = Vec::new();
        render(&node(), Format::Table, &mut out).unwrap();
        let expected = "sysdescr : brokerd
version  : 0.1.0
datetime : 2023-05-22T07:36:18.155Z
uptime   : 1 hours, 15 minutes, 43 seconds
node     : n1
";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn broker_is_one_json_object() {
        let mut out = Vec::new();
        render(&node(), Format::Json, &mut out).unwrap();
        let expected = r#"{
  "node": "n1",
  "sysdescr": "brokerd",
  "version": "0.1.0",
  "datetime": "2023-05-22T07:36:18.155Z",
  "uptime": 4543,
  "generation": 7
}
"#;
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn metrics_are_summed_and_sorted() {
        let numbers = |pairs: &[(&str, u64)]| {
            let number = |(name, value): &(&str, u64)| Number { name: (*name).into(), value: *value };
            Answer::Numbers(Numbers { numbers: pairs.iter().map(number).collect() })
        };
        let nodes = [("sessions.count", 2), ("sessions.count", 3)].map(|one| numbers(&[one, ("retained.count", 1)]));
        let sums = sum_metrics(nodes.iter()).unwrap();
        let mut out = Vec::new();
        render_numbers(&sums, Format::Table, &mut out).unwrap();
        render_numbers(&sums, Format::Json, &mut out).unwrap();
        let expected = r#"retained.count : 1
sessions.count : 5
{
  "retained.count": 1,
  "sessions.count": 5
}
"#;
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}
