//! Reads JSON into values, and writes values as JSON.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::budget::{Budget, STEPS_PER_FAILURE};
use crate::error::{Failure, Result};
use crate::number::{DigitScanner, round_trips_as_float};
use crate::value::{Entry, MAX_DEPTH, Text, Value};

/// Up to this size, comparing all keys of an object is faster than sorting them.
const SMALL_OBJECT: usize = 32;

/// Why a text could not be parsed.
#[derive(Clone)]
pub(crate) enum ParseError {
    Malformed(Failure),
    /// The text exceeds a limit, but may be valid JSON.
    BeyondLimit(Failure),
}

impl ParseError {
    pub(crate) fn failure(self) -> Failure {
        let (Self::Malformed(failure) | Self::BeyondLimit(failure)) = self;
        failure
    }
}

pub(crate) fn parse<'a>(text: &Text<'a>, budget: &mut Budget) -> Result<Value<'a>, ParseError> {
    let too_large = || ParseError::BeyondLimit(Failure::new("the JSON is too large for the limit of steps"));
    budget.step(1).and_then(|()| budget.charge_read(text.len())).map_err(|_| too_large())?;
    let mut progress = ParseState { budget, is_too_deep: false };
    let read = match text {
        Text::Borrowed(bytes) => read(bytes, &mut progress, Text::Borrowed),
        Text::Shared(bytes) => read(bytes, &mut progress, |bytes| Text::Shared(bytes.into())),
    };
    if read.is_err() {
        progress.budget.step(STEPS_PER_FAILURE / 2).map_err(|_| too_large())?;
    }
    read.map_err(|error| match progress {
        ParseState { is_too_deep: true, .. } => {
            ParseError::BeyondLimit(Failure::new(format!("the JSON is nested more than {MAX_DEPTH} levels deep")))
        }
        _ => ParseError::Malformed(Failure::new(format!("it is not JSON: {error}"))),
    })
}

/// The value is missing if the text is not JSON.
pub(crate) fn missing_if_malformed(read: Result<Value<'_>, ParseError>) -> Result<Value<'_>> {
    match read {
        Err(ParseError::Malformed(_)) => Ok(Value::Missing),
        read => read.map_err(ParseError::failure),
    }
}

pub(crate) fn is_valid(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Windows writes a byte order mark before JSON, and firmware in C often sends a NUL after it.
pub(crate) fn without_padding(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text).trim_end_matches('\0')
}

struct ParseState<'b> {
    budget: &'b mut Budget,
    is_too_deep: bool,
}

fn read<'de, 'a>(
    bytes: &'de [u8],
    progress: &mut ParseState<'_>,
    to_text: fn(&'de [u8]) -> Text<'a>,
) -> serde_json::Result<Value<'a>> {
    // One check of all bytes is faster than one for each string.
    let text = std::str::from_utf8(bytes).map_err(|_| <serde_json::Error as de::Error>::custom("invalid UTF-8"))?;
    let text = without_padding(text);
    let digits = &mut DigitScanner::new(text.as_bytes());
    let mut reader = serde_json::Deserializer::from_str(text);
    let value = ValueVisitor { progress, digits, to_text, depth: 0 }.deserialize(&mut reader)?;
    reader.end().map(|()| value)
}

struct ValueVisitor<'p, 'b, 'de, 'a> {
    progress: &'p mut ParseState<'b>,
    digits: &'p mut DigitScanner<'de>,
    to_text: fn(&'de [u8]) -> Text<'a>,
    depth: u8,
}

impl<'b, 'de, 'a> ValueVisitor<'_, 'b, 'de, 'a> {
    fn inner(&mut self) -> ValueVisitor<'_, 'b, 'de, 'a> {
        ValueVisitor { progress: self.progress, digits: self.digits, to_text: self.to_text, depth: self.depth + 1 }
    }

    fn enter<E: de::Error>(&mut self) -> Result<(), E> {
        self.progress.is_too_deep = self.depth >= MAX_DEPTH;
        if self.progress.is_too_deep { Err(E::custom("too deep")) } else { self.charge(8) }
    }

    /// Eight elements cost one step, like an allocation.
    fn charge<E: de::Error>(&mut self, elements: usize) -> Result<(), E> {
        self.progress.budget.charge_elements(elements).map_err(E::custom)
    }
}

impl<'de, 'a> DeserializeSeed<'de> for ValueVisitor<'_, '_, 'de, 'a> {
    type Value = Value<'a>;

    fn deserialize<D: de::Deserializer<'de>>(mut self, reader: D) -> Result<Value<'a>, D::Error> {
        self.charge(2)?;
        reader.deserialize_any(self)
    }
}

impl<'de, 'a> Visitor<'de> for ValueVisitor<'_, '_, 'de, 'a> {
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
        self.digits.skip();
        Ok(Value::Int(number))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Value<'a>, E> {
        match i64::try_from(number) {
            Ok(number) => self.visit_i64(number),
            Err(_) => self.visit_f64(number as f64),
        }
    }

    fn visit_f64<E: de::Error>(mut self, number: f64) -> Result<Value<'a>, E> {
        let digits = self.digits.take();
        if round_trips_as_float(digits) {
            return self.charge(2).map(|()| Value::Float(number));
        }
        // More digits than 64 bits hold can need slow arithmetic.
        self.charge(if digits.len() > 21 { 2 * digits.len() } else { 8 })
            .map(|()| Value::exact((self.to_text)(digits), number))
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Value<'a>, E> {
        Ok(Value::Text((self.to_text)(text.as_bytes())))
    }

    fn visit_str<E: de::Error>(mut self, text: &str) -> Result<Value<'a>, E> {
        self.charge(4 + text.len() / 4).map(|()| Value::copy_text(text))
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
        self.charge(entries.len() * (entries.len() / 8).min(20))?;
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
        Value::Text(text) => return write_string(budget.utf8(text)?, out, budget),
        Value::Exact(number) => {
            return budget.allocate(number.digits.len()).map(|()| out.extend_from_slice(&number.digits));
        }
        Value::Object(entries) => return write_object(entries, out, budget),
        Value::Array(items) => {
            budget.allocate(2 + items.len())?;
            budget.charge_elements(items.len() * 2)?;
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
    budget.charge_elements(if value.is_float() { 3 } else { 0 })?;
    let before = out.len();
    // Writing to a vector cannot fail.
    let _ = match value {
        Value::Bool(value) => serde_json::to_writer(&mut *out, value),
        Value::Int(number) => serde_json::to_writer(&mut *out, number),
        Value::Float(number) => serde_json::to_writer(&mut *out, number),
        _ => serde_json::to_writer(&mut *out, &()),
    };
    budget.allocate(out.len() - before)
}

pub(crate) fn write_object(entries: &[Entry<'_>], out: &mut Vec<u8>, budget: &mut Budget) -> Result<()> {
    budget.allocate(2 + 2 * entries.len())?;
    budget.charge_elements(entries.len() * 4)?;
    out.push(b'{');
    for (at, (key, value)) in entries.iter().enumerate() {
        out.extend((at > 0).then_some(b','));
        let key = budget.utf8(key)?;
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
    budget.allocate(text.len())?;
    let least = out.len() + text.len();
    let _ = serde_json::to_writer(&mut *out, text); // writing to a vector cannot fail
    budget.charge_scan(out.len() - least)?;
    budget.allocate(out.len() - least)
}

/// Text stays as it is, and other values become JSON.
pub(crate) fn write_text_or_json(value: &Value<'_>, out: &mut Vec<u8>, budget: &mut Budget) -> Result<()> {
    let Value::Text(text) = value else { return write(value, out, budget) };
    budget.allocate(text.len())?;
    out.extend_from_slice(text);
    Ok(())
}
