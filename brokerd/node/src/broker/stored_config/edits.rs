//! Turns the edits of an operator into the next values of units. It checks no value.

use std::collections::{BTreeMap, BTreeSet};

use brokerd_config::stored::{DELETION_PREFIX, Unit, shown, split_key};
use proto::admin::query_config_changed::Refusal;
use proto::admin::query_edit::Action;
use proto::admin::{QueryEdit, QueryKeyChange};
use serde_json::{Map, Value as Json};

use super::headers;
use super::versions::{MAX_VALUE_BYTES, Versions};

const MAX_EDITS: usize = 1000;

/// Why nothing is changed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refused {
    pub(super) kind: Refusal,
    /// The unit, if it is not stored.
    pub(super) missing: Option<String>,
    pub(super) why: String,
}

impl Refused {
    pub(super) fn new(kind: Refusal, why: impl Into<String>) -> Self {
        Self { kind, missing: None, why: why.into() }
    }

    fn invalid(why: impl Into<String>) -> Self {
        Self::new(Refusal::Invalid, why)
    }

    fn not_stored(unit: &str, key: &str) -> Self {
        let why = format!("{key}: is not stored: `brokerctl conf versions` lists what is");
        Self { kind: Refusal::NotFound, missing: Some(unit.to_owned()), why }
    }
}

#[derive(Debug)]
pub(super) struct Draft {
    pub(super) old: Versions,
    /// `None` removes the unit.
    pub(super) new: Option<Json>,
    /// Whether the queue of the bridge, or the messages of the history, go too.
    pub(super) deletes_data: bool,
}

impl Draft {
    pub(super) fn is_change(&self) -> bool {
        self.new.as_ref() != self.old.value()
    }
}

/// The drafts of the units that the edits name.
pub(super) fn drafts(edits: &[QueryEdit], read: impl Fn(&str) -> Versions) -> Result<BTreeMap<String, Draft>, Refused> {
    if edits.len() > MAX_EDITS {
        return Err(Refused::invalid(format!("a change has at most {MAX_EDITS} edits: send the rest separately")));
    }
    let mut batch = Batch { drafts: BTreeMap::new(), read };
    edits.iter().try_for_each(|edit| batch.add(edit))?;
    Ok(batch.drafts)
}

struct Batch<F> {
    drafts: BTreeMap<String, Draft>,
    read: F,
}

impl<F: Fn(&str) -> Versions> Batch<F> {
    fn draft(&mut self, unit: &str) -> &mut Draft {
        self.drafts.entry(unit.to_owned()).or_insert_with(|| {
            let old = (self.read)(unit);
            Draft { new: old.value().cloned(), old, deletes_data: false }
        })
    }

    fn add(&mut self, edit: &QueryEdit) -> Result<(), Refused> {
        let given = given_value(edit)?;
        // The name of a tenant may end like a key.
        let is_whole = given.is_object() || edit.action() == Action::Delete || (self.read)(&edit.key).value().is_some();
        let (unit, field) = if is_whole { (edit.key.as_str(), None) } else { split_key(&edit.key) };
        let is_stored = self.draft(unit).new.is_some();
        // This version can remove a unit of a later one.
        let kind = match Unit::parse(unit) {
            Err(_) if is_stored && edit.action() == Action::Remove => Unit::Key,
            kind => kind.map_err(Refused::invalid)?,
        };
        self.check_state(edit, unit, kind, is_stored)?;
        if let (Action::Delete, Unit::Tenant(tenant)) = (edit.action(), kind) {
            self.draft(&format!("{DELETION_PREFIX}{tenant}")).new = Some(true.into());
        }
        let draft = self.draft(unit);
        draft.deletes_data = edit.action() == Action::Delete;
        draft.new = match (edit.action(), field) {
            (Action::Remove, Some(field)) if draft.new.as_ref().and_then(|it| it.get(field)).is_none() => {
                return Err(Refused::not_stored(unit, &edit.key));
            }
            (Action::Remove | Action::Delete, None) => None,
            (Action::Rollback, _) => earlier_value(unit, &draft.old, edit.version)?,
            _ if !kind.is_section() => Some(given),
            (_, Some(field)) => Some(section(unit, draft.new.as_ref(), Json::from_iter([(field, given)]), true)?),
            (action, None) => Some(section(unit, draft.new.as_ref(), given, action != Action::Replace)?),
        };
        if draft.new.as_ref().is_some_and(|value| value.to_string().len() > MAX_VALUE_BYTES) {
            return Err(Refused::invalid(format!(
                "{unit}: has more than {MAX_VALUE_BYTES} bytes: keep it in the file"
            )));
        }
        Ok(())
    }

    fn check_state(&mut self, edit: &QueryEdit, unit: &str, kind: Unit<'_>, is_stored: bool) -> Result<(), Refused> {
        let action = edit.action();
        if !edit.etag.is_empty() && edit.etag != self.draft(unit).old.etag() {
            return Err(Refused::new(Refusal::Changed, format!("{unit}: was changed in the meantime: read it again")));
        }
        match (action, kind) {
            (Action::Delete, Unit::Tenant(_)) => Ok(()),
            (Action::Remove | Action::Delete | Action::Update, _) if !is_stored => Err(Refused::not_stored(unit, unit)),
            (Action::Remove, _) => Ok(()),
            (Action::Replace, Unit::Deletion(_)) if is_stored => Ok(()), // as a list has returned it
            (Action::Create, _) if is_stored => {
                Err(Refused::new(Refusal::Exists, format!("{unit}: exists already: change it, or choose another name")))
            }
            (_, Unit::Deletion(_)) => {
                Err(Refused::invalid(format!("{unit}: only `brokerctl tenants delete` sets this")))
            }
            (_, Unit::Tenant(tenant)) if (self.read)(&format!("{DELETION_PREFIX}{tenant}")).value().is_some() => {
                Err(Refused::invalid(format!(
                    "{unit}: the tenant is being deleted: wait for that, or end it with `brokerctl conf unset \
                     {DELETION_PREFIX}{tenant}`"
                )))
            }
            _ => Ok(()),
        }
    }
}

/// `null` for an action without a value.
fn given_value(edit: &QueryEdit) -> Result<Json, Refused> {
    match edit.action() {
        Action::Remove | Action::Delete | Action::Rollback => Ok(Json::Null),
        Action::Replace | Action::Merge | Action::Create | Action::Update => match serde_json::from_str(&edit.value) {
            Ok(Json::Null) => Err(Refused::invalid("the value is missing")),
            value => value.map_err(|error| Refused::invalid(format!("the value is no JSON: {error}"))),
        },
        _ => Err(Refused::invalid("unsupported request of another version")),
    }
}

/// A key with the value `null` is left out.
fn section(unit: &str, current: Option<&Json>, given: Json, keeps_others: bool) -> Result<Json, Refused> {
    let Json::Object(given) = given else {
        let keys = if matches!(Unit::parse(unit), Ok(Unit::Tenant(_))) {
            ": max_connections, messages_rate or max_stored_bytes"
        } else {
            ""
        };
        return Err(Refused::invalid(format!("{unit}: is a section: set one of its keys{keys}")));
    };
    // The kept secrets become placeholders too, so that they cannot follow a new address.
    let mut fields = match current.filter(|_| keeps_others).map(|value| shown(unit, value)) {
        Some(Json::Object(fields)) => fields,
        _ => Map::new(),
    };
    fields.extend(given);
    fields.retain(|_, value| !value.is_null());
    headers::with_stored(unit, fields, current).map_err(Refused::invalid)
}

/// Version 0 is the time before the unit was stored.
fn earlier_value(unit: &str, row: &Versions, number: Option<u64>) -> Result<Option<Json>, Refused> {
    let Some(oldest) = row.versions.last() else { return Err(Refused::not_stored(unit, unit)) };
    let number = number.unwrap_or_else(|| row.number().saturating_sub(1));
    match row.versions.iter().find(|version| version.number == number) {
        Some(version) => Ok(version.value.clone()),
        None if number == 0 => Ok(None),
        None => {
            let why = format!("{unit}: has no version {number}, but only {} to {}", oldest.number, row.number());
            Err(Refused::new(Refusal::NotFound, why))
        }
    }
}

/// One row for each changed key, without secrets. A section without keys has a row for itself.
pub(super) fn key_changes(unit: &str, draft: &Draft) -> Vec<QueryKeyChange> {
    let values = [draft.old.value(), draft.new.as_ref()];
    let row = |key: String, values: [Option<Json>; 2]| {
        let mut row =
            QueryKeyChange { unit: unit.to_owned(), version: draft.old.number() + 1, key, ..QueryKeyChange::default() };
        [row.old, row.new] = values.map(|value| value.map(|it| it.to_string()).unwrap_or_default());
        row
    };
    let hidden = values.map(|value| value.map(|value| shown(unit, value)));
    let fields: BTreeSet<&String> =
        values.iter().flatten().filter_map(|it| it.as_object()).flat_map(Map::keys).collect();
    if fields.is_empty() || !draft.is_change() {
        return vec![row(unit.to_owned(), hidden)];
    }
    let is_changed = |field: &&String| values[0].and_then(|it| it.get(field)) != values[1].and_then(|it| it.get(field));
    let of_field = |field: &String| hidden.each_ref().map(|value| value.as_ref()?.get(field).cloned());
    fields.into_iter().filter(is_changed).map(|field| row(format!("{unit}.{field}"), of_field(field))).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;

    const HOOK: &str = "bridges.hook";

    fn apply(stored: &[Json], action: Action, key: &str, value: &Json) -> Result<BTreeMap<String, Draft>, Refused> {
        let add =
            |row: Versions, value: &Json| Versions::parse(&row.followed_by(row.id() + 1, "", Some(value.clone())));
        let row = stored.iter().fold(Versions::default(), add);
        drafts(
            &[QueryEdit::new(action, key, value)],
            |unit| if unit == HOOK { row.clone() } else { Versions::default() },
        )
    }

    #[test]
    fn merge_keeps_secrets_but_not_for_another_server() {
        let old = [json!({ "address": "https://a.test/token", "headers": ["X: secret"] })];
        let draft = apply(&old, Action::Merge, "bridges.hook.timeout", &json!("5s")).unwrap().remove(HOOK).unwrap();
        assert_eq!(
            draft.new,
            Some(json!({ "address": "https://a.test/token", "headers": ["X: secret"], "timeout": "5s" }))
        );
        for (key, value) in [("bridges.hook.address", "https://b.test/"), ("bridges.hook.proxy", "http://b.test:80")] {
            assert!(apply(&old, Action::Merge, key, &json!(value)).unwrap_err().why.contains("another server"));
        }
    }

    #[test]
    fn equal_value_writes_nothing() {
        let old = json!({ "address": "https://a.test/token" });
        for value in [old.clone(), shown(HOOK, &old)] {
            assert!(!apply(std::slice::from_ref(&old), Action::Replace, HOOK, &value).unwrap()[HOOK].is_change());
        }
    }

    #[test]
    fn rollback_of_the_first_version_removes_the_unit() {
        let versions = [json!({ "timeout": "1s" }), json!({ "timeout": "2s" })];
        let new =
            |count| apply(&versions[..count], Action::Rollback, HOOK, &Json::Null).unwrap().remove(HOOK).unwrap().new;
        assert_eq!((new(2), new(1)), (Some(versions[0].clone()), None));
    }

    #[test]
    fn changed_secret_is_reported_without_its_value() {
        let old = [json!({ "address": "https://a.test", "headers": ["X: hunter2"] })];
        let drafts = apply(&old, Action::Merge, HOOK, &json!({ "headers": ["X: hunter3"] })).unwrap();
        let changes = key_changes(HOOK, &drafts[HOOK]);
        assert_eq!(changes.len(), 1);
        assert!(!format!("{changes:?}").contains("hunter"));
    }
}
