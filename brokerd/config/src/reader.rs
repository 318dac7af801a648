//! Reads values from the merged layers, key by key, and checks types and ranges. A key counts as known once it has been
//! read.

mod report;
mod suggest;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

pub(super) use report::{HIDDEN, may_quote_secret, redacted, redacted_for_admins, without_paths};

use super::layers::{Entries, Entry};
use super::rows::{self, InlineTableReader};
use super::value::Value;
use super::{Problem, Source, notation, typos};

pub(super) const SYSTEM_CA: &str = "/etc/ssl/certs/ca-certificates.crt";

pub(super) trait Number: Copy + PartialOrd + Display + TryFrom<u64> + TryInto<u64> {}
impl<T: Copy + PartialOrd + Display + TryFrom<u64> + TryInto<u64>> Number for T {}

pub(super) struct Reader {
    entries: Entries,
    /// The known keys, with their allowed values. A section has none.
    known: BTreeMap<String, String>,
    problems: Vec<Problem>,
    /// Caps the reported problems if the file has syntax errors, because later problems may only be consequences.
    max_problems: Option<usize>,
    warnings: Vec<Problem>,
}

impl Reader {
    pub(super) fn new(entries: Entries, problems: Vec<Problem>) -> Self {
        let is_broken = problems.iter().any(|problem| matches!(problem.source, Source::File { .. }));
        let max_problems = is_broken.then_some(problems.len());
        Self { entries, known: BTreeMap::new(), problems, max_problems, warnings: Vec::new() }
    }

    pub(super) fn into_problems(mut self) -> Vec<Problem> {
        self.problems.truncate(self.max_problems.unwrap_or(usize::MAX));
        self.problems
    }

    pub(super) const fn problem_count(&self) -> usize {
        self.problems.len()
    }

    pub(super) fn take_warnings(&mut self) -> Vec<Problem> {
        std::mem::take(&mut self.warnings)
    }

    pub(super) fn is_set(&self, key: &str) -> bool {
        self.entries.contains_key(key)
    }

    pub(super) fn is_known(&self, key: &str) -> bool {
        self.known.contains_key(key)
    }

    /// Declares a section, and refuses any other value for it.
    pub(super) fn section(&mut self, key: &str) {
        self.known.insert(key.to_owned(), String::new());
        if self.entries.get(key).is_some_and(|entry| entry.value != Value::EmptyTable) {
            self.refuse(key, format!("is a section: set its keys, as in [{key}]"));
        }
    }

    /// The names in a section of named tables, such as `listeners.tcp`.
    pub(super) fn names_in_section(&self, section: &str) -> BTreeSet<String> {
        let inside = |key: &String| {
            let rest = key.strip_prefix(section)?.strip_prefix('.')?;
            Some(rest.split_once('.').map_or(rest, |(name, _)| name).to_owned())
        };
        self.entries.keys().filter_map(inside).collect()
    }

    /// Declares a section of named tables, such as `bridges`, and returns the names. Returns none if there are more than
    /// `most`. `noun` and `main_key` are for the error about a table without a name.
    pub(super) fn named_tables(&mut self, section: &str, noun: &str, main_key: &str, most: usize) -> BTreeSet<String> {
        self.refuse_unnamed_table(section, noun, main_key);
        let names = self.names_in_section(section);
        self.limit_tables(section, names, most)
    }

    /// Declares a section of named tables.
    pub(super) fn refuse_unnamed_table(&mut self, section: &str, noun: &str, main_key: &str) {
        self.section(section);
        let prefix = format!("{section}.");
        if let Some(key) = self.direct_keys(section).first() {
            let why = format!("a {noun} needs a name: write [{section}.NAME], or {section}.NAME.{main_key}");
            self.refuse_subtree(key, |key| key.matches('.').count() == 1 && key.starts_with(&prefix), why);
        }
    }

    /// Returns no name if there are more than `most`.
    pub(super) fn limit_tables(&mut self, section: &str, names: BTreeSet<String>, most: usize) -> BTreeSet<String> {
        let Some(name) = names.iter().nth(most) else { return names };
        let prefix = format!("{section}.");
        let why = format!("is one of {} {section}; at most {most} are allowed", names.len());
        self.refuse_subtree(&format!("{prefix}{name}"), |key| key.starts_with(&prefix), why);
        BTreeSet::new()
    }

    /// Like [`Self::names_in_section`], for names that may have dots. Such tables have no inner tables.
    pub(super) fn tables_below(&self, section: &str) -> BTreeSet<String> {
        let table_of = |(key, entry): (&String, &Entry)| {
            let rest = key.strip_prefix(section)?.strip_prefix('.')?;
            let parent = rest.rsplit_once('.').filter(|_| entry.value != Value::EmptyTable);
            Some(parent.map_or(rest, |(name, _)| name).to_owned())
        };
        self.entries.iter().filter_map(table_of).collect()
    }

    /// The keys with a value directly in a section, such as `listeners.tcp.bind`.
    pub(super) fn direct_keys(&self, section: &str) -> Vec<String> {
        let is_value = |(key, entry): &(&String, &Entry)| {
            let name = key.strip_prefix(section).and_then(|rest| rest.strip_prefix('.'));
            name.is_some_and(|name| !name.contains('.')) && entry.value != Value::EmptyTable
        };
        self.entries.iter().filter(is_value).map(|(key, _)| key.clone()).collect()
    }

    pub(super) fn read<T>(&mut self, key: &str, allowed: &str, take: impl FnOnce(&Entry) -> Option<T>) -> Option<T> {
        self.known.insert(key.to_owned(), allowed.to_owned());
        let taken = take(self.entries.get(key)?);
        if taken.is_none() {
            let hint = self.entries.get(key).and_then(|entry| typos::hint(entry, allowed));
            let hint = hint.map_or_else(String::new, |hint| format!("{hint}; "));
            self.refuse(key, format!("{hint}expected {allowed}"));
        }
        taken
    }

    /// `None` if the path is missing or invalid.
    pub(super) fn path(&mut self, key: &str) -> Option<PathBuf> {
        self.text(key, "a path", |text| notation::is_path(text).then(|| PathBuf::from(text)))
    }

    pub(super) fn text<T>(&mut self, key: &str, allowed: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        self.read(key, allowed, |entry| parse(entry.text()?))
    }

    pub(super) fn string(&mut self, key: &str, allowed: &str, is_valid: impl FnOnce(&str) -> bool) -> Option<String> {
        self.text(key, allowed, |text| is_valid(text).then(|| text.to_owned()))
    }

    /// Reads one of several words, and returns its value. An error lists the words.
    pub(super) fn choice<T: Copy>(&mut self, key: &str, choices: &[(&str, T)]) -> Option<T> {
        let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
        let (last, others) = words.split_last()?;
        let allowed = format!("{} or {last}", others.join(", "));
        self.text(key, &allowed, |text| choices.iter().find(|(word, _)| *word == text).map(|(_, value)| *value))
    }

    pub(super) fn list<T>(&mut self, key: &str, allowed: &str, parse: impl Fn(&str) -> Option<T>) -> Vec<T> {
        let taken = self.read(key, allowed, |entry| match (&entry.value, &entry.raw) {
            (Value::List(items), _) => items.iter().map(|item| parse(item.as_text()?)).collect(),
            (_, Some(typed)) => {
                let plain = entry.text().unwrap_or(typed);
                plain.split(',').map(str::trim).filter(|item| !item.is_empty()).map(parse).collect()
            }
            _ => None,
        });
        taken.unwrap_or_default()
    }

    /// Reads a list of tables, such as `[[rewrite]]`. Errors have the position in the list.
    pub(super) fn tables<T>(
        &mut self,
        key: &str,
        allowed: &str,
        take: impl Fn(&mut InlineTableReader<'_>) -> Result<T, String>,
    ) -> Vec<T> {
        let rows = self.read(key, allowed, |entry| {
            let Value::List(items) = &entry.value else { return None };
            let row = |item: &Value| if let Value::Table(fields) = item { Some(fields.clone()) } else { None };
            items.iter().map(row).collect::<Option<Vec<_>>>().filter(|rows| rows.len() <= rows::MAX_INLINE_TABLES)
        });
        let mut taken = Vec::new();
        for (at, fields) in rows.unwrap_or_default().iter().enumerate() {
            let mut row = InlineTableReader::new(fields);
            match take(&mut row).and_then(|one| row.finish().map(|()| one)) {
                Ok(one) => taken.push(one),
                Err(why) => self.refuse(key, format!("entry {}: {why}", at + 1)),
            }
        }
        taken
    }

    pub(super) fn boolean(&mut self, key: &str, default: bool) -> bool {
        let taken = self.read(key, "true or false", |entry| match entry.value {
            Value::Boolean(yes) => Some(yes),
            _ => None,
        });
        taken.unwrap_or(default)
    }

    pub(super) fn integer<T: Number>(&mut self, key: &str, default: T, range: RangeInclusive<T>) -> T {
        let allowed = format!("an integer from {} to {}", range.start(), range.end());
        self.number(key, &allowed, &range, |_| None).unwrap_or(default)
    }

    pub(super) fn size<T: Number>(&mut self, key: &str, default: T, range: RangeInclusive<T>) -> T {
        self.optional_size(key, range).unwrap_or(default)
    }

    pub(super) fn optional_size<T: Number>(&mut self, key: &str, range: RangeInclusive<T>) -> Option<T> {
        let shown = |bytes: &T| notation::format_size((*bytes).try_into().unwrap_or(u64::MAX));
        let (least, most) = (shown(range.start()), shown(range.end()));
        let allowed = format!("a number of bytes or a size such as 64KiB or 1MB, from {least} to {most}");
        self.number(key, &allowed, &range, notation::parse_size)
    }

    /// Reads a duration that MQTT counts in whole seconds.
    pub(super) fn seconds<T: Number>(&mut self, key: &str, default: T, range: RangeInclusive<T>) -> T {
        let allowed =
            format!("an integer from {} to {} seconds, or a time such as 30m or 2h", range.start(), range.end());
        self.number(key, &allowed, &range, notation::parse_seconds).unwrap_or(default)
    }

    /// Reads a length that MQTT limits.
    pub(super) fn bytes<T: Number>(&mut self, key: &str, default: T, range: RangeInclusive<T>) -> T {
        let allowed = format!("an integer from {} to {} bytes, or a size such as 1KiB", range.start(), range.end());
        self.number(key, &allowed, &range, notation::parse_size).unwrap_or(default)
    }

    /// Reads an integer, or a text with a unit.
    pub(super) fn number<T: Number>(
        &mut self,
        key: &str,
        allowed: &str,
        range: &RangeInclusive<T>,
        parse: fn(&str) -> Option<u64>,
    ) -> Option<T> {
        self.read(key, allowed, |entry| {
            let number = match entry.value {
                Value::Integer(number) => u64::try_from(number).ok()?,
                _ => parse(entry.text()?)?,
            };
            T::try_from(number).ok().filter(|number| range.contains(number))
        })
    }

    pub(super) fn duration(&mut self, key: &str, default: Duration, range: RangeInclusive<Duration>) -> Duration {
        let (least, most) = (notation::format_duration(*range.start()), notation::format_duration(*range.end()));
        let allowed = format!("a time with its unit (ms, s, m, h, d), from {least} to {most}");
        let taken = self.text(key, &allowed, |text| notation::parse_duration(text).filter(|it| range.contains(it)));
        taken.unwrap_or(default)
    }

    #[cfg(test)]
    pub(super) fn known_keys(&self) -> &BTreeMap<String, String> {
        &self.known
    }
}
