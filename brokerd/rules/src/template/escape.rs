//! Escapes a value, so that it cannot break out of its position in a template.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use super::Scope;
use super::escape_context::EscapeContext;
use crate::budget::Budget;
use crate::error::{Failure, Result};
use crate::json;
use crate::value::{Value, utf8};

/// All but the unreserved characters of RFC 3986.
pub(super) const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) fn write(
    place: EscapeContext,
    value: &Value<'_>,
    scope: &Scope<'_, '_>,
    out: &mut Vec<u8>,
    budget: &mut Budget,
) -> Result<()> {
    match (place, value) {
        (EscapeContext::Json, Value::Text(text)) => return write_json_text(budget.utf8(text)?, out, budget),
        (EscapeContext::Json, _) | (EscapeContext::JsonString, Value::Missing | Value::Null | Value::Text(_)) => {
            return json::write(value, out, budget);
        }
        (EscapeContext::InJsonString, _) => {}
        (_, Value::Missing) => return Err(Failure::new("the value is missing: test for it, or use coalesce")),
        (EscapeContext::Topic | EscapeContext::Url, Value::Null) => {
            return Err(Failure::new("the value is null: test for it"));
        }
        (EscapeContext::Text, _) => return json::write_text_or_json(value, out, budget),
        _ => {}
    }
    let begin = out.len();
    json::write_text_or_json(value, out, budget)?;
    let plain = out.split_off(begin);
    if !matches!(place, EscapeContext::JsonString | EscapeContext::InJsonString | EscapeContext::Line) {
        budget.charge_scan(plain.len())?;
    }
    match place {
        EscapeContext::JsonString | EscapeContext::InJsonString => {
            json::write_string(utf8(&plain)?, out, budget)?;
            if place == EscapeContext::InJsonString {
                out.remove(begin);
                out.pop();
            }
        }
        EscapeContext::Url => percent_encode(&plain, RESERVED).for_each(|part| out.extend_from_slice(part.as_bytes())),
        EscapeContext::Topic if plain.contains(&b'/') && scope.fields.is_client_name(&plain) => {
            return Err(Failure::new("the client id, user name or attribute contains `/`, and would add a level"));
        }
        EscapeContext::Text | EscapeContext::Json | EscapeContext::Topic => out.extend(&plain),
        _ if plain.iter().any(|byte| matches!(byte, b'\r' | b'\n')) => {
            return Err(Failure::new("the value contains a line break"));
        }
        EscapeContext::Line => out.extend(&plain),
        _ => write_line_protocol(place, value, utf8(&plain)?, out)?,
    }
    budget.allocate((out.len() - begin).saturating_sub(plain.len()))
}

/// Valid JSON goes in as it is, and other text becomes a string.
fn write_json_text(text: &str, out: &mut Vec<u8>, budget: &mut Budget) -> Result<()> {
    budget.charge_read(text.len())?;
    let bare = json::without_padding(text);
    if !json::is_valid(bare) {
        return json::write_string(text, out, budget);
    }
    // Its line breaks are outside of strings, and would split a line.
    budget
        .allocate(text.len())
        .map(|()| out.extend(bare.bytes().map(|it| if matches!(it, b'\r' | b'\n') { b' ' } else { it })))
}

fn write_line_protocol(place: EscapeContext, value: &Value<'_>, text: &str, out: &mut Vec<u8>) -> Result<()> {
    let is_number = || Value::parse_number(text.as_bytes()).is_some() && !text.starts_with('+');
    let (special, quote): (&[u8], &[u8]) = match (place, value) {
        (EscapeContext::InFieldString, _) => (b"\"\\", b""),
        (_, Value::Null) => return Err(Failure::new("line protocol has no null: test for it in WHERE")),
        (EscapeContext::Field, _) if is_number() || matches!(text, "true" | "false") => (b"", b""),
        (EscapeContext::Field, _) => (b"\"\\", b"\""),
        (EscapeContext::Number, _) if is_number() => (b"", b""),
        (EscapeContext::Number, _) => return Err(value.type_error("a number")),
        // Not all versions of InfluxDB can escape a backslash here.
        _ if text.contains('\\') || text.chars().any(char::is_control) => {
            return Err(Failure::new(
                "a name or tag of line protocol cannot contain a backslash or a control character",
            ));
        }
        _ if text.is_empty() => return Err(Failure::new("a name or tag of line protocol cannot be empty")),
        (EscapeContext::Measurement, _) if text.starts_with('#') => {
            return Err(Failure::new("`#` would begin a comment"));
        }
        (EscapeContext::Measurement, _) => (b", ", b""),
        _ => (b",= ", b""),
    };
    out.extend(quote);
    for byte in text.bytes() {
        out.extend(special.contains(&byte).then_some(b'\\'));
        out.push(byte);
    }
    out.extend(quote);
    Ok(())
}
