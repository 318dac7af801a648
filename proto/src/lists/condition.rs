use std::cmp::Ordering;

use super::{Column, Kind, List, Value};

type Operator = fn(Ordering) -> bool;

/// Longer operators come first. Otherwise `>=` would be read as `>` and a value that begins with `=`.
const OPERATORS: &[(&str, Operator)] = &[
    ("==", Ordering::is_eq),
    ("!=", Ordering::is_ne),
    (">=", Ordering::is_ge),
    ("<=", Ordering::is_le),
    ("=", Ordering::is_eq),
    (">", Ordering::is_gt),
    ("<", Ordering::is_lt),
];

pub(super) struct Condition<R: 'static> {
    column: &'static Column<R>,
    /// Checks the result of comparing the row's value with `value`.
    is_wanted: Operator,
    value: Wanted,
}

enum Wanted {
    Number(u64),
    /// `*` matches any text.
    Text(String),
}

impl<R> Condition<R> {
    pub(super) fn is_of(&self, column: &str) -> bool {
        self.column.name == column
    }

    pub(super) fn is_equality(&self) -> bool {
        (self.is_wanted)(Ordering::Equal) && !(self.is_wanted)(Ordering::Less) && !(self.is_wanted)(Ordering::Greater)
    }

    pub(super) fn holds(&self, row: &R, node: &str) -> bool {
        let found = self.column.read(row, node);
        let compared = match (&self.value, &found) {
            (Wanted::Text(wanted), Value::Absent(word)) if wanted.is_empty() || fits(word, wanted) => {
                Some(Ordering::Equal)
            }
            (_, Value::Absent(_) | Value::LeftOut) => None,
            (Wanted::Text(wanted), Value::Renamed { old, .. }) if fits(old, wanted) => Some(Ordering::Equal),
            (Wanted::Text(wanted), _) if fits(&found.text(), wanted) => Some(Ordering::Equal),
            (Wanted::Text(wanted), _) => Some(found.text().as_ref().cmp(wanted)),
            (Wanted::Number(wanted), _) => found.number().map(|number| number.cmp(wanted)),
        };
        // A missing value matches only `!=`.
        compared.map_or_else(
            || {
                !(self.is_wanted)(Ordering::Equal)
                    && (self.is_wanted)(Ordering::Less)
                    && (self.is_wanted)(Ordering::Greater)
            },
            self.is_wanted,
        )
    }
}

fn fits(text: &str, pattern: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return text == pattern;
    };
    let Some(mut text) = text.strip_prefix(start) else {
        return false;
    };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    for part in middle.split('*') {
        match text.find(part) {
            Some(at) => text = &text[at + part.len()..],
            None => return false,
        }
    }
    text.ends_with(end)
}

pub(super) fn read<'a, R>(list: &List<R>, text: &'a str) -> Result<(Condition<R>, &'a str), String> {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    let (name, rest) = text.split_at(end);
    let column = list.column(name)?;
    let rest = rest.trim_start();
    let operator = OPERATORS.iter().find_map(|(word, is_wanted)| Some((rest.strip_prefix(word)?, *is_wanted)));
    let Some((rest, is_wanted)) = operator else {
        let example = match column.kind {
            Kind::Flag => "=true",
            Kind::Number => ">0",
            Kind::Text => "=a*",
            Kind::Time => ">2026-12-31T23:00",
        };
        return Err(format!(
            "`{text}` compares nothing: write =, !=, <, <=, > or >= behind `{name}`, as in {name}{example}"
        ));
    };
    let (value, rest) = value(rest.trim_start())?;
    Ok((Condition { column, is_wanted, value: wanted(column, value)? }, rest.trim_start()))
}

/// Reads a value in quotes, or up to a space or `&&`.
fn value(text: &str) -> Result<(&str, &str), String> {
    if let Some(quote) = text.chars().next().filter(|c| matches!(c, '"' | '\'')) {
        return text[1..].split_once(quote).ok_or_else(|| format!("`{text}` has no second {quote}"));
    }
    let blank = text.find(char::is_whitespace).unwrap_or(text.len());
    Ok(text.split_at(text.find("&&").unwrap_or(text.len()).min(blank)))
}

fn wanted<R>(column: &Column<R>, value: &str) -> Result<Wanted, String> {
    let name = column.name;
    match (column.kind, value.parse()) {
        (Kind::Number, Ok(number)) => Ok(Wanted::Number(number)),
        // A smaller number is a year.
        (Kind::Time, Ok(millis)) if millis > 9999 => Ok(Wanted::Number(millis)),
        (Kind::Number, Err(_)) => Err(format!("`{name}` is a number, and `{value}` is none")),
        (Kind::Flag, _) => match value {
            "true" => Ok(Wanted::Number(1)),
            "false" => Ok(Wanted::Number(0)),
            _ => Err(format!("`{name}` is true or false, not `{value}`")),
        },
        (Kind::Text | Kind::Time, _) => Ok(Wanted::Text(value.to_owned())),
    }
}
