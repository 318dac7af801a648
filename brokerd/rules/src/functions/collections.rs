//! Functions of arrays and objects.

use super::{Call, Function, plain_function};
use crate::error::{Failure, Result};
use crate::operators::are_equal;
use crate::value::{Entry, MAX_DEPTH, Text, Value, entries_of, put};

pub(super) const ALL: &[Function] = &[
    plain_function("nth", 2..=2, |call| nth(call.value(1).as_array()?, call.value(0).as_count()?)),
    plain_function("first", 1..=1, |call| nth(call.value(0).as_array()?, 1)),
    plain_function("last", 1..=1, |call| call.value(0).as_array().and_then(|items| nth(items, items.len()))),
    plain_function("length", 1..=1, |call| Ok(Value::from_count(call.value(0).as_array()?.len()))),
    plain_function("sublist", 2..=3, sublist),
    plain_function("contains", 2..=2, contains),
    plain_function("is_empty", 1..=1, is_empty),
    plain_function("map", 1..=1, map),
    plain_function("map_new", 0..=0, |_| Value::object(Vec::new())),
    plain_function("map_size", 1..=1, |call| Ok(Value::from_count(map(call)?.as_object()?.len()))),
    plain_function("map_keys", 1..=1, |call| map_entries(call, |(key, _)| Ok(Value::Text(key)))),
    plain_function("map_values", 1..=1, |call| map_entries(call, |(_, value)| Ok(value))),
    plain_function("map_to_entries", 1..=1, |call| {
        map_entries(call, |(key, value)| Value::object(vec![("key".into(), Value::Text(key)), ("value".into(), value)]))
    }),
    plain_function("map_get", 2..=3, |call| dotted_path(call).and_then(|path| get(call, &path))),
    plain_function("map_put", 3..=3, |call| dotted_path(call).and_then(|path| set(call, path))),
    plain_function("mget", 2..=3, |call| key_path(call).and_then(|path| get(call, &path))),
    plain_function("mput", 3..=3, |call| key_path(call).and_then(|path| set(call, path))),
];

fn nth<'a>(items: &[Value<'a>], position: usize) -> Result<Value<'a>> {
    let item = position.checked_sub(1).and_then(|place| items.get(place));
    item.cloned()
        .ok_or_else(|| Failure::new(format!("the array has {} elements, and none at this position", items.len())))
}

/// `sublist([start,] length, array)`
fn sublist<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (start, at) = if call.has_argument(2) { (call.value(0).as_count()?, 1) } else { (1, 0) };
    let (length, items) = (call.value(at).as_count()?, call.value(at + 1).as_array()?);
    let skipped = start.checked_sub(1).ok_or_else(|| Failure::new("the start counts from 1"))?;
    call.budget.charge_elements(length.min(items.len()) * 4)?;
    Value::array(items.iter().skip(skipped).take(length).cloned().collect())
}

fn contains<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let items = call.value(1).as_array()?;
    call.budget.charge_elements(items.len())?;
    for item in items {
        if are_equal(call.value(0), item, call.budget)? {
            return Ok(Value::Bool(true));
        }
    }
    Ok(Value::Bool(false))
}

fn is_empty<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    if matches!(call.value(0), Value::Text(text) if text.is_empty()) {
        return Ok(Value::Bool(true));
    }
    match call.fields.parse_if_text(call.value(0).clone(), call.budget)? {
        Value::Array(items) => Ok(Value::Bool(items.is_empty())),
        Value::Object(entries) => Ok(Value::Bool(entries.is_empty())),
        _ => Err(call.value(0).type_error("an array or an object")),
    }
}

fn map<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    match call.fields.parse_if_text(call.value(0).clone(), call.budget)? {
        object @ Value::Object(_) => Ok(object),
        _ => Err(call.value(0).type_error("an object")),
    }
}

/// Maps the entries of an object to an array, in the order of the keys.
fn map_entries<'a>(call: &mut Call<'_, 'a>, item: fn(Entry<'a>) -> Result<Value<'a>>) -> Result<Value<'a>> {
    let mut entries = entries_of(&map(call)?, call.budget)?;
    call.budget.step(entries.len())?;
    call.budget.charge_read(entries.iter().map(|(key, _)| key.len()).sum())?;
    entries.sort_by(|(one, _), (other, _)| one.cmp(other));
    Value::array(entries.into_iter().map(item).collect::<Result<_>>()?)
}

/// Splits `a.b.c` into its keys. Stops at one key more than the maximum depth of a value.
fn dotted_path<'a>(call: &mut Call<'_, 'a>) -> Result<Vec<Text<'a>>> {
    let keys = call.text(0)?.splitn(usize::from(MAX_DEPTH) + 1, |byte| *byte == b'.');
    keys.map(|key| call.budget.charge_elements(4).map(|()| Text::Shared(key.into()))).collect()
}

/// One key, or an array of them.
fn key_path<'a>(call: &mut Call<'_, 'a>) -> Result<Vec<Text<'a>>> {
    let keys = call.value(0).as_array().unwrap_or(&call.arguments[..1]);
    keys.iter().map(|key| super::concat([key], call.budget)?.as_text().cloned()).collect()
}

fn get<'a>(call: &mut Call<'_, 'a>, path: &[Text<'a>]) -> Result<Value<'a>> {
    let found =
        path.iter().try_fold(call.value(1).clone(), |value, key| call.fields.value_at_key(&value, key, call.budget))?;
    Ok(if found.is_missing() { call.value(2).clone() } else { found })
}

fn set<'a>(call: &mut Call<'_, 'a>, path: Vec<Text<'a>>) -> Result<Value<'a>> {
    let mut entries = entries_of(call.value(2), call.budget)?;
    put(&mut entries, path.into_iter(), call.value(1).clone(), call.budget)?;
    Value::object(entries)
}
