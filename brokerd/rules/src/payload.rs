//! The payload as JSON. The first rule that needs it pays for reading it, and the others share the result.
//!
//! Checking JSON is much faster than building its values. So a large payload is only checked at first, and a member of its
//! object is built when a rule asks for it.

use std::cell::OnceCell;
use std::ops::RangeInclusive;

use serde::de::{DeserializeOwned, IgnoredAny};

use crate::budget::Budget;
use crate::error::Result;
use crate::json::{self, ParseError};
use crate::value::{Text, Value};

/// The payload sizes that are outlined first. Above them, a second pass would take too many of a rule's steps.
const SHALLOW_PARSE_SIZES: RangeInclusive<usize> = 64 << 10..=3 << 19;
const WHITESPACE: [char; 4] = [' ', '\t', '\r', '\n'];

pub(crate) struct Payload<'a> {
    pub(crate) whole: LazyJson<'a>,
    outline: OnceCell<ShallowJson<'a>>,
}

pub(crate) enum ShallowJson<'a> {
    Object(Vec<(String, LazyJson<'a>)>),
    OtherJson,
    Malformed,
}

/// JSON that is read when it is first needed.
pub(crate) struct LazyJson<'a> {
    pub(crate) text: &'a [u8],
    parsed: OnceCell<Result<Value<'a>, ParseError>>,
}

impl<'a> LazyJson<'a> {
    const fn new(text: &'a [u8]) -> Self {
        Self { text, parsed: OnceCell::new() }
    }

    pub(crate) fn value(&self, budget: &mut Budget) -> Result<Value<'a>, ParseError> {
        if let Some(parsed) = self.parsed.get() {
            return parsed.clone();
        }
        // A failure for lack of steps is not cached, because other rules have their own budgets.
        let parsed = json::parse(&Text::Borrowed(self.text), budget);
        if budget.is_exceeded() { parsed } else { self.parsed.get_or_init(|| parsed).clone() }
    }
}

impl<'a> Payload<'a> {
    pub(crate) const fn new(text: &'a [u8]) -> Self {
        Self { whole: LazyJson::new(text), outline: OnceCell::new() }
    }

    /// `None` if the payload is to be read as a whole.
    pub(crate) fn shallow_json(&self, budget: &mut Budget) -> Result<Option<&ShallowJson<'a>>> {
        let text = self.whole.text;
        if !SHALLOW_PARSE_SIZES.contains(&text.len()) || self.outline.get().is_some() {
            return Ok(self.outline.get());
        }
        budget.charge_scan(text.len())?;
        let text = json::without_padding(std::str::from_utf8(text).unwrap_or_default()).trim_matches(WHITESPACE);
        let outline = match text.strip_prefix('{') {
            Some(inner) => members(inner, budget).map(ShallowJson::Object),
            None => json::is_valid(text).then_some(ShallowJson::OtherJson),
        };
        budget.step(1)?; // `members` may have ended for lack of steps
        Ok(Some(self.outline.get_or_init(|| outline.unwrap_or(ShallowJson::Malformed))))
    }
}

/// `rest` follows the opening brace.
fn members<'a>(mut rest: &'a str, budget: &mut Budget) -> Option<Vec<(String, LazyJson<'a>)>> {
    let mut members = Vec::new();
    while rest.trim_start_matches(WHITESPACE) != "}" {
        budget.step(1).ok()?;
        let (key, _) = take_value(&mut rest, if members.is_empty() { "" } else { "," })?;
        let (IgnoredAny, text) = take_value(&mut rest, ":")?;
        members.push((key, LazyJson::new(text.as_bytes())));
    }
    Some(members)
}

/// Consumes a separator and the value after it. Returns the value with its text.
fn take_value<'a, T: DeserializeOwned>(rest: &mut &'a str, sign: &str) -> Option<(T, &'a str)> {
    let text = rest.trim_start_matches(WHITESPACE).strip_prefix(sign)?;
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    let value = values.next()?.ok()?;
    let (text, after) = text.split_at_checked(values.byte_offset())?;
    *rest = after;
    Some((value, text))
}
