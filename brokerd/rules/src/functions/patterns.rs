//! Functions with a regular expression.

use super::{Call, Function, Implementation};
use crate::error::Result;
use crate::pattern::{Pattern, Search};
use crate::value::Value;

pub(super) const ALL: &[Function] = &[
    Function { name: "regex_match", arguments: 2..=2, body: Implementation::Regex(matches) },
    Function { name: "regex_replace", arguments: 3..=3, body: Implementation::Regex(replace) },
    Function { name: "regex_extract", arguments: 2..=2, body: Implementation::Regex(extract) },
];

fn matches<'a>(call: &mut Call<'_, 'a>, pattern: &Pattern) -> Result<Value<'a>> {
    pattern.search(call.text_without_budget(0)?, call.budget)?.has_match(call.budget).map(Value::Bool)
}

/// As in EMQX, unused groups are empty, or left out at the end.
fn extract<'a>(call: &mut Call<'_, 'a>, pattern: &Pattern) -> Result<Value<'a>> {
    let text = call.text_without_budget(0)?;
    let mut search = pattern.search(text, call.budget)?;
    let count = search.next(call.budget)?.map_or(0, |_| search.last_group());
    let groups = (1..=count).map(|number| search.group(number).unwrap_or_default());
    Value::array(
        groups
            .map(|it| call.budget.charge_read(it.len()).map(|()| Value::Text(text.slice(it))))
            .collect::<Result<_>>()?,
    )
}

fn replace<'a>(call: &mut Call<'_, 'a>, pattern: &Pattern) -> Result<Value<'a>> {
    let (text, new) = (call.text_without_budget(0)?, call.text(2)?);
    let (mut search, mut out, mut kept) = (pattern.search(text, call.budget)?, Vec::new(), 0);
    while let Some(found) = search.next(call.budget)? {
        call.budget.charge_elements(4 + new.len())?;
        call.append(&mut out, &text[kept..found.start])?;
        expand(call, new, text, &search, &mut out)?;
        kept = found.end;
    }
    call.append(&mut out, &text[kept..])?;
    Ok(Value::copy_text(out))
}

/// As in EMQX, `&` stands for the match and `\1` or `\g{1}` for a group. A backslash keeps any other character.
fn expand(call: &mut Call<'_, '_>, mut new: &[u8], text: &[u8], search: &Search<'_>, out: &mut Vec<u8>) -> Result<()> {
    let group = |number: u8| search.group(number.into()).and_then(|group| text.get(group)).unwrap_or_default();
    loop {
        let (bytes, rest) = match new {
            [] => return Ok(()),
            [b'&', rest @ ..] => (group(0), rest),
            [b'\\', b'g', b'{', digit @ b'0'..=b'9', b'}', rest @ ..]
            | [b'\\', b'g', digit @ b'0'..=b'9', rest @ ..]
            | [b'\\', digit @ b'1'..=b'9', rest @ ..] => (group(digit - b'0'), rest),
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (std::slice::from_ref(byte), rest),
        };
        call.append(out, bytes)?;
        new = rest;
    }
}
