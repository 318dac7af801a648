//! `brokerctl rules list` and `rules show`. Their JSON has the fields of the HTTP API.

use std::collections::BTreeMap;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, RuleCounts};
use proto::rules::ClusterRule;
use rules::Definition;
use serde_json::{Value, json};

use super::report::print_field;
use crate::api::{AnswerStream, Api, QueryScope};
use crate::args::Format;
use crate::failure::Failure;
use crate::output::{json, paragraph};
use crate::session::CommandContext;
use crate::text::wrapped;
use crate::time::rfc3339;

/// With its label, a line has 80 columns.
const TEXT_WIDTH: usize = 68;

/// The rules by id, and the finished answer stream, which lists the unresponsive nodes.
pub(super) async fn fetch_rules(
    session: &CommandContext<'_>,
    only: Option<&str>,
) -> Result<(BTreeMap<String, ClusterRule>, AnswerStream), Failure> {
    let question = Question::Rules(ListQuestion { only: only.map(str::to_owned), ..ListQuestion::default() });
    let mut answers = Api::connect(&session.global).await?.ask(QueryScope::Cluster, question, 0).await?;
    let mut rules = BTreeMap::new();
    while let Some((node, answer)) = answers.next().await? {
        let Some(Answer::Rules(states)) = answer.answer else { return Err(Failure::unexpected()) };
        ClusterRule::gather(&mut rules, &node, states.rows);
    }
    Ok((rules, answers))
}

pub(super) fn no_such_rule(id: &str) -> String {
    format!("there is no rule `{id}`: `brokerctl rules list` shows all rules")
}

pub(super) fn definition(rule: &ClusterRule) -> Definition {
    serde_json::from_str(&rule.state.definition).unwrap_or_default()
}

fn rule_json(rule: &ClusterRule) -> Value {
    let mut document = json!(definition(rule));
    document["from"] = json!(rule.state.sources);
    document["origin"] = json!(rule.origin());
    document["error"] = json!(rule.error());
    document["metrics"] = json!(rule.total().named());
    document
}

fn state(rule: &ClusterRule) -> &'static str {
    match (definition(rule).enable, rule.mistakes.is_empty()) {
        (false, _) => "disabled",
        (true, true) => "running",
        (true, false) => "invalid",
    }
}

pub(super) async fn list(session: &mut CommandContext<'_>) -> Result<(), Failure> {
    let (rules, answers) = fetch_rules(session, None).await?;
    let limit = session.global.limit.filter(|limit| *limit > 0).and_then(|limit| usize::try_from(limit).ok());
    let shown = rules.values().take(limit.unwrap_or(usize::MAX));
    if session.global.output == Format::Json {
        json(session.out, &shown.map(rule_json).collect::<Vec<_>>())?;
        return answers.ensure_complete();
    }
    let mut table = session.table(&["ID", "STATE", "ORIGIN", "MATCHED", "PASSED", "ERRORS", "FROM"]);
    for rule in shown {
        let total = rule.total();
        let texts = [&rule.state.id, state(rule), rule.origin()].map(str::to_owned);
        let counts = [total.matched(), total.passed, total.exceptions].map(|count| count.to_string());
        table.push(texts.into_iter().chain(counts).chain([rule.state.sources.join(", ")]).collect())?;
    }
    table.flush()?;
    if rules.is_empty() && answers.is_complete() {
        writeln!(session.err, "No rules. `brokerctl rules add --help` shows how to add one.")?;
    }
    answers.ensure_complete()
}

pub(super) async fn show(session: &mut CommandContext<'_>, id: &str) -> Result<(), Failure> {
    let (rules, answers) = fetch_rules(session, Some(id)).await?;
    let Some(rule) = rules.get(id) else { return Err(answers.not_found(no_such_rule(id))) };
    if session.global.output == Format::Json {
        let mut document = rule_json(rule);
        let nodes = rule.counts.iter().map(|(node, counts)| json!({ "node": node, "metrics": counts.named() }));
        document["node_metrics"] = nodes.collect();
        document["errors"] = (rule.last_errors().into_iter())
            .map(|(node, it)| json!({ "at": rfc3339(it.at), "node": node, "topic": it.topic, "message": it.message }))
            .collect();
        json(session.out, &document)?;
    } else {
        print_definition(session, rule)?;
        print_counts(session, rule)?;
        print_errors(session, rule)?;
    }
    answers.ensure_complete()
}

fn print_definition(session: &mut CommandContext<'_>, rule: &ClusterRule) -> Result<(), Failure> {
    let Definition { id, name, description, sql, actions, on_error, .. } = definition(rule);
    let head = [
        ("id", id),
        ("name", name),
        ("description", wrapped(&description, TEXT_WIDTH).join("\n")),
        ("origin", rule.origin().to_owned()),
        ("state", state(rule).to_owned()),
        ("sql", sql.trim_end().replace('\t', "    ").replace("\r\n", "\n")),
    ];
    let actions = actions.iter().map(|it| ("action", it.as_str().map_or_else(|| it.to_string(), str::to_owned)));
    let mistake = |(node, why): &(String, String)| wrapped(&format!("on {node}: {why}"), TEXT_WIDTH).join("\n");
    let mistakes = rule.mistakes.iter().map(|one| ("cannot run", mistake(one)));
    let all = head.into_iter().chain(actions).chain(on_error.map(|topic| ("on_error", topic))).chain(mistakes);
    all.filter(|(_, text)| !text.is_empty()).try_for_each(|(label, text)| print_field(session.out, label, &text))
}

fn print_counts(session: &mut CommandContext<'_>, rule: &ClusterRule) -> Result<(), Failure> {
    writeln!(session.out)?;
    let mut table = session.table(&["NODE", "MATCHED", "PASSED", "NO_RESULT", "ERRORS", "ACTIONS", "ACTIONS_FAILED"]);
    let total = (rule.counts.len() > 1).then(|| ("(total)".to_owned(), rule.total()));
    for (node, counts) in rule.counts.iter().cloned().chain(total) {
        let RuleCounts { passed, no_result, exceptions, actions, actions_failed } = counts;
        let counts = [counts.matched(), passed, no_result, exceptions, actions, actions_failed];
        table.push(std::iter::once(node).chain(counts.map(|count| count.to_string())).collect())?;
    }
    table.flush()
}

fn print_errors(session: &mut CommandContext<'_>, rule: &ClusterRule) -> Result<(), Failure> {
    const MAX_SHOWN: usize = 10;
    for (number, (node, error)) in rule.last_errors().into_iter().take(MAX_SHOWN).enumerate() {
        write!(session.out, "{}", if number == 0 { "\nLast errors, the newest first:\n" } else { "" })?;
        paragraph(session.out, &format!("{} {node} {}: {}", rfc3339(error.at), error.topic, error.message))?;
    }
    Ok(())
}
