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
    operator: Operator,
    value: Operand,
}

enum Operand {
    Number(u64),
    /// `*` matches any text.
    Text(String),
}

impl<R> Condition<R> {
    pub(super) fn is_for_column(&self, column: &str) -> bool {
        self.column.name == column
    }

    pub(super) fn is_equality(&self) -> bool {
        (self.operator)(Ordering::Equal) && !(self.operator)(Ordering::Less) && !(self.operator)(Ordering::Greater)
    }

    pub(super) fn matches(&self, row: &R, node: &str) -> bool {
        let found = self.column.read(row, node);
        let compared = match (&self.value, &found) {
            (Operand::Text(wanted), Value::Absent(word)) if wanted.is_empty() || glob_matches(word, wanted) => {
                Some(Ordering::Equal)
            }
            (_, Value::Absent(_) | Value::LeftOut) => None,
            (Operand::Text(wanted), Value::Renamed { old, .. }) if glob_matches(old, wanted) => Some(Ordering::Equal),
            (Operand::Text(wanted), _) if glob_matches(&found.text(), wanted) => Some(Ordering::Equal),
            (Operand::Text(wanted), _) => Some(found.text().as_ref().cmp(wanted)),
            (Operand::Number(wanted), _) => found.number().map(|number| number.cmp(wanted)),
        };
        // A missing value matches only `!=`.
        compared.map_or_else(
            || {
                !(self.operator)(Ordering::Equal)
                    && (self.operator)(Ordering::Less)
                    && (self.operator)(Ordering::Greater)
            },
            self.operator,
        )
    }
}

fn glob_matches(text: &str, pattern: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return text == pattern;
    };
    let Some(mut text) = text.strip_prefix(start) else {
        return false;
    };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    for part in middle.split('*') {
        let Some((_, after)) = text.split_once(part) else { return false };
        text = after;
    }
    text.ends_with(end)
}

pub(super) fn read_condition<'a, R>(list: &List<R>, text: &'a str) -> Result<(Condition<R>, &'a str), String> {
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
    let (value, rest) = read_value(rest.trim_start())?;
    Ok((Condition { column, operator: is_wanted, value: parse_operand(column, value)? }, rest.trim_start()))
}

/// Reads a value in quotes, or up to a space or `&&`.
fn read_value(text: &str) -> Result<(&str, &str), String> {
    if let Some(quote) = text.chars().next().filter(|c| matches!(c, '"' | '\'')) {
        return text[1..].split_once(quote).ok_or_else(|| format!("`{text}` has no second {quote}"));
    }
    let blank = text.find(char::is_whitespace).unwrap_or(text.len());
    Ok(text.split_at(text.find("&&").unwrap_or(text.len()).min(blank)))
}

fn parse_operand<R>(column: &Column<R>, value: &str) -> Result<Operand, String> {
    let name = column.name;
    match (column.kind, value.parse()) {
        (Kind::Number, Ok(number)) => Ok(Operand::Number(number)),
        // A smaller number is a year.
        (Kind::Time, Ok(millis)) if millis > 9999 => Ok(Operand::Number(millis)),
        (Kind::Number, Err(_)) if let Some(bytes) = files::sizes::bytes(value).filter(|_| name.contains("bytes")) => {
            Ok(Operand::Number(bytes))
        }
        (Kind::Number, Err(_)) => Err(format!("`{name}` is a number, and `{value}` is none")),
        (Kind::Flag, _) => match value {
            "true" => Ok(Operand::Number(1)),
            "false" => Ok(Operand::Number(0)),
            _ => Err(format!("`{name}` is true or false, not `{value}`")),
        },
        (Kind::Text | Kind::Time, _) => Ok(Operand::Text(value.to_owned())),
    }
}
