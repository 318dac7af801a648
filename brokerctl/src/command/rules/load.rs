//! Stores the `[rules.NAME]` sections of a file for `brokerctl conf load`. Each replaces the stored rule of its name.

use proto::admin::node_question::Question;
use proto::admin::rule_order::What;
use proto::admin::{Bridge, Nothing, QueryKeyChange, RuleOrder};
use proto::lists::Rows;
use rules::{Definition, Rule, Sinks};
use serde_json::Value;

use super::{change, file, show, sinks};
use crate::api::{Api, ensure_replicated};
use crate::failure::Failure;
use crate::session::CommandContext;

/// The rules that differ from the stored ones, each with its former SQL.
pub(crate) struct RuleLoad(Vec<(RuleOrder, Option<String>, String)>);

impl RuleLoad {
    /// With `copies_configured`, a rule of the nodes' files gets a stored copy.
    pub(crate) async fn plan(
        session: &CommandContext<'_>,
        sections: Vec<(String, Value)>,
        new_bridges: &[&str],
        copies_configured: bool,
    ) -> Result<Self, Failure> {
        let mut orders = Vec::new();
        if sections.is_empty() {
            return Ok(Self(orders));
        }
        let (known, answers) = show::fetch_rules(session, None).await?;
        answers.ensure_complete()?;
        let listed = session.ask_cluster(Question::Bridges(Nothing {})).await?.answers.into_iter();
        let mut bridges: Vec<String> = listed.flat_map(|(_, answer)| Bridge::of(answer)).map(|it| it.name).collect();
        bridges.extend(new_bridges.iter().map(|name| (*name).to_owned()));
        for (section, keys) in sections {
            let id = section.strip_prefix("rules.").unwrap_or(&section).to_owned();
            let keys = file::whole_rule(id.clone(), keys).map_err(Failure::Usage)?;
            let rule = file::definition(&keys).map_err(Failure::Usage)?;
            check(&rule, &bridges).map_err(|why| Failure::Usage(format!("{section}: {why}")))?;
            let present = known.get(&id).map(|it| (show::definition(it), it.state.is_configured));
            let (what, former): (_, Option<Definition>) = match present {
                Some((_, true)) if !copies_configured => {
                    let why = "is set in the file of a node. Remove it there and reload, or add --hidden to store it for later";
                    return Err(Failure::Failed(format!("{section}: {why}")));
                }
                Some((former, false)) if former == rule => continue,
                Some((former, false)) => (What::Update, Some(former)),
                _ => (What::Add, None),
            };
            let order = RuleOrder { what: what.into(), id, definition: change::encode_rule(keys)? };
            orders.push((order, former.map(|it| it.sql), rule.sql));
        }
        Ok(Self(orders))
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) async fn store(&self, api: &mut Api) -> Result<(), Failure> {
        for (order, ..) in &self.0 {
            let stored = change::send(api, order.clone()).await;
            let named =
                |why: Failure| Failure::Failed(format!("rules.{}: {why}; all that precedes it is stored", order.id));
            ensure_replicated(&stored.map_err(named)?)?;
        }
        Ok(())
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = QueryKeyChange> {
        self.0.iter().map(|(order, old, new)| {
            let mut row = QueryKeyChange { unit: format!("rules.{}", order.id), ..QueryKeyChange::default() };
            row.key.clone_from(&row.unit);
            row.old = old.as_deref().map(|sql| Value::from(sql).to_string()).unwrap_or_default();
            row.new = Value::from(new.as_str()).to_string();
            row
        })
    }
}

/// Only the nodes know the templates of the bridges, and check the rule against them when they store it.
fn check(rule: &Definition, bridges: &[String]) -> Result<(), String> {
    let mut named = Sinks::default();
    sinks::add_missing(&mut named, rule);
    if let Some(name) = named.keys().find(|name| !bridges.contains(name)) {
        return Err(format!("there is no bridge `{name}`: add [bridges.{name}] to the file"));
    }
    Rule::compile(rule.clone(), &named).map(drop).map_err(|mistake| mistake.to_string())
}
