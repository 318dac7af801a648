//! `brokerctl doctor`: current and imminent problems of nodes and their machines. Nodes check themselves; brokerctl
//! compares their clocks and routes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Finding, Findings, Nothing, Setting};
use serde::Serialize;
use tokio::time::Instant;

use super::routes;
use super::status::suggested_command;
use crate::api::{Api, QueryScope};
use crate::args::Format;
use crate::failure::Failure;
use crate::output::{json, paragraph};
use crate::session::CommandContext;
use crate::text::wrapped;
use crate::time::millis;
use files::words::{pluralize, printable};

const MAX_CLOCK_SKEW_MS: u64 = 1_000;

/// Check every node in depth, and show how to fix each problem
///
/// Checks the kernel, memory, clocks, certificates, secrets, versions, routes and the store,
/// including the settings of Redis, PostgreSQL or MySQL. Sends a test request to each backend for
/// logins or permissions, and fetches the keys of tokens. Compares the settings of tenants. The
/// last lines say what was checked.
///
/// The exit code is 0 if all nodes responded, even if they found problems. With --check, it is 8
/// for warnings and 9 for critical problems.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl doctor
  brokerctl doctor --node n2
  brokerctl -o json doctor --check")]
pub(crate) struct Doctor {
    /// Exit with 8 for warnings and 9 for critical problems
    #[arg(long)]
    check: bool,
}

#[derive(Debug, Serialize)]
struct FindingRow {
    check: String,
    severity: String,
    what: String,
    why: String,
    /// The command that solves the problem or shows more.
    next: String,
    nodes: Vec<String>,
}

impl Doctor {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let mut api = Api::connect(&session.global).await?;
        let begun = Instant::now();
        let mut gathered = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::Doctor(Nothing {})).await?;
        let took = millis(begun.elapsed());
        let found = |(node, answer)| if let Answer::Findings(found) = answer { Some((node, found)) } else { None };
        let nodes: Vec<_> = std::mem::take(&mut gathered.answers).into_iter().filter_map(found).collect();
        let mut rows = merge_findings(&nodes);
        rows.extend(check_clocks(&nodes, took));
        let mut checked = check_names(&nodes);
        if nodes.len() > 1 {
            checked.push("clocks");
            if let Ok(row) = check_routes(&mut api).await {
                rows.extend(row);
                checked.push("routes");
            }
            if checked.contains(&"isolation of tenants")
                && let Ok(row) = check_tenant_settings(&mut api).await
            {
                rows.extend(row);
                checked.push("settings of tenants");
            }
        }
        rows.sort_by(|a, b| (&a.severity, &a.check).cmp(&(&b.severity, &b.check)));
        match session.global.output {
            Format::Json => json(session.out, &rows)?,
            Format::Table => render(&rows, &checked, nodes.len(), session.out)?,
        }
        gathered.print_down_nodes(session.err)?;
        gathered.ensure_complete()?;
        match rows.first().map(|worst| worst.severity.as_str()) {
            Some("critical") if self.check => Err(Failure::Critical),
            Some(_) if self.check => Err(Failure::Warning),
            _ => Ok(()),
        }
    }
}

/// The checks that any node has run, in the order of the nodes' answers.
fn check_names(nodes: &[(String, Findings)]) -> Vec<&str> {
    let mut seen = BTreeSet::new();
    let all = nodes.iter().flat_map(|(_, findings)| &findings.checked);
    all.map(String::as_str).filter(|check| seen.insert(*check)).collect()
}

/// Merges identical findings of several nodes.
fn merge_findings(nodes: &[(String, Findings)]) -> Vec<FindingRow> {
    let mut rows: BTreeMap<(&str, &str, &str), FindingRow> = BTreeMap::new();
    for (node, findings) in nodes {
        for Finding { check, severity, what, why, next } in &findings.rows {
            let row = rows.entry((check, what, next)).or_insert_with(|| FindingRow {
                check: check.clone(),
                severity: severity.clone(),
                what: what.clone(),
                why: why.clone(),
                next: next.clone(),
                nodes: Vec::new(),
            });
            row.nodes.push(node.clone());
        }
    }
    rows.into_values().collect()
}

/// All nodes read their clocks within the `took` milliseconds of the request, so only a larger difference counts.
fn check_clocks(nodes: &[(String, Findings)], took: u64) -> Option<FindingRow> {
    let (first, early) = nodes.iter().min_by_key(|(_, findings)| findings.now)?;
    let (last, late) = nodes.iter().max_by_key(|(_, findings)| findings.now)?;
    let apart = late.now.saturating_sub(early.now);
    (apart > took + MAX_CLOCK_SKEW_MS).then(|| FindingRow {
        check: "clocks".into(),
        severity: "warning".into(),
        what: format!("the clock of {last} is {} s ahead of {first}", apart / 1000),
        why: "clocks decide which retained message is newer, and logs cannot be compared".into(),
        next: "timedatectl set-ntp true".into(),
        nodes: vec![first.clone(), last.clone()],
    })
}

async fn check_routes(api: &mut Api) -> Result<Option<FindingRow>, Failure> {
    let named = api.set_target_node(None);
    let wrong = routes::disagreements(api).await;
    api.set_target_node(named);
    let wrong = wrong?;
    let each: Vec<String> = wrong.iter().map(|(owner, node)| format!("{node} of {owner}")).collect();
    Ok((!wrong.is_empty()).then(|| FindingRow {
        check: "routes".into(),
        severity: "critical".into(),
        what: format!("nodes have wrong routes: {}", each.join(", ")),
        why: "messages do not reach subscribers on other nodes".into(),
        next: "brokerctl routes check --fix".into(),
        nodes: wrong.into_iter().map(|(_, node)| node).collect(),
    }))
}

async fn check_tenant_settings(api: &mut Api) -> Result<Option<FindingRow>, Failure> {
    let gathered = api.gather_from_all(Question::Settings(Nothing {})).await?;
    let is_compared = |it: &&Setting| it.key.starts_with("tenants.") && it.key != "tenants.max_metric_labels";
    let (mut nodes, mut by_key) = (Vec::new(), BTreeMap::<&str, Vec<&Setting>>::new());
    for (node, answer) in &gathered.answers {
        let Answer::Settings(settings) = answer else { continue };
        nodes.push(node.clone());
        settings.rows.iter().filter(is_compared).for_each(|it| by_key.entry(&it.key).or_default().push(it));
    }
    // A node that does not list a key behaves as with its default.
    by_key.retain(|_, all| {
        all.iter().any(|it| it.value != all[0].value)
            || (all.len() < nodes.len() && all.iter().any(|it| it.source != "default"))
    });
    let more = if by_key.len() > 1 { format!(" and {} more", by_key.len() - 1) } else { String::new() };
    Ok(by_key.keys().next().map(|key| FindingRow {
        check: "tenant_settings".into(),
        severity: "warning".into(),
        what: format!("nodes differ in {key}{more}"),
        why: "the limits and the session of a client depend on its node. Give all nodes the same [tenants]".into(),
        next: "brokerctl conf diff".into(),
        nodes,
    }))
}

fn render(rows: &[FindingRow], checked: &[&str], nodes: usize, out: &mut dyn Write) -> Result<(), Failure> {
    let nodes = pluralize(nodes, "node");
    for FindingRow { check, severity, what, why, next, nodes } in rows {
        paragraph(out, &format!("{}: {check} on {}", severity.to_uppercase(), nodes.join(", ")))?;
        for line in [what, why].into_iter().filter(|text| !text.is_empty()).flat_map(|it| wrapped(&printable(it), 76)) {
            writeln!(out, "  {line}")?;
        }
        writeln!(out, "  -> {}\n", printable(&suggested_command(next, nodes)))?;
    }
    if rows.is_empty() { writeln!(out, "no problems on {nodes}") } else { writeln!(out, "{nodes} looked at") }?;
    if checked.is_empty() { Ok(()) } else { paragraph(out, &format!("checked: {}", checked.join(", "))) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn nodes() -> Vec<(String, Findings)> {
        let finding = Finding {
            check: "somaxconn".into(),
            severity: "warning".into(),
            what: "net.core.somaxconn is 128".into(),
            why: "clients are turned away".into(),
            next: "sudo sysctl -w net.core.somaxconn=4096".into(),
        };
        let findings =
            Findings { rows: vec![finding], now: 5_000, checked: vec!["alarms".into(), "open files".into()] };
        ["n1", "n2"].map(|node| (node.to_owned(), findings.clone())).into()
    }

    #[test]
    fn shared_finding_is_printed_once_with_remedy() {
        let mut out = Vec::new();
        render(&merge_findings(&nodes()), &check_names(&nodes()), 2, &mut out).unwrap();
        let expected = "WARNING: somaxconn on n1, n2
  net.core.somaxconn is 128
  clients are turned away
  -> on n1, n2: sudo sysctl -w net.core.somaxconn=4096

2 nodes looked at
checked: alarms, open files
";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn clock_skew_allows_for_request_time() {
        let mut nodes = nodes();
        nodes[1].1.now += 4_000;
        assert!(check_clocks(&nodes, 3_000).is_none(), "that may be the way");
        assert!(check_clocks(&nodes, 500).unwrap().what.contains("n2 is 4 s ahead of n1"));
    }
}
