//! `brokerctl conf reload`: all nodes check their files first, and apply them only if every check has passed.

use std::collections::BTreeMap;
use std::io::Write;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ConfChange, ConfReloaded, Nothing};
use serde::Serialize;

use crate::api::{Api, Gathered, Scope};
use crate::args::Format;
use crate::failure::Failure;
use crate::output::{json, paragraph};
use crate::session::Session;
use crate::text::{printable, wrapped};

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

type Nodes = BTreeMap<String, NodeReload>;

pub(crate) async fn run(session: &mut Session<'_>, dry_run: bool) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let mut gathered = api.ask_all(Scope::Cluster, Question::ConfCheck(Nothing {})).await?;
    let mut nodes = nodes_of(&gathered, false)?;
    let applies = !dry_run && gathered.silent().is_empty() && nodes.values().all(|node| node.error.is_none());
    if applies {
        gathered = api.ask_again(Scope::Cluster, Question::ConfReload(Nothing {})).await?;
        nodes = nodes_of(&gathered, true)?;
    }
    match session.global.output {
        Format::Json => json(session.out, &nodes)?,
        Format::Table => nodes.iter().try_for_each(|(name, node)| render(name, node, session.out))?,
    }
    gathered.print_absent(session.err)?;
    let failed = nodes.iter().filter_map(|(name, node)| Some(format!("`{name}`: {}", node.error.as_ref()?)));
    let mut failed: Vec<String> = failed.collect();
    if failed.is_empty() && (applies || dry_run) {
        return gathered.complete();
    }
    failed.extend(gathered.silent().iter().map(|silent| format!("`{}`: {}", silent.node, silent.reason)));
    let outcome = if applies { "the reload failed on" } else { "nothing was changed, because the check failed on" };
    Err(Failure::Failed(format!("{outcome} {}", failed.join("; "))))
}

fn nodes_of(gathered: &Gathered, is_applied: bool) -> Result<Nodes, Failure> {
    let set = |text: String| (!text.is_empty()).then_some(text);
    let change =
        |ConfChange { key, old, new, needs_restart }| Change { key, old: set(old), new: set(new), needs_restart };
    let node = |(name, answer): &(String, Answer)| {
        let Answer::ConfReloaded(reloaded) = answer else { return Err(Failure::unexpected()) };
        let ConfReloaded { changes, error, warnings } = reloaded.clone();
        let (applied, changes) = (is_applied && error.is_empty(), changes.into_iter().map(change).collect());
        Ok((name.clone(), NodeReload { applied, error: set(error), changes, warnings }))
    };
    gathered.answers.iter().map(node).collect()
}

/// Prints lines instead of a table, because keys must not be cut and values can be long.
fn render(name: &str, node: &NodeReload, out: &mut dyn Write) -> Result<(), Failure> {
    if node.error.is_some() {
        return Ok(()); // the command fails with it
    }
    let (pending, live): (Vec<_>, Vec<_>) = node.changes.iter().partition(|change| change.needs_restart);
    let headline = match (live.len(), node.applied) {
        (0, true) => "reloaded; no key was changed".to_owned(),
        (0, false) => "no key would change".to_owned(),
        (count, true) => format!("reloaded; changed {}", keys(count)),
        (count, false) => format!("would change {}", keys(count)),
    };
    paragraph(out, &format!("{name}: {headline}"))?;
    live.iter().try_for_each(|change| indented(out, &change.to_string()))?;
    if !pending.is_empty() {
        paragraph(out, &format!("{name}: a restart is needed for {}", keys(pending.len())))?;
    }
    pending.iter().try_for_each(|change| indented(out, &change.to_string()))?;
    node.warnings.iter().try_for_each(|warning| paragraph(out, &format!("{name}: warning: {warning}")))
}

fn keys(count: usize) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

fn indented(out: &mut dyn Write, text: &str) -> Result<(), Failure> {
    for (number, line) in wrapped(&printable(text), 76).iter().enumerate() {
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
