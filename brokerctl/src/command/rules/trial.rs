//! `brokerctl rules try`: runs a rule on the live traffic of the nodes, without effects.

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::time::Duration;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::trial_order::What;
use proto::admin::{RuleCounts, TrialOrder, TrialResult};
use rules::Report;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use super::file::RuleFlags;
use super::{change, report};
use crate::api::{Api, GatheredAnswers, QueryScope};
use crate::args::{Format, duration};
use crate::failure::Failure;
use crate::output::{json, paragraph};
use crate::session::CommandContext;
use crate::time::millis;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The limit in a table for each kind of sample: with rows, without rows, and failed. JSON has all samples.
const MAX_SAMPLES: usize = 3;

/// Run a rule on live traffic, and send nothing
///
/// Shows the counts, and samples of outputs, of false comparisons and of errors. The outputs have the
/// shape that the bridges of the nodes give them. Ctrl-C ends the trial early. Samples contain parts
/// of payloads, so this needs the role administrator.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl rules try hot.sql --for 30s
  brokerctl rules try brokerd.toml --rule hot --for 2m")]
pub(crate) struct Trial {
    /// File with SQL, a rule in JSON, or TOML with `[rules.NAME]` sections; `-` is standard input
    file: PathBuf,
    /// How long the trial lasts, at most 10m
    #[arg(long = "for", value_name = "TIME", default_value = "10s", value_parser = duration)]
    lasts: Duration,
    #[command(flatten)]
    flags: RuleFlags,
}

impl Trial {
    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let mut keys = self.flags.read(&self.file)?.single_rule()?;
        keys.remove("id"); // the name of a file need not be a valid id
        let (definition, trial) = (change::encode_rule(keys)?, RandomState::new().hash_one(std::process::id()));
        let order = |what: What| TrialOrder { what: what.into(), trial, ..TrialOrder::default() };
        let mut api = Api::connect(&session.global).await?;
        // Before the start, so that no Ctrl-C leaves a trial behind.
        let mut interrupt = signal(SignalKind::interrupt())?;
        let start = TrialOrder { definition, lasts_ms: millis(self.lasts), ..order(What::Start) };
        let started = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::RuleTrial(start)).await?;
        let waited = match start_error(&started) {
            Some(failure) => Err(failure),
            None => tokio::select! {
                waited = wait(session, &mut api, order(What::Read), self.lasts) => waited,
                _ = interrupt.recv() => Ok(()),
            },
        };
        let ended = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::RuleTrial(order(What::End))).await;
        let ended = waited.and(ended)?;
        print(session, &ended)?;
        for (node, result) in results(&ended).filter(|(_, result)| !result.why.is_empty()) {
            paragraph(session.err, &format!("no results from `{node}`: {}", result.why))?;
        }
        started.ensure_complete().and(ended.ensure_complete())
    }
}

fn results(gathered: &GatheredAnswers) -> impl Iterator<Item = (&String, &TrialResult)> {
    let all = gathered.answers.iter();
    all.filter_map(|(node, answer)| if let Answer::RuleTrial(result) = answer { Some((node, result)) } else { None })
}

fn start_error(started: &GatheredAnswers) -> Option<Failure> {
    if started.answers.is_empty() {
        return crate::api::ensure_complete(started.unresponsive_nodes().to_vec()).err();
    }
    let (node, result) = results(started).find(|(_, result)| !result.why.is_empty())?;
    let is_everywhere = results(started).all(|(_, other)| other.why == result.why);
    let why = if is_everywhere { result.why.clone() } else { format!("`{node}`: {}", result.why) };
    Some(if result.is_mistake { Failure::Usage(why) } else { Failure::Failed(why) })
}

fn total(gathered: &GatheredAnswers) -> RuleCounts {
    results(gathered).filter_map(|(_, result)| result.counts).sum()
}

fn summary(counts: RuleCounts) -> String {
    let RuleCounts { passed, no_result, exceptions, .. } = counts;
    format!("{} matched: {passed} passed, {no_result} without a result, {exceptions} failed", counts.matched())
}

async fn wait(
    session: &mut CommandContext<'_>,
    api: &mut Api,
    read: TrialOrder,
    lasts: Duration,
) -> Result<(), Failure> {
    let (begun, mut told) = (Instant::now(), RuleCounts::default());
    writeln!(session.err, "trying the rule for {lasts:?}; nothing is sent, and Ctrl-C ends the trial")?;
    while begun.elapsed() + PROGRESS_INTERVAL < lasts {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let counts =
            total(&api.ask_all_with_new_timeout(QueryScope::Cluster, Question::RuleTrial(read.clone())).await?);
        if std::mem::replace(&mut told, counts) != counts {
            writeln!(session.err, "after {} s, {}", begun.elapsed().as_secs(), summary(counts))?;
        }
    }
    tokio::time::sleep_until(begun + lasts).await;
    Ok(())
}

fn print(session: &mut CommandContext<'_>, ended: &GatheredAnswers) -> Result<(), Failure> {
    let mut samples = Vec::new();
    for (node, result) in results(ended) {
        for sample in &result.samples {
            let report: Report = serde_json::from_str(&sample.report).map_err(|_| Failure::unexpected())?;
            samples.push((node, &sample.topic, report));
        }
    }
    if session.global.output == Format::Json {
        let mut metrics = total(ended).named();
        metrics.retain(|name, _| !name.starts_with("actions.")); // nothing was sent
        let samples = samples.iter().map(|(node, topic, it)| json!({ "node": node, "topic": topic, "report": it }));
        return json(session.out, &json!({ "metrics": metrics, "samples": samples.collect::<Vec<_>>() }));
    }
    let kind = |report: &Report| (report.error.is_some(), report.rows.is_empty());
    samples.sort_by_key(|(.., report)| kind(report));
    for same in samples.chunk_by(|(.., one), (.., other)| kind(one) == kind(other)) {
        for (node, topic, sample) in same.iter().take(MAX_SAMPLES) {
            report::print_field(session.out, "sample", format!("{topic} on {node}").trim_start())?;
            report::print(session.out, sample)?;
            writeln!(session.out)?;
        }
    }
    Ok(writeln!(session.out, "{}", summary(total(ended)))?)
}
