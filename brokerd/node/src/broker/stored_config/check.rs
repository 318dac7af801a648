//! What this node says about a change, before any node stores it.

use std::collections::BTreeMap;

use brokerd_config::stored::{Layer, Skipped, Unit, is_within, why_skipped, with_units};
use brokerd_config::{Bridge, Config, History, MAX_LIMIT_SECTIONS, Problem, Running, TenantSource};
use brokerd_connectors::Bridges;
use brokerd_engine::worker::HistoryLocation;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::StoredConfig;
use super::losses::{Effect, QueueChange};
use super::versions::Versions;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Proposal {
    pub(super) unit: String,
    /// The id of the version that it replaces.
    pub(super) base: u64,
    pub(super) value: Option<Json>,
    pub(super) deletes_data: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Verdict {
    /// The units of which this node has a later version than the sender.
    pub(super) outdated: Vec<String>,
    pub(super) problems: Vec<String>,
    /// The units that a local key hides, with its place.
    pub(super) hidden: Vec<(String, String)>,
    /// The messages that the change would delete.
    pub(super) losses: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The units whose messages this node has for certain, so that `losses` is complete for them.
    pub(super) held: Vec<String>,
    /// The units whose change can delete messages, wherever they are.
    #[serde(default)]
    pub(super) at_risk: Vec<String>,
    /// Whether this node waits for a failover, or has no majority.
    #[serde(default)]
    pub(super) is_paused: bool,
}

impl Verdict {
    fn valid<T>(&mut self, result: Result<T, Vec<Problem>>) -> Option<T> {
        result.map_err(|problems| self.problems.extend(problems.iter().map(ToString::to_string))).ok()
    }
}

impl StoredConfig {
    pub(super) async fn check(&self, proposals: Vec<Proposal>) -> Verdict {
        let layer = self.reloader.stored().layer();
        let is_paused = self.cluster.as_ref().is_some_and(|cluster| !cluster.service().is_serving());
        let mut verdict = Verdict { is_paused, ..Verdict::default() };
        let mut values = layer.values.clone();
        let mut hidden_values = BTreeMap::new();
        let mut changed = Vec::new();
        let mut limits = self.reloader.stored().count_limits();
        for proposal in &proposals {
            let Proposal { unit, value, .. } = proposal;
            let known = Versions::read(self.reloader.stored().table(), unit);
            if known.is_deleted() && self.reloader.has_started() {
                self.leftovers.sweep().await; // the new bridge or history must not find them
            }
            if known.id() > proposal.base {
                verdict.outdated.push(unit.clone());
            }
            let skipped = why_skipped(&layer.local, unit);
            if let Some(Skipped::Hidden(place)) = &skipped {
                verdict.hidden.push((unit.clone(), place.clone()));
            }
            match (Unit::parse(unit), value, skipped) {
                (.., Some(Skipped::Ignored)) => {}
                (Ok(Unit::Deletion(tenant)), value, _) => {
                    verdict.warnings.extend(value.as_ref().and_then(|_| local_trace_of(&layer.local, tenant)));
                }
                (Ok(Unit::Tenant(tenant)), Some(value), skipped) => {
                    limits += usize::from(known.value().is_none() && skipped.is_none());
                    check_tenant(&layer, unit, tenant, value, known.value().is_none().then_some(limits), &mut verdict);
                }
                (Ok(Unit::Tenant(_)), None, _) => {}
                (_, value, Some(_)) => hidden_values.extend(value.clone().map(|value| (unit.clone(), value))),
                (_, value, None) => {
                    values.remove(unit);
                    values.extend(value.clone().map(|value| (unit.clone(), value)));
                    changed.push(proposal);
                }
            }
        }
        if !hidden_values.is_empty() {
            check_hidden(&layer, &values, &hidden_values, &mut verdict);
        }
        if !changed.is_empty()
            && let Some(next) = verdict.valid(with_units(&layer.local, &values))
        {
            self.check_effects(&layer.effective, &next, &changed, &mut verdict).await;
        }
        verdict
    }

    async fn check_effects(&self, running: &Running, next: &Running, changed: &[&Proposal], verdict: &mut Verdict) {
        let is_changed = |key: &str| changed.iter().any(|proposal| is_within(key, &proposal.unit));
        let warnings = next.config().warnings.iter().filter(|warning| is_changed(&warning.key));
        verdict.warnings.extend(warnings.map(ToString::to_string));
        verdict.warnings.extend(self.reloader.newly_unmatched(running, next));
        verdict.problems.extend(self.workers.rulebook().problems(next.config()));
        let mut config: Config = next.config().clone();
        config.bridges.retain(|bridge| is_changed(&format!("bridges.{}", bridge.name)));
        if !config.bridges.is_empty() {
            let of_files = brokerd_base::blocking(move || Bridges::problems(&config)).await;
            verdict.problems.extend(of_files.unwrap_or_else(|error| vec![error.to_string()]));
        }
        for proposal in changed {
            self.check_messages(running, next, proposal, verdict).await;
        }
    }

    async fn check_messages(&self, running: &Running, next: &Running, proposal: &Proposal, verdict: &mut Verdict) {
        let Proposal { unit, deletes_data, .. } = proposal;
        let Some(change) = QueueChange::of(unit, running, next, *deletes_data) else { return };
        if let Some(session) = session_of(unit)
            && self.workers.backlog(&session).await.is_some_and(|backlog| backlog.doubt.is_none())
        {
            verdict.held.push(unit.clone());
        }
        if change.can_delete() {
            verdict.at_risk.push(unit.clone());
        }
        for effect in change.effects(&self.workers).await {
            match effect {
                Effect::Loss(text) => verdict.losses.push(format!("{unit}: {text}")),
                Effect::Warning(text) => verdict.warnings.push(format!("{unit}: {text}")),
            }
        }
        if let QueueChange::History { old, new } = change
            && new.filters.iter().any(|filter| old.is_none_or(|old| !old.filters.contains(filter)))
            && let HistoryLocation::Down(nodes) = self.workers.history(&new.name).locate().await
        {
            verdict.losses.push(format!("{unit}: the messages of its new topics, until {} returns", nodes.join(", ")));
        }
    }
}

/// Whether the unit is a bridge or a history that `running` has.
pub(super) fn is_in_force(running: &Running, unit: &str) -> bool {
    match Unit::parse(unit) {
        Ok(Unit::Bridge(name)) => bridge(running, name).is_some(),
        Ok(Unit::History(name)) => history(running, name).is_some(),
        _ => false,
    }
}

/// The session with the messages of a bridge or a history.
pub(super) fn session_of(unit: &str) -> Option<String> {
    match Unit::parse(unit) {
        Ok(Unit::Bridge(name)) => Some(format!("$bridge/{name}")),
        Ok(Unit::History(name)) => Some(format!("$history/{name}")),
        _ => None,
    }
}

pub(super) fn bridge<'r>(running: &'r Running, name: &str) -> Option<&'r Bridge> {
    running.config().bridges.iter().find(|bridge| bridge.name == name)
}

pub(super) fn history<'r>(running: &'r Running, name: &str) -> Option<&'r History> {
    running.config().histories.iter().find(|history| history.name == name)
}

/// `number` is the place of a new tenant among all with limits.
fn check_tenant(layer: &Layer, unit: &str, tenant: &str, value: &Json, number: Option<usize>, verdict: &mut Verdict) {
    verdict.valid(layer.tenant_limits(unit, value));
    let Some(number) = number else { return };
    if number > MAX_LIMIT_SECTIONS {
        verdict.problems.push(format!("{unit}: {MAX_LIMIT_SECTIONS} tenants have limits already: delete one first"));
    }
    let mut sources = layer.local.config().listeners.scopes().map(|scope| &scope.tenant);
    if !sources.any(|source| source.attribute().is_some() || is_fixed(source, tenant)) {
        let text = "no listener has this tenant yet: set `tenant = \"${client_attrs.NAME}\"` on one, for all tenants";
        verdict.warnings.push(format!("{unit}: {text}"));
    }
}

fn is_fixed(source: &TenantSource, tenant: &str) -> bool {
    matches!(source, TenantSource::Fixed(name) if **name == *tenant)
}

/// A deletion cannot change files.
fn local_trace_of(local: &Running, tenant: &str) -> Option<String> {
    let listener = local.config().listeners.with_tenants().find(|(_, scope)| is_fixed(&scope.tenant, tenant));
    let what = match listener {
        Some((id, _)) => format!("the listener {id}"),
        None if local.config().tenants.limits.contains_key(tenant) => format!("[tenants.limits.{tenant}]"),
        None => return None,
    };
    Some(format!("the local configuration still has {what} for the tenant {tenant}: remove it, and reload"))
}

/// Checks hidden units as they would apply once their local keys are gone.
fn check_hidden(
    layer: &Layer,
    values: &BTreeMap<String, Json>,
    hidden: &BTreeMap<String, Json>,
    verdict: &mut Verdict,
) {
    let all = values.iter().chain(hidden).map(|(unit, value)| (unit.clone(), value.clone())).collect();
    let Some(later) = verdict.valid(with_units(&layer.local, &all)) else { return };
    for unit in hidden.keys() {
        let differs = match Unit::parse(unit) {
            Ok(Unit::Bridge(name)) => bridge(&later, name) != bridge(&layer.local, name),
            Ok(Unit::History(name)) => history(&later, name) != history(&layer.local, name),
            _ => false,
        };
        if differs {
            verdict.warnings.push(format!("{unit}: differs from the local section, which applies until you remove it"));
        }
    }
}
