//! Functions that interpret format directives or escapes in a text.

use super::types::{append_text, format_fixed};
use super::{Call, Function, plain_function};
use crate::error::{Failure, Result};
use crate::value::Value;

pub(super) const ALL: &[Function] =
    &[plain_function("sprintf", 1..=32, sprintf), plain_function("unescape", 1..=1, unescape)];

const FORMAT_HINT: &str = "each value needs one of ~s for text, ~p or ~b for a number, and ~f or ~.2f for a float";

/// Reads what follows a `~`. Returns its letter, its decimals, and the rest.
fn directive(format: &[u8]) -> Option<(u8, usize, &[u8])> {
    match format {
        [b'.', digit @ b'1'..=b'9', b'f', rest @ ..] => Some((b'f', usize::from(digit - b'0'), rest)),
        [kind, rest @ ..] if b"~nfsbBpw".contains(kind) => Some((*kind, 6, rest)),
        _ => None,
    }
}

pub(super) fn check(mut format: &[u8]) -> Result<(), String> {
    while let Some(at) = format.iter().position(|byte| *byte == b'~') {
        format = directive(&format[at + 1..]).ok_or_else(|| format!("brokerd lacks this format: {FORMAT_HINT}"))?.2;
    }
    Ok(())
}

/// The common formats of Erlang's `io:format`.
fn sprintf<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let wrong = || Failure::new(FORMAT_HINT);
    let (mut format, mut out): (&[u8], _) = (call.text(0)?, Vec::new());
    let mut values = call.arguments.iter().skip(1);
    while let Some(at) = format.iter().position(|byte| *byte == b'~') {
        call.budget.step(1)?;
        call.append(&mut out, &format[..at])?;
        let (kind, places, rest) = directive(&format[at + 1..]).ok_or_else(wrong)?;
        format = rest;
        match kind {
            b'~' => call.append(&mut out, b"~")?,
            b'n' => call.append(&mut out, b"\n")?,
            _ => match (kind, values.next().ok_or_else(wrong)?) {
                (b'f', value) => {
                    let text = format_fixed(value.as_float()?, places, call.budget)?;
                    call.append(&mut out, text.as_bytes())?;
                }
                (b'b' | b'B', value) if value.is_integer() => append_text(value, &mut out, call.budget)?,
                (b'p' | b'w', value) if value.is_number() => crate::json::write(value, &mut out, call.budget)?,
                (b's', value) | (b'p' | b'w', value @ (Value::Bool(_) | Value::Null)) => {
                    append_text(value, &mut out, call.budget)?
                }
                _ => return Err(wrong()),
            },
        }
    }
    call.append(&mut out, format)?;
    values.next().map_or_else(|| Ok(Value::copy_text(out)), |_| Err(wrong()))
}

/// Reads the escapes of C. Text in a rule has none of its own.
fn unescape<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let wrong = || Failure::new("a backslash must begin an escape such as \\n, \\t, \\\\ or \\x41");
    let (mut text, mut out) = (call.str(0)?, String::new());
    while let Some((before, escape)) = text.split_once('\\') {
        call.budget.charge_elements(2)?;
        let mut rest = escape.chars();
        let character = match rest.next().ok_or_else(wrong)? {
            'x' => {
                let digits = rest.as_str().bytes().take_while(u8::is_ascii_hexdigit).count();
                let (digits, after) = rest.as_str().split_at(digits);
                rest = after.chars();
                u32::from_str_radix(digits, 16).ok().and_then(char::from_u32).ok_or_else(wrong)?
            }
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            same @ ('\\' | '\'' | '"' | '?') => same,
            _ => return Err(wrong()),
        };
        out.push_str(before);
        out.push(character);
        text = rest.as_str();
    }
    call.text_result(out + text)
}
