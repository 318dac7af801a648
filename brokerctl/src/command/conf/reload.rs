//! `brokerctl conf reload`: all nodes check their files first, and apply them only if every check has passed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ConfChange, ConfReloaded, Nothing};
use serde::Serialize;

use super::change::confirm;
use crate::api::{Api, GatheredAnswers, QueryScope};
use crate::args::Format;
use crate::failure::Failure;
use crate::output::{json, paragraph};
use crate::session::CommandContext;
use crate::text::wrapped;
use files::words::{pluralize, printable};

#[derive(Debug, Serialize)]
struct NodeReload {
    /// `false` after a dry run, and after an error on any node during the check.
    applied: bool,
    error: Option<String>,
    changes: Vec<Change>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Change {
    key: String,
    /// `None` if the key is not set.
    old: Option<String>,
    new: Option<String>,
    needs_restart: bool,
}

type ReloadsByNode = BTreeMap<String, NodeReload>;

pub(crate) async fn run(session: &mut CommandContext<'_>, dry_run: bool, yes: bool) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let mut gathered = api.ask_all(QueryScope::Cluster, Question::ConfCheck(Nothing {})).await?;
    let mut nodes = node_results(&gathered, false)?;
    let applies =
        !dry_run && gathered.unresponsive_nodes().is_empty() && nodes.values().all(|node| node.error.is_none());
    if applies {
        let losses = losses(&gathered);
        if !yes && !losses.is_empty() {
            confirm(session, &losses)?;
        }
        gathered = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::ConfReload(Nothing {})).await?;
        nodes = node_results(&gathered, true)?;
    }
    match session.global.output {
        Format::Json => json(session.out, &nodes)?,
        Format::Table => render(&nodes, session.out)?,
    }
    gathered.print_down_nodes(session.err)?;
    let errors = nodes
        .iter()
        .flat_map(|(name, node)| node.error.iter().flat_map(|it| split_problems(it)).map(move |it| (name, it)));
    for (names, problems) in group_by_nodes(errors, |problem| strip_location(problem)) {
        let names = names.join(", ");
        problems.iter().try_for_each(|problem| writeln!(session.err, "{names}: {}", printable(problem)))?;
    }
    let failed = nodes.iter().filter(|(_, node)| node.error.is_some()).map(|(name, _)| format!("`{name}`"));
    let mut failed: Vec<String> = failed.collect();
    if failed.is_empty() && (applies || dry_run) {
        return gathered.ensure_complete();
    }
    failed.extend(gathered.unresponsive_nodes().iter().map(|silent| format!("`{}`: {}", silent.node, silent.reason)));
    let outcome = if applies { "the reload failed on" } else { "nothing was changed, because the check failed on" };
    Err(Failure::Failed(format!("{outcome} {}", failed.join(", "))))
}

/// The messages that the reload would delete, each after its node.
fn losses(gathered: &GatheredAnswers) -> Vec<String> {
    let mut losses = Vec::new();
    for (node, answer) in &gathered.answers {
        if let Answer::ConfReloaded(checked) = answer {
            losses.extend(checked.losses.iter().map(|loss| format!("{node}: {loss}")));
        }
    }
    losses
}

fn node_results(gathered: &GatheredAnswers, is_applied: bool) -> Result<ReloadsByNode, Failure> {
    let set = |text: String| (!text.is_empty()).then_some(text);
    let change =
        |ConfChange { key, old, new, needs_restart }| Change { key, old: set(old), new: set(new), needs_restart };
    let node = |(name, answer): &(String, Answer)| {
        let Answer::ConfReloaded(reloaded) = answer else { return Err(Failure::unexpected()) };
        let ConfReloaded { changes, error, mut warnings, losses } = reloaded.clone();
        let verb = if is_applied { "deletes" } else { "would delete" };
        warnings.extend(losses.iter().map(|loss| format!("this {verb} {loss}")));
        let (applied, changes) = (is_applied && error.is_empty(), changes.into_iter().map(change).collect());
        Ok((name.clone(), NodeReload { applied, error: set(error), changes, warnings }))
    };
    gathered.answers.iter().map(node).collect()
}

/// Groups items by the set of nodes that report them. Of items with the same key, only the first is kept.
fn group_by_nodes<'n, T>(
    items: impl Iterator<Item = (&'n String, T)>,
    key: impl Fn(&T) -> String,
) -> Vec<(Vec<&'n str>, Vec<T>)> {
    let (mut places, mut unique) = (BTreeMap::new(), Vec::<(Vec<&str>, T)>::new());
    for (node, item) in items {
        let at = *places.entry(key(&item)).or_insert(unique.len());
        match unique.get_mut(at) {
            Some((nodes, _)) if nodes.contains(&node.as_str()) => {}
            Some((nodes, _)) => nodes.push(node),
            None => unique.push((vec![node], item)),
        }
    }
    let mut groups = BTreeMap::<_, Vec<T>>::new();
    unique.into_iter().for_each(|(nodes, item)| groups.entry((Reverse(nodes.len()), nodes)).or_default().push(item));
    groups.into_iter().map(|((_, nodes), items)| (nodes, items)).collect()
}

/// A node joins its problems with `; `, which a problem may contain too. Each begins with its key.
fn split_problems(error: &str) -> Vec<&str> {
    let begins_with_key = |rest: &str| {
        let (key, rest) = rest.split_once(' ').unwrap_or_default();
        let is_key = key.contains('.') || key == "syntax";
        is_key && (rest.starts_with("= ") || rest.starts_with('('))
    };
    let (mut problems, mut start) = (Vec::new(), 0);
    for (at, _) in error.match_indices("; ").filter(|(at, _)| begins_with_key(&error[at + 2..])) {
        problems.push(&error[start..at]);
        start = at + 2;
    }
    problems.push(&error[start..]);
    problems
}

/// Removes ` (FILE:LINE)`, because each node has its own file.
fn strip_location(problem: &str) -> String {
    let parts = problem.split_once("): ").and_then(|(head, why)| Some((head.rsplit_once(" (")?, why)));
    match parts {
        Some(((key, place), why)) if place.ends_with(|c: char| c.is_ascii_digit()) => format!("{key}: {why}"),
        _ => problem.to_owned(),
    }
}

/// Prints lines instead of a table, because keys must not be cut and values can be long.
fn render(nodes: &ReloadsByNode, out: &mut dyn Write) -> Result<(), Failure> {
    let valid = || nodes.iter().filter(|(_, node)| node.error.is_none()); // the command fails with the others
    let changes = |needs_restart: bool| {
        let all = valid().flat_map(|(name, node)| node.changes.iter().map(move |change| (name, change)));
        group_by_nodes(all.filter(|(_, change)| change.needs_restart == needs_restart), ToString::to_string)
    };
    let (is_applied, mut named) = (valid().any(|(_, node)| node.applied), BTreeSet::new());
    for (names, live) in changes(false) {
        let verb = match (is_applied, names.iter().all(|name| named.contains(name))) {
            (true, false) => "reloaded; changed",
            (true, true) => "also changed",
            (false, false) => "would change",
            (false, true) => "would also change",
        };
        paragraph(out, &format!("{}: {verb} {}", names.join(", "), pluralize(live.len(), "key")))?;
        live.iter().try_for_each(|change| write_indented(out, &change.to_string()))?;
        named.extend(names);
    }
    let unchanged: Vec<&str> = valid().map(|(name, _)| name.as_str()).filter(|name| !named.contains(name)).collect();
    if !unchanged.is_empty() {
        let what = if is_applied { "reloaded; no key was changed" } else { "no key would change" };
        paragraph(out, &format!("{}: {what}", unchanged.join(", ")))?;
    }
    for (names, pending) in changes(true) {
        paragraph(out, &format!("{}: a restart is needed for {}", names.join(", "), pluralize(pending.len(), "key")))?;
        pending.iter().try_for_each(|change| write_indented(out, &change.to_string()))?;
    }
    let warnings = valid().flat_map(|(name, node)| node.warnings.iter().map(move |warning| (name, warning)));
    for (names, warnings) in group_by_nodes(warnings, |warning| strip_location(warning)) {
        warnings.iter().try_for_each(|warning| paragraph(out, &format!("{}: warning: {warning}", names.join(", "))))?;
    }
    Ok(())
}

fn write_indented(out: &mut dyn Write, text: &str) -> Result<(), Failure> {
    for (number, line) in text.lines().flat_map(|line| wrapped(&printable(line), 76)).enumerate() {
        writeln!(out, "{}{line}", if number == 0 { "  " } else { "    " })?;
    }
    Ok(())
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [old, new] = [&self.old, &self.new].map(|value| value.as_deref().unwrap_or("(not set)"));
        write!(f, "{}: {old} -> {new}", self.key)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn each_difference_is_printed_once_with_its_nodes() {
        let node = |name: &str, values: &[(&str, &str)]| {
            let change = |&(key, new): &(&str, &str)| Change {
                key: key.into(),
                old: None,
                new: Some(new.into()),
                needs_restart: false,
            };
            let warnings = vec![format!("a.b = 1 ({name}.toml:{}): is odd", values.len())];
            (
                name.to_owned(),
                NodeReload { applied: true, error: None, changes: values.iter().map(change).collect(), warnings },
            )
        };
        let sql = ("rules.r.sql", "SELECT *\nFROM t");
        let nodes = [node("a", &[("http.listen", "1"), sql]), node("b", &[sql]), node("c", &[])];
        let mut out = Vec::new();
        render(&nodes.into(), &mut out).unwrap();
        let expected = "a, b: reloaded; changed 1 key
  rules.r.sql: (not set) -> SELECT *
    FROM t
a: also changed 1 key
  http.listen: (not set) -> 1
c: reloaded; no key was changed
a, b, c: warning: a.b = 1 (a.toml:2): is odd
";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn error_is_split_only_before_a_key() {
        let parts = ["a.b = 1 (f:1): has no unit; expected a time", "c.d (f:2): unknown key"];
        assert_eq!(split_problems(&parts.join("; ")), parts);
    }
}
