//! `brokerctl conf load` and `apply`: stores the units and the rules of a file.

use std::collections::BTreeSet;
use std::path::Path;

use proto::admin::query_edit::Action;
use proto::admin::{QueryEdit, QueryUnit};
use serde_json::Value;

use super::change::{self, ChangeFlags};
use super::{document, versions};
use crate::command::rules::load::RuleLoad;
use crate::failure::Failure;
use crate::session::CommandContext;

pub(super) fn prunable(section: &str) -> Result<String, String> {
    const SECTIONS: [&str; 7] = ["auto_subscribe", "bridges", "history", "mqtt", "rewrite", "sparkplug", "tenants"];
    match SECTIONS.contains(&section.split('.').next().unwrap_or_default()) {
        true => Ok(section.to_owned()),
        false => Err(format!("expected one of {}, or a section within them", SECTIONS.join(", "))),
    }
}

/// Rules follow the bridges that they name, and precede the removal of their former bridges.
pub(super) async fn run(
    session: &mut CommandContext<'_>,
    file: &Path,
    action: Action,
    pruned: &[String],
    flags: ChangeFlags,
) -> Result<(), Failure> {
    let (rules, units): (Vec<_>, Vec<_>) =
        document::read(file)?.into_iter().partition(|(key, _)| key.starts_with("rules."));
    if rules.is_empty() && units.is_empty() && pruned.is_empty() {
        return Err(Failure::Usage(format!("`{}` has no keys", file.display())));
    }
    let mut api = change::connect(session).await?;
    let bridges: Vec<&str> = units.iter().filter_map(|(unit, _)| unit.strip_prefix("bridges.")).collect();
    let rules = RuleLoad::plan(session, rules, &bridges, flags.hidden).await?;
    let listed: BTreeSet<&String> = units.iter().map(|(unit, _)| unit).collect();
    let mut unlisted = BTreeSet::new();
    for section in pruned {
        let is_unlisted = |unit: &QueryUnit| !listed.contains(&unit.name) && !unit.name.starts_with("tenants.deleted.");
        let stored = versions::fetch(&mut api, None, section, false).await?;
        unlisted.extend(stored.into_iter().filter(is_unlisted).map(|unit| unit.name));
    }
    let mut edits: Vec<QueryEdit> = units.iter().map(|(unit, value)| QueryEdit::new(action, unit, value)).collect();
    let mut removals: Vec<QueryEdit> =
        unlisted.iter().map(|unit| QueryEdit::new(Action::Remove, unit, &Value::Null)).collect();
    if rules.is_empty() {
        edits.append(&mut removals);
    }
    let mut changed = change::submit(session, &mut api, &edits, flags).await?;
    if !flags.dry_run {
        rules.store(&mut api).await?;
    }
    changed.changes.extend(rules.changes());
    change::merge(&mut changed, change::submit(session, &mut api, &removals, flags).await?);
    change::print(session, &changed, flags.dry_run)
}
