//! Reads and validates the fields of one table in a list such as `[[rewrite]]`.

use std::ops::RangeInclusive;

use regex::Regex;

use super::notation::{format_size, has_foreign_value, is_topic_filter, parse_size};
use super::value::Value;

/// The maximum number of tables in a list. Each table is matched against many packets.
pub(super) const MAX_INLINE_TABLES: usize = 256;

const PLACEHOLDER_HINT: &str = "client id and user name are %c and %u";

pub(super) struct InlineTableReader<'a> {
    fields: &'a [(String, Value)],
    known: Vec<&'static str>,
}

impl<'a> InlineTableReader<'a> {
    pub(super) fn new(fields: &'a [(String, Value)]) -> Self {
        Self { fields, known: Vec::new() }
    }

    fn get(&mut self, name: &'static str) -> Option<&'a Value> {
        self.known.push(name);
        self.fields.iter().find(|(known, _)| known == name).map(|(_, value)| value)
    }

    /// `None` if the field is missing.
    pub(super) fn text(&mut self, name: &'static str) -> Result<Option<&'a str>, String> {
        match self.get(name) {
            Some(Value::Text(text)) if !text.is_empty() && text.len() <= 65_535 && !text.contains('\0') => {
                Ok(Some(text))
            }
            None => Ok(None),
            Some(other) => Err(format!("{name} = {other}: expected a text")),
        }
    }

    pub(super) fn required(&mut self, name: &'static str) -> Result<&'a str, String> {
        self.text(name)?.ok_or_else(|| format!("{name} is missing"))
    }

    /// A mandatory topic filter that is the same for every client.
    pub(super) fn filter(&mut self, name: &'static str) -> Result<&'a str, String> {
        let filter = self.filter_template(name)?;
        match filter.split('/').find(|level| matches!(*level, "%c" | "%u")) {
            Some(value) => {
                Err(format!("{name} = \"{filter}\": {value} is not supported here: use `+`, which matches any value"))
            }
            None => Ok(filter),
        }
    }

    /// A mandatory topic filter that may contain `%c` and `%u`.
    pub(super) fn filter_template(&mut self, name: &'static str) -> Result<&'a str, String> {
        let filter = self.required(name)?;
        if has_foreign_value(filter) {
            return Err(format!("{name} = \"{filter}\": {PLACEHOLDER_HINT}"));
        }
        if is_topic_filter(filter) { Ok(filter) } else { Err(format!("{name} = \"{filter}\" is not a topic filter")) }
    }

    /// The new topic. Each `$` must refer to a group of the pattern, because a missing group would become an empty
    /// text.
    pub(super) fn destination(&mut self, name: &'static str, pattern: &Regex) -> Result<&'a str, String> {
        let text = self.required(name)?;
        let is_there = |group: &str| match group.parse::<usize>() {
            Ok(number) => number < pattern.captures_len(),
            Err(_) => pattern.capture_names().flatten().any(|known| known == group),
        };
        let mut rest = text;
        while let Some((_, after)) = rest.split_once('$') {
            let (group, behind) = split_group(after);
            if group != "$" && !is_there(group) {
                let why = format!("`{group}` is not a group of regex; {PLACEHOLDER_HINT}, and `$$` stands for `$`");
                return Err(format!("{name} = \"{text}\": {why}"));
            }
            rest = behind;
        }
        Ok(text)
    }

    pub(super) fn boolean(&mut self, name: &'static str) -> Result<bool, String> {
        match self.get(name) {
            Some(Value::Boolean(yes)) => Ok(*yes),
            None => Ok(false),
            Some(other) => Err(format!("{name} = {other}: expected true or false")),
        }
    }

    pub(super) fn size(
        &mut self,
        name: &'static str,
        default: usize,
        range: &RangeInclusive<usize>,
    ) -> Result<usize, String> {
        let Some(value) = self.get(name) else { return Ok(default) };
        let bytes = match value {
            Value::Integer(bytes) => u64::try_from(*bytes).ok(),
            Value::Text(text) => parse_size(text),
            _ => None,
        };
        let fitting = bytes.and_then(|bytes| usize::try_from(bytes).ok()).filter(|bytes| range.contains(bytes));
        fitting.ok_or_else(|| {
            let [least, most] = [range.start(), range.end()].map(|bytes| format_size(*bytes as u64));
            format!("{name} = {value}: expected a number of bytes or a size such as 64KiB, from {least} to {most}")
        })
    }

    /// From 0 to 2; 0 if the field is missing.
    pub(super) fn integer_up_to_two(&mut self, name: &'static str) -> Result<u8, String> {
        match self.get(name) {
            Some(Value::Integer(number @ 0..=2)) => Ok(u8::try_from(*number).unwrap_or(0)),
            None => Ok(0),
            Some(other) => Err(format!("{name} = {other}: expected an integer from 0 to 2")),
        }
    }

    /// From 1 to 255. The field is mandatory.
    pub(super) fn priority(&mut self, name: &'static str) -> Result<u8, String> {
        match self.get(name) {
            Some(Value::Integer(number @ 1..=255)) => Ok(u8::try_from(*number).unwrap_or(1)),
            None => Err(format!("{name} is missing")),
            Some(other) => Err(format!("{name} = {other}: expected an integer from 1 to 255")),
        }
    }

    /// Refuses fields that were never read. Call this last.
    pub(super) fn finish(self) -> Result<(), String> {
        match self.fields.iter().find(|(name, _)| !self.known.contains(&name.as_str())) {
            Some((name, _)) => Err(format!("{name} is unknown; known are {}", self.known.join(", "))),
            None => Ok(()),
        }
    }
}

/// The name of a group after a `$`, and the rest of the text. The name is `{name}`, `name`, or only digits: `$1a` is
/// group 1 and an `a`.
fn split_group(text: &str) -> (&str, &str) {
    if let Some(braced) = text.strip_prefix('{').and_then(|text| text.split_once('}')) {
        return braced;
    }
    let length = |fits: fn(char) -> bool| text.find(|c| !fits(c)).unwrap_or(text.len());
    let end = match length(|c| c.is_ascii_digit()) {
        0 if text.starts_with('$') => 1,
        0 => length(|c| c.is_ascii_alphanumeric() || c == '_'),
        digits => digits,
    };
    text.split_at(end)
}
