//! The values that are queued with an output for a bridge, so that a changed template can be applied to it later.
//! `docs/contributing/store-format.md` has the format.

use std::cell::OnceCell;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use counters::Counter;

use super::{Key, Scope, Template, escape};
use crate::budget::Budget;
use crate::error::{Failure, Result};
use crate::input::Fields;
use crate::json;
use crate::value::{Text, Value, find};

/// Each row of a FOREACH would repeat the whole message. So it keeps only these fields, and only small values.
const FOREACH_FIELDS: [&str; 5] = ["clientid", "username", "topic", "timestamp", "payload"];
const MAX_FOREACH_VALUE_SIZE: usize = 1024;
/// A rule may pick a number from a large message, whose payload must not fill the queue then.
const MAX_VALUE_SIZE: usize = 4096;
/// A large value leaves this many bytes for the small values after it.
const SMALL_VALUE_RESERVE: usize = 2048;

/// Returns the values as JSON. Those that would exceed `room` bytes are omitted.
pub(crate) fn save<'t>(
    scope: &Scope<'_, '_>,
    templates: impl Iterator<Item = &'t Template>,
    body: &[u8],
    is_in_loop: bool,
    capacity: usize,
    budget: &mut Budget,
) -> Result<Vec<u8>> {
    let fields = match is_in_loop {
        true => FOREACH_FIELDS
            .into_iter()
            .map(|it| Ok((it.into(), scope.fields.get(it, budget)?)))
            .collect::<Result<_>>()?,
        false => scope.fields.all(budget)?,
    };
    // An object in the row may be only a part of its field, as in `SELECT payload.a`.
    let is_needed = |name: &[u8]| {
        matches!(find(scope.row, name), None | Some(Value::Object(_)))
            && scope.aliases.iter().all(|it| it.as_bytes() != name)
    };
    let max_value_size = if is_in_loop { MAX_FOREACH_VALUE_SIZE } else { MAX_VALUE_SIZE.max(body.len()) };
    let mut writer = Writer { out: Vec::with_capacity(512), body, capacity, max_value_size, has_omitted: false };
    writer.out.extend(b"[[");
    scope.row.iter().try_for_each(|(name, value)| writer.add(name, value, budget))?;
    writer.out.extend(b"],[");
    fields.iter().filter(|(name, _)| is_needed(name)).try_for_each(|(name, value)| writer.add(name, value, budget))?;
    writer.out.extend(b"],[");
    if is_in_loop || writer.has_omitted {
        for part in templates.flat_map(|template| &template.parts).filter(|part| !part.path.is_empty()) {
            writer.add(name_of(&part.path).as_bytes(), &scope.get(&part.path, budget)?, budget)?;
        }
    }
    writer.out.extend(b"]]");
    Ok(writer.out)
}

fn name_of(path: &[Key]) -> String {
    path.iter().fold(String::new(), |all, key| match key {
        Key::Name(name) => all + "'" + &name.replace('\'', "''") + "'.",
        Key::Index(index) => format!("{all}{index}."),
    })
}

struct Writer<'w> {
    out: Vec<u8>,
    body: &'w [u8],
    capacity: usize,
    /// In bytes.
    max_value_size: usize,
    has_omitted: bool,
}

impl Writer<'_> {
    fn add(&mut self, name: &[u8], value: &Value<'_>, budget: &mut Budget) -> Result<()> {
        let out = &mut self.out;
        budget.charge_elements(4)?;
        out.extend(if out.ends_with(b"[") { &b"["[..] } else { b",[" });
        json::write_string(budget.utf8(name)?, out, budget)?;
        let (begin, left) = (out.len(), self.capacity.saturating_sub(out.len()));
        let most = self.max_value_size.min(left - SMALL_VALUE_RESERVE.min(left / 2));
        let form: &[u8] = match value {
            Value::Missing => b"]",
            Value::Text(text) if **text == *self.body => br#",null,"body"]"#,
            Value::Text(text) if text.len() > most => OMITTED,
            _ => budget.run_optional(most, |budget| write(value, out, budget)).unwrap_or(OMITTED),
        };
        if form == OMITTED {
            out.truncate(begin);
            self.has_omitted = true;
            Counter::TemplateValuesOmitted.count_in_process(1);
        }
        out.extend(form);
        Ok(())
    }
}

const OMITTED: &[u8] = br#",null,"omitted"]"#;

/// Returns the end of the entry.
fn write(value: &Value<'_>, out: &mut Vec<u8>, budget: &mut Budget) -> Result<&'static [u8]> {
    out.push(b',');
    match value {
        Value::Text(bytes) if std::str::from_utf8(bytes).is_err() => {
            json::write_string(&STANDARD.encode(&**bytes), out, budget).map(|()| &br#","base64"]"#[..])
        }
        _ => json::write(value, out, budget).map(|()| &b"]"[..]),
    }
}

/// Names with their values. `None` is a value that was omitted.
type NamedValues<'a> = Vec<(Text<'a>, Option<Value<'a>>)>;

#[derive(Default)]
pub(crate) struct SavedValues<'a> {
    row: Option<NamedValues<'a>>,
    fields: NamedValues<'a>,
    placeholders: NamedValues<'a>,
    payload: OnceCell<Option<Value<'a>>>,
}

impl<'a> SavedValues<'a> {
    pub(crate) fn read(text: &'a [u8], body: &'a [u8], budget: &mut Budget) -> Option<Self> {
        let entry = |entry: &Value<'a>| {
            let [Value::Text(name), rest @ ..] = entry.as_array().ok()? else { return None };
            let value = match rest {
                [] => Some(Value::Missing),
                [value] => Some(value.clone()),
                [_, Value::Text(form)] if **form == *b"body" => Some(Value::Text(Text::Borrowed(body))),
                [Value::Text(text), Value::Text(form)] if **form == *b"base64" => {
                    STANDARD.decode(&**text).ok().map(Value::copy_text)
                }
                _ => None,
            };
            Some((name.clone(), value))
        };
        let lists = json::parse(&Text::Borrowed(text), budget).ok()?;
        let list = |at: usize| {
            lists.as_array().ok()?.get(at)?.as_array().ok()?.iter().map(entry).collect::<Option<NamedValues<'a>>>()
        };
        Some(Self { row: Some(list(0)?), fields: list(1)?, placeholders: list(2)?, ..Self::default() })
    }

    /// For an output without saved values. The queue knows its publisher and topic, and its body may be the row.
    pub(crate) fn from_queue(fields: &Fields<'a>, row: Option<&'a [u8]>, budget: &mut Budget) -> Self {
        let row = row.and_then(|row| json::parse(&Text::Borrowed(row), budget).ok());
        let row = row.as_ref().and_then(|row| row.as_object().ok());
        let known = ["clientid", "username", "topic"].map(|name| (name.into(), fields.get(name, budget).ok()));
        let has_payload = matches!(row.and_then(|row| find(row, b"payload")), Some(Value::Text(_)));
        // JSON has turned missing values into null.
        let value = |it: &Value<'a>| if matches!(it, Value::Null) { Value::Missing } else { it.clone() };
        Self {
            row: row.map(|row| row.iter().map(|(name, it)| (name.clone(), Some(value(it)))).collect()),
            fields: known.into_iter().chain((!has_payload).then(|| ("payload".into(), None))).collect(),
            ..Self::default()
        }
    }

    /// `None` if a value was not saved, or is not allowed at its position.
    pub(crate) fn render(&self, template: &Template, fields: &Fields<'a>, budget: &mut Budget) -> Option<Vec<u8>> {
        let scope = Scope { row: &[], aliases: &[], fields };
        let filled = template.fill(budget, |part, out, budget| {
            let value = self.get(&part.path, &scope, budget).ok_or_else(|| Failure::new("the value was not saved"))?;
            escape::write(part.context, &value, &scope, out, budget)
        });
        filled.ok()
    }

    pub(crate) fn row(&self) -> Option<Value<'a>> {
        let entries = self.row.as_ref()?.iter().map(|(name, value)| Some((name.clone(), value.clone()?)));
        Value::object(entries.collect::<Option<_>>()?).ok()
    }

    /// Like [`Scope::get`].
    fn get(&self, path: &[Key], scope: &Scope<'_, 'a>, budget: &mut Budget) -> Option<Value<'a>> {
        let entry = |list: &NamedValues<'a>, name: &str| {
            list.iter().find(|it| *it.0 == *name.as_bytes()).map(|it| it.1.clone())
        };
        let [Key::Name(name), rest @ ..] = path else { return self.row() };
        if let Some(Some(value)) = entry(&self.placeholders, &name_of(path)) {
            return Some(value);
        }
        let mut found: Option<Value<'a>> = None;
        for value in self.row.iter().chain([&self.fields]).filter_map(|list| entry(list, name)) {
            if found.as_ref().is_some_and(|found| !found.is_missing()) {
                break;
            }
            let value = match value? {
                Value::Text(text) if &**name == "payload" && !rest.is_empty() => {
                    self.payload.get_or_init(|| json::parse(&text, budget).ok()).clone()?
                }
                value => value,
            };
            found = Some(scope.resolve_path(value, rest, budget).ok()?);
        }
        found
    }
}
