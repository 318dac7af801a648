//! Functions of text. Positions and lengths count characters.

use std::ops::Range;

use regex::bytes::{Captures, Regex};

use super::{Body, Call, Function, plain};
use crate::error::{Failure, Result};
use crate::value::{Text, Value};

pub(super) const ALL: &[Function] = &[
    plain("lower", 1..=1, |call| changed(call, str::to_lowercase)),
    plain("upper", 1..=1, |call| changed(call, str::to_uppercase)),
    plain("reverse", 1..=1, |call| changed(call, |text| text.chars().rev().collect())),
    plain("trim", 1..=2, |call| trim(call, true, true)),
    plain("ltrim", 1..=2, |call| trim(call, true, false)),
    plain("rtrim", 1..=2, |call| trim(call, false, true)),
    plain("strlen", 1..=1, |call| Ok(Value::count(call.str(0)?.chars().count()))),
    plain("ascii", 1..=1, |call| {
        let first = call.value(0).as_text()?.first().ok_or_else(|| Failure::new("the text is empty"))?;
        Ok(Value::Int((*first).into()))
    }),
    plain("substr", 2..=3, substr),
    plain("rm_prefix", 2..=2, |call| {
        let (text, prefix) = (call.text(0)?, call.text(1)?);
        part(call, text, if text.starts_with(prefix) { prefix.len() } else { 0 }..text.len())
    }),
    plain("find", 2..=3, find),
    plain("pad", 2..=4, pad),
    plain("replace", 3..=4, replace),
    plain("split", 2..=3, split),
    plain("tokens", 2..=3, tokens),
    plain("join_to_string", 1..=2, join),
    Function {
        name: "regex_match",
        arguments: 2..=2,
        body: Body::Regex(|call, regex| Ok(Value::Bool(regex.is_match(searched(call, regex)?)))),
    },
    Function { name: "regex_replace", arguments: 3..=3, body: Body::Regex(regex_replace) },
    Function { name: "regex_extract", arguments: 2..=2, body: Body::Regex(regex_extract) },
];

fn changed<'a>(call: &mut Call<'_, 'a>, change: fn(&str) -> String) -> Result<Value<'a>> {
    let text = change(call.str(0)?);
    call.built(text)
}

fn part<'a>(call: &mut Call<'_, 'a>, text: &Text<'a>, range: Range<usize>) -> Result<Value<'a>> {
    call.budget.step(1).map(|()| Value::Text(text.slice(range)))
}

fn trim<'a>(call: &mut Call<'_, 'a>, trims_start: bool, trims_end: bool) -> Result<Value<'a>> {
    let (text, given) = (call.str(0)?, call.has(1).then(|| call.str(1)).transpose()?);
    call.budget.read(text.len().saturating_mul(given.map_or(0, str::len) / 16))?;
    let is_trimmed = |c: char| given.map_or(c.is_whitespace(), |given| given.contains(c));
    let start = if trims_start { text.len() - text.trim_start_matches(is_trimmed).len() } else { 0 };
    let end = if trims_end { text.trim_end_matches(is_trimmed).len() } else { text.len() };
    part(call, call.value(0).as_text()?, start..end)
}

/// Counts from 0. Binary data counts bytes.
fn substr<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (text, start) = (call.text(0)?, call.value(1).as_count()?);
    let end = if call.has(2) { start.saturating_add(call.value(2).as_count()?) } else { usize::MAX };
    let byte = |position: usize| match std::str::from_utf8(text) {
        Ok(text) => text.char_indices().nth(position).map_or(text.len(), |(at, _)| at),
        Err(_) => position.min(text.len()),
    };
    part(call, text, byte(start)..byte(end))
}

/// Where argument 1 is in argument 0: everywhere, or only the `leading` or `trailing` place.
fn places(call: &mut Call<'_, '_>, which: &str) -> Result<Vec<Range<usize>>> {
    let (text, pattern) = (call.str(0)?, call.str(1)?);
    let most = if pattern.is_empty() { 0 } else { call.budget.steps_left() + 1 };
    let found: Vec<usize> = match which {
        "leading" => text.find(pattern).into_iter().take(most).collect(),
        "trailing" => text.rfind(pattern).into_iter().take(most).collect(),
        _ => text.match_indices(pattern).map(|(at, _)| at).take(most).collect(),
    };
    call.budget.step(found.len())?;
    Ok(found.into_iter().map(|at| at..at + pattern.len()).collect())
}

/// The parts of a text before, between and after some places.
fn between(places: &[Range<usize>], length: usize) -> impl Iterator<Item = Range<usize>> {
    let starts = [0].into_iter().chain(places.iter().map(|place| place.end));
    starts.zip(places.iter().map(|place| place.start).chain([length])).map(|(start, end)| start..end)
}

/// The text from the place on, or an empty one.
fn find<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (text, which) = (call.text(0)?, call.choice(2, &["leading", "trailing"])?);
    let start = places(call, which)?.first().map_or(text.len(), |place| place.start);
    part(call, text, start..text.len())
}

fn replace<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (text, new, which) = (call.text(0)?, call.text(2)?, call.choice(3, &["all", "leading", "trailing"])?);
    let mut out = Vec::new();
    for (at, kept) in between(&places(call, which)?, text.len()).enumerate() {
        call.append(&mut out, if at > 0 { new } else { &[] })?;
        call.append(&mut out, &text[kept])?;
    }
    Ok(Value::copied(out))
}

fn split<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let how = call.choice(2, &["all", "notrim", "leading", "leading_notrim", "trailing", "trailing_notrim"])?;
    let (text, places) = (call.text(0)?, places(call, how.trim_end_matches("_notrim"))?);
    let parts = between(&places, text.len()).filter(|part| how.ends_with("notrim") || !part.is_empty());
    Value::array(parts.map(|part| Value::Text(text.slice(part))).collect())
}

/// Splits at each character of argument 1.
fn tokens<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (text, separators) = (call.str(0)?, call.str(1)?);
    let has_lines = call.has(2) && call.choice(2, &["nocrlf"]).is_ok();
    call.budget.read(text.len().saturating_mul(separators.len() / 16))?;
    let found = text.match_indices(|c| separators.contains(c) || has_lines && matches!(c, '\r' | '\n'));
    let places: Vec<_> = found.map(|(at, it)| at..at + it.len()).take(call.budget.steps_left() + 1).collect();
    call.budget.step(places.len())?;
    let (whole, parts) = (call.value(0).as_text()?, between(&places, text.len()).filter(|part| !part.is_empty()));
    Value::array(parts.map(|part| Value::Text(whole.slice(part))).collect())
}

fn pad<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (text, filler) = (call.str(0)?, if call.has(3) { call.str(3)? } else { " " });
    let missing = call.value(1).as_count()?.saturating_sub(text.chars().count());
    let before = match call.choice(2, &["trailing", "leading", "both"])? {
        "trailing" => 0,
        "leading" => missing,
        _ => missing / 2,
    };
    call.budget.build(missing.saturating_mul(filler.len()).saturating_add(text.len()))?;
    Ok(Value::copied([&filler.repeat(before), text, &filler.repeat(missing - before)].concat()))
}

/// `join_to_string([separator,] array)`
fn join<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (separator, items) = if call.has(1) { (&**call.text(0)?, call.value(1)) } else { (&b", "[..], call.value(0)) };
    let mut out = Vec::new();
    for (at, item) in items.as_array()?.iter().enumerate() {
        call.append(&mut out, if at > 0 { separator } else { &[] })?;
        super::types::append_text(item, &mut out, call.budget)?;
    }
    Ok(Value::copied(out))
}

/// The time of a search grows with both the text and the pattern.
fn searched<'c, 'a>(call: &mut Call<'c, 'a>, regex: &Regex) -> Result<&'c Text<'a>> {
    let text = call.text(0)?;
    call.budget.read(text.len().saturating_mul(1 + regex.as_str().len() / 16)).map(|()| text)
}

fn regex_extract<'a>(call: &mut Call<'_, 'a>, regex: &Regex) -> Result<Value<'a>> {
    let text = searched(call, regex)?;
    let Some(groups) = regex.captures(text) else { return Value::array(Vec::new()) };
    let groups = groups.iter().skip(1).map(|group| part(call, text, group.map_or(0..0, |group| group.range())));
    Value::array(groups.collect::<Result<_>>()?)
}

fn regex_replace<'a>(call: &mut Call<'_, 'a>, regex: &Regex) -> Result<Value<'a>> {
    let (text, new) = (searched(call, regex)?, call.text(2)?);
    let (mut out, mut kept) = (Vec::new(), 0);
    for groups in regex.captures_iter(text) {
        let found = groups.get_match().range();
        // Each further search may read the rest of the text again, but rarely does.
        call.budget.step(2 + new.len() / 16 + (text.len() - found.end) / 4096)?;
        call.append(&mut out, &text[kept..found.start])?;
        expand(call, new, &groups, &mut out)?;
        kept = found.end;
    }
    call.append(&mut out, &text[kept..])?;
    Ok(Value::copied(out))
}

/// As in EMQX, `&` stands for the match and `\1` or `\g{1}` for a group. A backslash keeps any other character.
fn expand(call: &mut Call<'_, '_>, mut new: &[u8], groups: &Captures<'_>, out: &mut Vec<u8>) -> Result<()> {
    let group = |number: u8| groups.get(number.into()).map_or(&[][..], |group| group.as_bytes());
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
