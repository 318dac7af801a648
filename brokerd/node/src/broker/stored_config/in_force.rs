//! Which stored units are in force on this node, and why the others are not. Only the holder of the reload lock changes that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::Access;
use brokerd_access::identities::Identities;
use brokerd_base::alarms::{AlarmCause, Board, Description, command_with_name};
use brokerd_base::retain::Retained;
use brokerd_config::stored::{
    DELETION_PREFIX, Layer, Skipped, TENANT_PREFIX, Unit, failure, settings_of, shown, why_skipped,
};
use brokerd_config::{Bridge, Config, Running, Setting, TenantLimits};
use brokerd_engine::worker::Workers;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::markers::Markers;
use super::versions::{Version, Versions};
use crate::broker::{NodeParts, tenants};

/// With more changed tenants, all units are read again, on a thread that may block.
const MAX_SINGLE_TENANTS: usize = 100;
/// Of each kind. The log has all.
const MAX_ALARMS: usize = 20;
const OUTDATED: &str = "the database shows a later version, which this node has missed: start a node that has it, or \
                        store the value again";
const CONFLICT_ALARM_TIME: Duration = Duration::from_secs(3600);

/// The local configuration with the stored units.
pub(in crate::broker) struct Resolution {
    layer: Layer,
    /// The version of each unit that this result is based on.
    versions: BTreeMap<String, Version>,
    /// By the name of the tenant.
    limits: BTreeMap<String, TenantLimits>,
    /// The tenants whose data is being deleted.
    deletions: BTreeSet<String>,
    /// The versions that concurrent edits have replaced since the previous result.
    overwritten: Vec<(String, Version)>,
}

impl Resolution {
    fn empty(local: Arc<Running>) -> Self {
        let layer = Layer::resolve(local, Vec::new(), &BTreeMap::new());
        Self {
            layer,
            versions: BTreeMap::new(),
            limits: BTreeMap::new(),
            deletions: BTreeSet::new(),
            overwritten: Vec::new(),
        }
    }

    /// When the last deletion of each tenant has ended, or else begun. The row of a unit outlasts its removal.
    fn deletion_times(&self) -> BTreeMap<String, Duration> {
        let from_prefix = self.versions.range(DELETION_PREFIX.to_owned()..);
        let time_of = |(unit, version): (&String, &Version)| {
            Some((unit.strip_prefix(DELETION_PREFIX)?.to_owned(), Duration::from_micros(version.id)))
        };
        from_prefix.map_while(time_of).collect()
    }

    pub(in crate::broker) fn effective(&self) -> &Arc<Running> {
        &self.layer.effective
    }

    fn record_version(&mut self, unit: &str, row: &Versions, known: Option<Version>) {
        if let Some(known) = known.filter(|known| row.has_overwritten(known)) {
            self.overwritten.push((unit.to_owned(), known));
        }
        self.versions.extend(row.versions.first().map(|current| (unit.to_owned(), current.clone())));
    }

    /// An invalid value leaves the tenant its `former` limits.
    fn resolve_tenant(&mut self, unit: &str, tenant: &str, former: Option<TenantLimits>) {
        self.limits.remove(tenant);
        self.layer.skipped.remove(unit);
        let Some(value) = self.versions.get(unit).and_then(|current| current.value.as_ref()) else { return };
        let (limits, skipped) = match why_skipped(&self.layer.local, unit) {
            Some(why) => (None, Some(why)),
            None => match self.layer.tenant_limits(unit, value) {
                Ok(limits) => (Some(limits), None),
                Err(problems) => (former, Some(failure(&problems))),
            },
        };
        self.limits.extend(limits.map(|limits| (tenant.to_owned(), limits)));
        self.layer.skipped.extend(skipped.map(|why| (unit.to_owned(), why)));
    }
}

/// The units whose rows may have changed since they were applied.
#[derive(Default)]
struct Changed {
    units: BTreeSet<String>,
    are_all: bool,
}

pub(in crate::broker) struct UnitsInForce {
    table: Identities,
    access: Access,
    workers: Workers,
    retained: Arc<Retained>,
    alarms: Arc<Board>,
    current: Mutex<Resolution>,
    changed: Mutex<Changed>,
    has_changes: Notify,
    /// The units with an overwritten edit, and when this node has noticed that.
    conflicts: Mutex<BTreeMap<String, Instant>>,
    markers: Mutex<Markers>,
}

impl UnitsInForce {
    /// Applies the units on the disk of this node. Call this before the workers start.
    pub(in crate::broker) fn load(base: &NodeParts, local: Running, markers: Markers) -> Arc<Self> {
        let local = Arc::new(local);
        let units = Self {
            table: base.stored_settings.clone(),
            access: base.access.clone(),
            workers: base.workers.clone(),
            retained: base.retained.clone(),
            alarms: base.alarms.clone(),
            current: Mutex::new(Resolution::empty(local.clone())),
            changed: Mutex::default(),
            has_changes: Notify::new(),
            conflicts: Mutex::default(),
            markers: Mutex::new(markers),
        };
        units.install(units.resolve(local));
        Arc::new(units)
    }

    pub(in crate::broker) const fn table(&self) -> &Identities {
        &self.table
    }

    pub(in crate::broker) fn local(&self) -> Arc<Running> {
        self.current.lock().layer.local.clone()
    }

    /// It lacks the stored limits of tenants.
    pub(in crate::broker) fn effective(&self) -> Arc<Running> {
        self.current.lock().layer.effective.clone()
    }

    /// Without the skipped units, which can be many.
    pub(super) fn layer(&self) -> Layer {
        let Layer { local, effective, values, .. } = &self.current.lock().layer;
        Layer { local: local.clone(), effective: effective.clone(), values: values.clone(), skipped: BTreeMap::new() }
    }

    pub(super) fn skipped(&self, unit: &str) -> Option<Skipped> {
        self.current.lock().layer.skipped.get(unit).cloned()
    }

    /// The id of the version that this node has applied or skipped, or 0.
    pub(super) fn version_of(&self, unit: &str) -> u64 {
        self.current.lock().versions.get(unit).map_or(0, |known| known.id)
    }

    /// The version of a unit that this node has applied or skipped.
    pub(super) fn current_version(&self, unit: &str) -> Option<Version> {
        self.current.lock().versions.get(unit).cloned()
    }

    /// The bridges and histories that have a stored value, also if this node skips it.
    pub(super) fn units_with_queues(&self) -> Vec<String> {
        let current = self.current.lock();
        let within = |prefix: &'static str| {
            current.versions.range(prefix.to_owned()..).take_while(move |(unit, _)| unit.starts_with(prefix))
        };
        let all = within("bridges.").chain(within("history."));
        all.filter(|(_, version)| version.value.is_some()).map(|(unit, _)| unit.clone()).collect()
    }

    pub(super) fn count_limits(&self) -> usize {
        let current = self.current.lock();
        current.limits.len() + current.layer.local.config().tenants.limits.len()
    }

    pub(super) fn deletions(&self) -> BTreeSet<String> {
        self.current.lock().deletions.clone()
    }

    pub(super) fn is_being_deleted(&self, tenant: &str) -> bool {
        self.current.lock().deletions.contains(tenant)
    }

    pub(in crate::broker) fn settings(&self) -> Vec<Setting> {
        let mut all = self.effective().settings();
        let current = self.current.lock();
        for unit in current.limits.keys().map(|tenant| format!("{TENANT_PREFIX}{tenant}")) {
            let value = current.versions.get(&unit).and_then(|it| it.value.as_ref());
            all.extend(value.into_iter().flat_map(|value| settings_of(&unit, value)));
        }
        all.sort_by(|one, other| one.key.cmp(&other.key));
        all
    }

    pub(super) fn mark_changed(&self, units: impl IntoIterator<Item = String>) {
        self.changed.lock().units.extend(units);
        self.has_changes.notify_one();
    }

    pub(super) fn mark_all_changed(&self) {
        self.changed.lock().are_all = !self.table.is_empty();
    }

    /// Whether a shared store has shown a later version than this one.
    pub(super) fn is_outdated(&self, unit: &str, id: u64) -> bool {
        self.markers.lock().get(unit).is_some_and(|newest| *newest > id)
    }

    /// Takes the markers that are ahead of the table. Their units are no longer in force.
    pub(super) fn set_markers(&self, markers: Markers) {
        if std::mem::replace(&mut *self.markers.lock(), markers.clone()) != markers {
            self.mark_all_changed();
            self.has_changes.notify_one();
        }
    }

    pub(super) async fn wait_for_changes(&self) {
        self.has_changes.notified().await;
    }

    /// Applies the changes if they concern only the limits of a few tenants. That visits no other tenant. Returns whether
    /// all units must be resolved again instead.
    pub(in crate::broker) fn apply_small_changes(&self) -> bool {
        let Changed { units, are_all } = std::mem::take(&mut *self.changed.lock());
        if are_all || units.len() > MAX_SINGLE_TENANTS {
            return true;
        }
        let mut rows: Vec<_> = units.into_iter().map(|unit| (Versions::read(&self.table, &unit), unit)).collect();
        rows.retain(|(row, unit)| row.id() != self.version_of(unit));
        if rows.iter().any(|(_, unit)| !unit.starts_with(TENANT_PREFIX)) {
            return true;
        }
        let mut has_news = !self.conflicts.lock().is_empty();
        for (row, unit) in &rows {
            let tenant = &unit[TENANT_PREFIX.len()..];
            let mut current = self.current.lock();
            let (known, former) = (current.versions.get(unit).cloned(), current.limits.get(tenant).copied());
            has_news |= current.layer.skipped.contains_key(unit);
            current.record_version(unit, row, known);
            current.resolve_tenant(unit, tenant, former);
            has_news |= current.layer.skipped.contains_key(unit) || !current.overwritten.is_empty();
            let local = current.layer.local.config().tenants.limits.get(tenant);
            self.workers.set_tenant_limits(tenant, local.or_else(|| current.limits.get(tenant)).copied());
            self.conflicts.lock().remove(unit);
        }
        if has_news {
            self.report();
        }
        false
    }

    /// Reads all units, and changes nothing. This takes a while with many tenants.
    pub(in crate::broker) fn resolve(&self, local: Arc<Running>) -> Resolution {
        let mut next = Resolution::empty(local.clone());
        let (mut others, mut tenants) = (Vec::new(), Vec::new());
        let mut outdated = Vec::new();
        for (unit, row) in Versions::scan(&self.table, "", "") {
            let known = self.current.lock().versions.get(&unit).cloned();
            next.record_version(&unit, &row, known);
            let Some(value) = row.value() else { continue };
            match Unit::parse(&unit) {
                _ if self.is_outdated(&unit, row.id()) && why_skipped(&local, &unit).is_none() => outdated.push(unit),
                Ok(Unit::Tenant(_)) => tenants.push(unit),
                Ok(Unit::Deletion(tenant)) if why_skipped(&local, &unit).is_none() => {
                    next.deletions.insert(tenant.to_owned());
                }
                _ => others.push((row.since, unit, value.clone())),
            }
        }
        // If merged edits exceed a limit, the newest units fail.
        others.sort_by_key(|(since, ..)| *since);
        let others = others.into_iter().map(|(_, unit, value)| (unit, value)).collect();
        next.layer = Layer::resolve(local, others, &self.layer().values);
        for unit in outdated {
            let why = Skipped::Failed(format!("{unit}: {OUTDATED}"));
            next.layer.skipped.insert(unit, why);
        }
        for unit in tenants {
            let tenant = &unit[TENANT_PREFIX.len()..];
            let former = self.current.lock().limits.get(tenant).copied();
            next.resolve_tenant(&unit, tenant, former);
        }
        next
    }

    /// The next configuration, with the stored bridges that it stops. Their rules must not keep an operator from ignoring
    /// them, or from withdrawing their destination.
    pub(in crate::broker) fn with_stopped_bridges(&self, next: &Resolution) -> Config {
        let mut config = next.effective().config().clone();
        let is_stopped = |bridge: &&Bridge| {
            let is_skipped = next.layer.skipped.contains_key(&format!("bridges.{}", bridge.name));
            is_skipped && config.bridges.iter().all(|other| other.name != bridge.name)
        };
        let layer = self.layer();
        let is_stored = |bridge: &&Bridge| layer.values.contains_key(&format!("bridges.{}", bridge.name));
        let stopped: Vec<Bridge> =
            layer.effective.config().bridges.iter().filter(is_stored).filter(is_stopped).cloned().collect();
        config.bridges.extend(stopped);
        config
    }

    /// What a reload does to stored units, as sentences.
    pub(in crate::broker) fn describe_changes(&self, next: &Resolution) -> Vec<String> {
        let current = self.current.lock();
        let (before, after) = (&current.layer.skipped, &next.layer.skipped);
        let kind = |skipped: &BTreeMap<String, Skipped>, unit: &str| skipped.get(unit).map(std::mem::discriminant);
        let units: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
        let describe = |unit: &String| match after.get(unit) {
            None => format!("{unit}: the stored value applies"),
            Some(Skipped::Hidden(place)) => format!("{unit}: {place} hides the stored value"),
            Some(Skipped::Ignored) => format!("{unit}: `stored.ignore` skips the stored value"),
            Some(Skipped::Failed(why)) => format!("the stored value does not apply: {why}"),
        };
        let changed = units.into_iter().filter(|unit| kind(before, unit) != kind(after, unit));
        changed.take(MAX_ALARMS).map(describe).collect()
    }

    /// Applies the limits of tenants. The caller gives the rest of [`Self::effective`] to its users.
    pub(in crate::broker) fn install(&self, next: Resolution) {
        let config = next.effective().config();
        let mut limits = config.tenants.clone();
        limits.limits.extend(next.limits.clone());
        tenants::configure(&config.listeners, &limits, &self.workers, &self.retained);
        let bridges = next.layer.values.keys().filter_map(|unit| unit.strip_prefix("bridges."));
        self.workers.rulebook().add_stored_bridges(bridges.map(str::to_owned));
        self.access.set_tenant_deletions(next.deletion_times());
        self.workers.set_deleted_tenants(next.deletions.clone());
        for (unit, why) in &next.layer.skipped {
            if let Skipped::Failed(text) = why
                && self.skipped(unit).as_ref() != Some(why)
            {
                tracing::error!(unit, why = text, "cannot apply a stored value");
            }
        }
        let ids: Vec<String> = self.conflicts.lock().keys().cloned().collect();
        for unit in ids.iter().filter(|unit| next.versions.get(*unit).map(|it| it.id) != Some(self.version_of(unit))) {
            self.conflicts.lock().remove(unit);
        }
        let former = std::mem::replace(&mut *self.current.lock(), next);
        drop(former);
        self.report();
    }

    /// Raises and ends the alarms.
    pub(super) fn report(&self) {
        let mut current = self.current.lock();
        let mut conflicts = self.conflicts.lock();
        for (unit, Version { author, value, .. }) in std::mem::take(&mut current.overwritten) {
            let value = value.map(|value| shown(&unit, &value).to_string());
            tracing::warn!(unit, author, value, "a concurrent edit has replaced a stored value");
            conflicts.insert(unit, Instant::now());
        }
        conflicts.retain(|_, since| since.elapsed() < CONFLICT_ALARM_TIME);
        let skipped = &current.layer.skipped;
        let failed = skipped.iter().filter_map(|(unit, why)| match why {
            Skipped::Failed(why) => Some(failed_alarm(unit, why)),
            _ => None,
        });
        let mut alarms: Vec<AlarmCause> = failed.take(MAX_ALARMS).collect();
        alarms.extend(conflicts.keys().take(MAX_ALARMS).map(|unit| conflict_alarm(unit)));
        let ignored = skipped.values().filter(|why| **why == Skipped::Ignored).count();
        alarms.extend((ignored > 0).then(|| ignored_alarm(ignored)));
        self.alarms.report("stored configuration", alarms, Instant::now());
    }

    pub(super) fn has_conflicts(&self) -> bool {
        !self.conflicts.lock().is_empty()
    }
}

fn versions_command(unit: &str) -> String {
    command_with_name("brokerctl conf versions", unit, "brokerctl conf versions")
}

fn failed_alarm(unit: &str, why: &str) -> AlarmCause {
    let remedy = "The node keeps the earlier value if that is valid. A stopped bridge keeps its queue. Correct the \
                  file of this node and reload, or change the stored value.";
    let what = Description::new(format!("this node cannot apply a stored value: {why}"), remedy);
    AlarmCause::warning("config_failed", unit, what, versions_command(unit))
}

fn conflict_alarm(unit: &str) -> AlarmCause {
    let remedy = "The later edit stays on all nodes, and the log of this node has the earlier one. Check the value. The \
                  alarm ends with the next edit, or after an hour.";
    let what =
        Description::new(format!("{unit} was edited on two nodes that did not know of each other's edit"), remedy);
    AlarmCause::warning("config_conflict", unit, what, versions_command(unit))
}

fn ignored_alarm(units: usize) -> AlarmCause {
    let remedy = "Remove `stored.ignore` from the configuration of this node, and reload.";
    let what =
        Description::new("this node ignores a part of the stored configuration", remedy).field("units", units as u64);
    AlarmCause::warning("config_ignored", "", what, "brokerctl conf versions")
}
