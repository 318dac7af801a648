//! Puts stored units below the local configuration. This reads no file, so it activates no half-edited one.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value as Json;

use super::units::{Unit, excerpt, is_within, split_key};
use super::{FILE_KEYS, ROUTE_KEYS};
use crate::bridge_address::{self, Address};
use crate::layers::{Entries, Entry};
use crate::reader::{Reader, redacted};
use crate::value::Value;
use crate::{Problem, Running, Setting, Source, TenantLimits, bridge_rules, bridges, history, sections, tenants};

/// The sections that can have stored units.
const SECTIONS: [&str; 7] = ["auto_subscribe", "bridges", "history", "mqtt", "rewrite", "sparkplug", "tenants"];

/// Why the stored value of a unit is not in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Skipped {
    /// By the local key at this place.
    Hidden(String),
    /// By `stored.ignore`.
    Ignored,
    Failed(String),
}

/// The configuration with all stored units but the limits of tenants. Those are many, and independent of each other.
#[derive(Clone, Debug)]
pub struct Layer {
    pub local: Arc<Running>,
    pub effective: Arc<Running>,
    /// The stored values in force.
    pub values: BTreeMap<String, Json>,
    pub skipped: BTreeMap<String, Skipped>,
}

impl Layer {
    /// Admits the units in their order. One that is invalid here keeps its value of `former`, if that still is valid.
    #[must_use]
    pub fn resolve(local: Arc<Running>, units: Vec<(String, Json)>, former: &BTreeMap<String, Json>) -> Self {
        let mut layer = Self { effective: local.clone(), local, values: BTreeMap::new(), skipped: BTreeMap::new() };
        let mut wanted = Vec::new();
        for (unit, value) in units {
            match why_skipped(&layer.local, &unit) {
                Some(why) => drop(layer.skipped.insert(unit, why)),
                None => wanted.push((unit, value)),
            }
        }
        if wanted.is_empty() || layer.admit(wanted.iter().cloned()).is_ok() {
            return layer;
        }
        for (unit, value) in wanted {
            let Err(problems) = layer.admit([(unit.clone(), value)]) else { continue };
            if let Some(value) = former.get(&unit) {
                let _ = layer.admit([(unit.clone(), value.clone())]); // otherwise the unit has no value
            }
            layer.skipped.insert(unit, failure(&problems));
        }
        layer
    }

    fn admit(&mut self, units: impl IntoIterator<Item = (String, Json)>) -> Result<(), Vec<Problem>> {
        let mut values = self.values.clone();
        values.extend(units);
        self.effective = Arc::new(with_units(&self.local, &values)?);
        self.values = values;
        Ok(())
    }

    /// # Errors
    /// All problems of the value.
    pub fn tenant_limits(&self, unit: &str, value: &Json) -> Result<TenantLimits, Vec<Problem>> {
        let entries = entries_of(unit, value).map_err(|problem| vec![problem])?;
        let mut r = Reader::new(entries, Vec::new());
        let limits = tenants::read_limits(&mut r, unit, self.effective.config().tenants.default_limits);
        r.refuse_unknown(&[], sections::unsupported_key_hint);
        crate::into_result(limits, r)
    }
}

#[must_use]
pub fn failure(problems: &[Problem]) -> Skipped {
    Skipped::Failed(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
}

/// `None` if the local configuration lets this unit apply.
#[must_use]
pub fn why_skipped(local: &Running, unit: &str) -> Option<Skipped> {
    let ignore = &local.config().stored.ignore;
    if ignore.iter().any(|pattern| pattern == "*" || is_within(unit, pattern)) {
        return Some(Skipped::Ignored);
    }
    // `tenants.limits.a.b.max_connections` does not belong to the tenant `a`.
    if matches!(Unit::parse(unit), Ok(Unit::Tenant(name)) if !local.config().tenants.limits.contains_key(name)) {
        return None;
    }
    let from_unit = local.entries.range(unit.to_owned()..).take_while(|(key, _)| key.starts_with(unit));
    let first = from_unit.filter(|(key, _)| is_within(key, unit)).map(|(_, entry)| &entry.source).min();
    first.map(|source| Skipped::Hidden(source.to_string()))
}

/// The configuration in which these units replace any local keys of theirs.
///
/// # Errors
/// All problems of the units.
pub fn with_units(local: &Running, units: &BTreeMap<String, Json>) -> Result<Running, Vec<Problem>> {
    let mut entries = local.entries.clone();
    let mut problems = Vec::new();
    for (unit, value) in units {
        entries.retain(|key, _| !is_within(key, unit));
        match entries_of(unit, value).and_then(|given| with_destination(local, unit, given)) {
            Ok(given) => entries.extend(given),
            Err(problem) => problems.push(problem),
        }
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    let is_destination = |key: &str| key.starts_with("bridges.") && split_key(key).1 == Some("destination");
    let is_storable = |key: &String| SECTIONS.iter().any(|section| is_within(key, section)) && !is_destination(key);
    let storable = entries.iter().filter(|(key, _)| is_storable(key)).map(|(key, entry)| (key.clone(), entry.clone()));
    let mut r = Reader::new(storable.collect(), Vec::new());
    let mut next = Running { config: local.config.clone(), entries };
    read_storable(&mut r, &mut next.config);
    next.config.warnings.extend(r.take_warnings().into_iter().filter(|warning| warning.source == Source::Stored));
    crate::into_result(next, r)
}

fn read_storable(r: &mut Reader, config: &mut crate::Config) {
    r.section("mqtt");
    config.mqtt = sections::read_mqtt(r);
    crate::rules::check_session_expiry(r, config);
    crate::listeners::check_packet_sizes(r, &config.listeners, config.mqtt.max_packet_size);
    config.rewrite = sections::read_rewrite(r);
    config.auto_subscribe = sections::read_auto_subscribe(r);
    config.bridges = bridges::read(r);
    bridge_rules::check(r, config);
    crate::sizes::check(r, config);
    // Only the limits can be stored. The other values depend on keys that this reader lacks.
    let with_limits = tenants::read(r, false);
    config.tenants.default_limits = with_limits.default_limits;
    config.tenants.limits = with_limits.limits;
    config.histories = history::read(r);
    r.section("sparkplug");
    config.sparkplug = sections::read_sparkplug(r);
    r.refuse_unknown(&[], sections::unsupported_key_hint);
}

/// The rows of `conf show` for one unit.
#[must_use]
pub fn settings_of(unit: &str, value: &Json) -> Vec<Setting> {
    let row = |(key, entry): (String, Entry)| Setting {
        value: redacted(&key, &entry),
        source: Source::Stored.to_string(),
        key,
    };
    let entries = entries_of(unit, value).unwrap_or_default().into_iter();
    entries.filter(|(_, entry)| entry.value != Value::EmptyTable).map(row).collect()
}

fn problem(key: &str, why: impl Into<String>) -> Problem {
    Problem { key: excerpt(key), value: None, source: Source::Stored, why: why.into() }
}

/// As from a flag, a single value can also be read as a text or a list.
pub(super) fn entry(value: &Json) -> Entry {
    let raw = match value {
        Json::String(text) => Some(text.clone()),
        Json::Number(_) | Json::Bool(_) => Some(value.to_string()),
        _ => None,
    };
    Entry { value: Value::from_json(value), raw, source: Source::Stored }
}

fn entries_of(unit: &str, value: &Json) -> Result<Entries, Problem> {
    let kind = Unit::parse(unit).map_err(|_| problem(unit, "this version cannot apply it: upgrade the node"))?;
    if !kind.is_section() {
        return Ok(Entries::from([(unit.to_owned(), entry(value))]));
    }
    let Json::Object(fields) = value else { return Err(problem(unit, "is a section: set its keys")) };
    let mut entries = Entries::from([(unit.to_owned(), entry(&Json::Object(<_>::default())))]);
    for (field, value) in fields {
        let key = format!("{unit}.{field}");
        if field.is_empty() || field.contains('.') {
            return Err(problem(&key, "unknown key"));
        }
        entries.insert(key, entry(value));
    }
    Ok(entries)
}

/// Adds the keys of its destination to a bridge.
fn with_destination(local: &Running, unit: &str, mut entries: Entries) -> Result<Entries, Problem> {
    if !matches!(Unit::parse(unit), Ok(Unit::Bridge(_))) {
        return Ok(entries);
    }
    const REMEDY: &str =
        "set it in [stored.destinations.NAME] of each node, and give the bridge destination = \"NAME\"";
    let key = |field: &str| format!("{unit}.{field}");
    let find_key =
        |entries: &Entries, fields: &[&str]| fields.iter().map(|it| key(it)).find(|it| entries.contains_key(it));
    if let Some(key) = find_key(&entries, &FILE_KEYS).or_else(|| find_key(&entries, &["remote_password_file"])) {
        return Err(problem(&key, format!("a stored value cannot name a file: {REMEDY}")));
    }
    if let Some(key) = find_key(&entries, &["password", "remote_password"]) {
        return Err(problem(&key, format!("a password belongs into a file, named by password_file: {REMEDY}")));
    }
    let addresses = addresses_of(entries.get(&key("address")));
    let Some(named) = entries.get(&key("destination")).cloned() else {
        // PostgreSQL admits the user of this process there without a password.
        if addresses.iter().any(|address| address.host.starts_with('/')) {
            return Err(problem(&key("address"), format!("a stored value cannot name a socket: {REMEDY}")));
        }
        return Ok(entries);
    };
    let name = named.text().unwrap_or_default();
    let section = format!("stored.destinations.{}", excerpt(name));
    let Some(allowed) = local.config().stored.destinations.get(name) else {
        let why = format!("this node has no [{section}]: add it to the file, and run `brokerctl conf reload`");
        return Err(problem(&key("destination"), why));
    };
    if let Some(key) = find_key(&entries, &ROUTE_KEYS) {
        return Err(problem(&key, format!("would redirect the secrets of the destination: set it in [{section}]")));
    }
    if let Some(other) = addresses.iter().find(|address| !allowed.iter().any(|it| is_same_server(it, address))) {
        return Err(problem(&key("address"), format!("{section}.address does not list {}", other.shown())));
    }
    for field in FILE_KEYS.into_iter().chain(ROUTE_KEYS) {
        entries.extend(local.entries.get(&format!("{section}.{field}")).map(|entry| (key(field), entry.clone())));
    }
    Ok(entries)
}

/// The valid ones. The reader of bridges refuses a bridge with others.
fn addresses_of(entry: Option<&Entry>) -> Vec<Address> {
    let texts = entry.and_then(bridges::address_texts).unwrap_or_default();
    texts.iter().filter_map(|text| bridge_address::parse(text).ok()).collect()
}

fn is_same_server(one: &Address, other: &Address) -> bool {
    let scheme =
        |it: &Address| (std::mem::discriminant(&it.target), it.has_tls, it.is_unverified, it.websocket.is_some());
    scheme(one) == scheme(other) && one.host.eq_ignore_ascii_case(&other.host) && one.port == other.port
}
