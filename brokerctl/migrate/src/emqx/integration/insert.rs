//! Turns EMQX's `INSERT` for one row into a statement for a JSON array of rows.
//!
//! In EMQX, PostgreSQL infers the type of each placeholder. Here, a placeholder that is a whole value gets the type of
//! its column from `json_populate_record`. One in an expression is translated only if its type is evident.

use super::super::connection::Translated;
use super::sql_text::{split_at_commas, split_at_parentheses, strip_keywords, unquoted_chars};

const BAD_SYNTAX: &str =
    "is not translated: write INSERT INTO TABLE(COLUMNS) VALUES (...), with one row and no comments";

pub(super) struct Insert {
    /// The template for an element of the array.
    pub(super) body: String,
    pub(super) statement: String,
}

impl Insert {
    pub(super) fn translate(sql: &str) -> Translated<Self> {
        let sql = sql.trim().trim_end_matches(';');
        // These could hide a quote or a bracket from the steps below.
        let is_obscure = |(at, c, _): (usize, char, usize)| {
            c == ';'
                || c == '$' && !sql[at..].starts_with("${")
                || ["--", "/*"].iter().any(|it| sql[at..].starts_with(it))
        };
        if sql.contains(['\\', '\0']) || unquoted_chars(sql).any(is_obscure) {
            return Err(BAD_SYNTAX.into());
        }
        if sql.matches("${").count() != unquoted_chars(sql).filter(|(_, c, _)| *c == '$').count() {
            return Err("has a placeholder in quotes: remove the quotes".into());
        }
        let (table, columns, rest) =
            strip_keywords(sql, &["insert", "into"]).and_then(split_at_parentheses).ok_or(BAD_SYNTAX)?;
        let (between, values, tail) = split_at_parentheses(rest).ok_or(BAD_SYNTAX)?;
        let (columns, values) = (split_at_commas(columns), split_at_commas(values));
        let has_known_tail = tail.is_empty() || strip_keywords(tail, &["on", "conflict"]).is_some();
        let is_table = table.split('.').all(|part| identifier(part).is_some());
        if !(is_table && between.eq_ignore_ascii_case("values") && has_known_tail && columns.len() == values.len()) {
            return Err(BAD_SYNTAX.into());
        }
        if tail.contains("${") {
            return Err("has a placeholder after ON CONFLICT: write EXCLUDED.COLUMN instead".into());
        }
        let (mut fields, mut selected) = (Vec::new(), Vec::new());
        for (column, value) in columns.iter().zip(values) {
            let key = identifier(column).ok_or(BAD_SYNTAX)?;
            if value.is_empty() || value.eq_ignore_ascii_case("default") {
                return Err(format!("has no value for the column `{key}`: remove the column"));
            } else if placeholder(value).is_some_and(|(_, whole, _)| whole == value) {
                fields.push(format!("\"{key}\": {value}"));
                selected.push(format!("typed.{column}"));
            } else {
                let unknown =
                    || format!("has a placeholder of unknown type for `{key}`: add a cast, as in ${{a}}::text");
                selected.push(expression(value, &mut fields).ok_or_else(unknown)?);
            }
        }
        let statement = format!(
            "INSERT INTO {table}({})\nSELECT {}\n\
             FROM json_array_elements($1) AS item, json_populate_record(NULL::{table}, item.value) AS typed\n{tail}",
            columns.join(", "),
            selected.join(", ")
        );
        Ok(Self { body: format!("{{{}}}", fields.join(", ")), statement: statement.trim_end().to_owned() })
    }
}

/// An identifier as PostgreSQL stores it.
fn identifier(text: &str) -> Option<String> {
    let quoted = text.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let name = quoted.map_or_else(|| text.to_ascii_lowercase(), str::to_owned);
    let fits = |c: char| c.is_alphanumeric() || c == '_' || quoted.is_some() && " -".contains(c);
    (!name.is_empty() && name.chars().all(fits)).then_some(name)
}

/// The first placeholder, between the texts before and after it.
fn placeholder(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_at(text.find("${")?);
    let (placeholder, after) = rest.split_at(rest.find('}')? + 1);
    Some((before, placeholder, after))
}

/// Adds a field for each placeholder, with a key that no column has. `None` if a type is not evident.
fn expression(mut text: &str, fields: &mut Vec<String>) -> Option<String> {
    let mut result = String::new();
    while let Some((before, placeholder, rest)) = placeholder(text) {
        result += before;
        let key = format!("#{}", fields.len() + 1);
        result += &format!("(item.value->>'{key}'){}", cast(&result, rest.trim_start())?);
        fields.push(format!("\"{key}\": {placeholder}"));
        text = rest;
    }
    (!text.contains("${")).then(|| result + text)
}

/// The cast from text to the type that PostgreSQL infers for a parameter between these texts.
fn cast(before: &str, next: &str) -> Option<&'static str> {
    let before = before.trim_end().to_ascii_lowercase();
    let function = before.strip_suffix('(').map(str::trim_end);
    if next.starts_with("::")
        || function.is_some_and(|it| it.ends_with("cast")) && strip_keywords(next, &["as"]).is_some()
    {
        return Some("");
    }
    if next.starts_with(')') {
        return function.is_some_and(|it| it.ends_with("to_timestamp")).then_some("::float8");
    }
    // `${a} / 1000` as a whole value or argument has the type of the number.
    let operand = next.strip_prefix(['/', '*', '+', '-']).filter(|_| before.is_empty() || function.is_some())?;
    let number = operand.split([')', ',']).next()?.trim();
    if number.parse::<u64>().is_ok() {
        Some("::bigint")
    } else {
        (number.parse::<f64>().is_ok() && number.contains('.')).then_some("::numeric")
    }
}
