//! Reads JSON into values, and writes values as JSON.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::budget::Budget;
use crate::error::{Failure, Result};
use crate::value::{Entry, MAX_DEPTH, Text, Value, utf8};

const VALUES_OF_STEP: usize = 4;
/// Up to this size, comparing all keys of an object is faster than sorting them.
const SMALL_OBJECT: usize = 32;

/// Why a text was not read.
#[derive(Clone)]
pub(crate) enum NotRead {
    Malformed(Failure),
    /// It may be JSON. The steps of other rules are not used up for it.
    BeyondLimit(Failure),
}

impl NotRead {
    pub(crate) fn failure(self) -> Failure {
        let (Self::Malformed(failure) | Self::BeyondLimit(failure)) = self;
        failure
    }
}

pub(crate) fn parse<'a>(text: &Text<'a>, budget: &mut Budget) -> Result<Value<'a>, NotRead> {
    let too_large = || NotRead::BeyondLimit(Failure::new("the JSON is too large for the steps of a message"));
    let steps = Budget::steps_for(text.len());
    let most = budget.steps_left().checked_sub(steps).ok_or_else(too_large)? * VALUES_OF_STEP;
    let mut progress = Progress { values_left: most, is_too_deep: false };
    let read = match text {
        Text::Borrowed(bytes) => read(bytes, &mut progress, Text::Borrowed),
        Text::Shared(bytes) => read(bytes, &mut progress, |bytes| Text::Shared(bytes.into())),
    };
    let values = if progress.values_left == 0 { 0 } else { most - progress.values_left };
    budget.step(1 + steps + values / VALUES_OF_STEP).map_err(NotRead::BeyondLimit)?;
    read.map_err(|error| match progress {
        Progress { values_left: 0, .. } => too_large(),
        Progress { is_too_deep: true, .. } => {
            NotRead::BeyondLimit(Failure::new(format!("the JSON is nested more than {MAX_DEPTH} levels deep")))
        }
        _ => NotRead::Malformed(Failure::new(format!("it is not JSON: {error}"))),
    })
}

/// The value is missing if the text is not JSON.
pub(crate) fn try_parse<'a>(text: &Text<'a>, budget: &mut Budget) -> Result<Value<'a>> {
    or_missing(parse(text, budget))
}

pub(crate) fn or_missing(read: Result<Value<'_>, NotRead>) -> Result<Value<'_>> {
    match read {
        Err(NotRead::Malformed(_)) => Ok(Value::Missing),
        read => read.map_err(NotRead::failure),
    }
}

pub(crate) fn is_valid(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

struct Progress {
    values_left: usize,
    is_too_deep: bool,
}

fn read<'de, 'a>(
    bytes: &'de [u8],
    progress: &mut Progress,
    keep: fn(&'de [u8]) -> Text<'a>,
) -> serde_json::Result<Value<'a>> {
    // One check of all bytes is faster than one for each string.
    let text = std::str::from_utf8(bytes).map_err(|_| <serde_json::Error as de::Error>::custom("invalid UTF-8"))?;
    let mut reader = serde_json::Deserializer::from_str(text);
    let value = Reading { progress, keep, depth: 0 }.deserialize(&mut reader)?;
    reader.end().map(|()| value)
}

struct Reading<'p, 'de, 'a> {
    progress: &'p mut Progress,
    keep: fn(&'de [u8]) -> Text<'a>,
    depth: u8,
}

impl<'de, 'a> Reading<'_, 'de, 'a> {
    fn inner(&mut self) -> Reading<'_, 'de, 'a> {
        Reading { progress: self.progress, keep: self.keep, depth: self.depth + 1 }
    }

    fn enter<E: de::Error>(&mut self) -> Result<(), E> {
        self.progress.is_too_deep = self.depth >= MAX_DEPTH;
        if self.progress.is_too_deep { Err(E::custom("too deep")) } else { Ok(()) }
    }
}

impl<'de, 'a> DeserializeSeed<'de> for Reading<'_, 'de, 'a> {
    type Value = Value<'a>;

    fn deserialize<D: de::Deserializer<'de>>(self, reader: D) -> Result<Value<'a>, D::Error> {
        let left = self.progress.values_left.checked_sub(1);
        self.progress.values_left = left.ok_or_else(|| de::Error::custom("too large"))?;
        reader.deserialize_any(self)
    }
}

impl<'de, 'a> Visitor<'de> for Reading<'_, 'de, 'a> {
    type Value = Value<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value<'a>, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value<'a>, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value<'a>, E> {
        Ok(Value::Int(number))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value<'a>, E> {
        Ok(i64::try_from(number).map_or(Value::Float(number as f64), Value::Int))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value<'a>, E> {
        Ok(Value::Float(number))
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Value<'a>, E> {
        Ok(Value::Text((self.keep)(text.as_bytes())))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value<'a>, E> {
        Ok(Value::copied(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut access: A) -> Result<Value<'a>, A::Error> {
        self.enter()?;
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(self.inner())? {
            items.push(item);
        }
        Value::array(items).map_err(de::Error::custom)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut access: A) -> Result<Value<'a>, A::Error> {
        self.enter()?;
        let mut entries = Vec::with_capacity(if self.depth == 0 { 16 } else { 0 });
        while let Some(Value::Text(key)) = access.next_key_seed(self.inner())? {
            entries.push((key, access.next_value_seed(self.inner())?));
        }
        Value::object(without_repeated_keys(entries)).map_err(de::Error::custom)
    }
}

/// Of equal keys, the last wins. A rule and the receiver of its output must not see different values.
pub(crate) fn without_repeated_keys(mut entries: Vec<Entry<'_>>) -> Vec<Entry<'_>> {
    let is_repeated = |at: usize| entries[..at].iter().any(|(key, _)| **key == *entries[at].0);
    if entries.len() > SMALL_OBJECT || (1..entries.len()).any(is_repeated) {
        entries.reverse();
        entries.sort_by(|(one, _), (other, _)| one.cmp(other));
        entries.dedup_by(|(later, _), (first, _)| **later == **first);
    }
    entries
}

/// A missing value is null. Binary data in an object gets the key `KEY_base64`.
pub(crate) fn write(value: &Value<'_>, out: &mut Vec<u8>, budget: &mut Budget) -> Result<()> {
    match value {
        Value::Text(text) => return write_string(utf8(text)?, out, budget),
        Value::Object(entries) => return write_object(entries, out, budget),
        Value::Array(items) => {
            budget.build(2 + items.len())?;
            budget.visit(items.len() * 2)?;
            out.push(b'[');
            for (at, item) in items.iter().enumerate() {
                out.extend((at > 0).then_some(b','));
                write(item, out, budget)?;
            }
            out.push(b']');
            return Ok(());
        }
        _ => {}
    }
    let before = out.len();
    // A vector takes all bytes.
    let _ = match value {
        Value::Bool(value) => serde_json::to_writer(&mut *out, value),
        Value::Int(number) => serde_json::to_writer(&mut *out, number),
        Value::Float(number) => serde_json::to_writer(&mut *out, number),
        _ => serde_json::to_writer(&mut *out, &()),
    };
    budget.build(out.len() - before)
}

pub(crate) fn write_object(entries: &[Entry<'_>], out: &mut Vec<u8>, budget: &mut Budget) -> Result<()> {
    budget.build(2 + 2 * entries.len())?;
    budget.visit(entries.len() * 4)?;
    out.push(b'{');
    for (at, (key, value)) in entries.iter().enumerate() {
        out.extend((at > 0).then_some(b','));
        let key = utf8(key)?;
        let Value::Text(bytes) = value else {
            write_string(key, out, budget)?;
            out.push(b':');
            write(value, out, budget)?;
            continue;
        };
        // As in the messages of bridges, because PostgreSQL's text cannot contain NUL.
        let text = std::str::from_utf8(bytes).ok().filter(|_| key != "payload" || !bytes.contains(&0));
        match text {
            Some(_) => write_string(key, out, budget)?,
            None => write_string(&format!("{key}_base64"), out, budget)?,
        }
        out.push(b':');
        match text {
            Some(text) => write_string(text, out, budget)?,
            None => write_string(&STANDARD.encode(&**bytes), out, budget)?,
        }
    }
    out.push(b'}');
    Ok(())
}

pub(crate) fn write_string(text: &str, out: &mut Vec<u8>, budget: &mut Budget) -> Result<()> {
    budget.build(text.len())?;
    let least = out.len() + text.len();
    let _ = serde_json::to_writer(&mut *out, text); // a vector takes all bytes
    budget.build(out.len() - least)
}

/// Text stays as it is, and other values become JSON.
pub(crate) fn write_plain(value: &Value<'_>, out: &mut Vec<u8>, budget: &mut Budget) -> Result<()> {
    let Value::Text(text) = value else { return write(value, out, budget) };
    budget.build(text.len())?;
    out.extend_from_slice(text);
    Ok(())
}
