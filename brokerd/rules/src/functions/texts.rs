//! Functions of text. Positions and lengths count characters.

use std::ops::Range;

use super::{Call, Function, plain_function};
use crate::error::{Failure, Result};
use crate::value::{Text, Value, utf8};

pub(super) const ALL: &[Function] = &[
    plain_function("lower", 1..=1, |call| map_text(call, str::to_lowercase)),
    plain_function("upper", 1..=1, |call| map_text(call, str::to_uppercase)),
    plain_function("reverse", 1..=1, |call| map_text(call, |text| text.chars().rev().collect())),
    plain_function("trim", 1..=2, |call| trim(call, true, true)),
    plain_function("ltrim", 1..=2, |call| trim(call, true, false)),
    plain_function("rtrim", 1..=2, |call| trim(call, false, true)),
    plain_function("strlen", 1..=1, |call| Ok(Value::from_count(call.str(0)?.chars().count()))),
    plain_function("ascii", 1..=1, |call| {
        let first = call.value(0).as_text()?.first().ok_or_else(|| Failure::new("the text is empty"))?;
        Ok(Value::Int((*first).into()))
    }),
    plain_function("substr", 2..=3, substr),
    plain_function("rm_prefix", 2..=2, |call| {
        let (text, prefix) = (call.text(0)?, call.text(1)?);
        slice_text(call, text, if text.starts_with(prefix) { prefix.len() } else { 0 }..text.len())
    }),
    plain_function("find", 2..=3, find),
    plain_function("pad", 2..=4, pad),
    plain_function("replace", 3..=4, replace),
    plain_function("split", 2..=3, split),
    plain_function("tokens", 2..=3, tokens),
    plain_function("join_to_string", 1..=2, join),
];

fn map_text<'a>(call: &mut Call<'_, 'a>, change: fn(&str) -> String) -> Result<Value<'a>> {
    let text = call.str(0)?;
    if !text.is_ascii() {
        call.budget.charge_scan(text.len())?;
        call.budget.charge_elements(text.bytes().filter(|byte| !byte.is_ascii()).count())?;
    }
    call.text_result(change(text))
}

fn slice_text<'a>(call: &mut Call<'_, 'a>, text: &Text<'a>, range: Range<usize>) -> Result<Value<'a>> {
    call.budget.step(1).map(|()| Value::Text(text.slice(range)))
}

/// Returns a test for these characters, and counts the steps for applying it to the whole text.
fn char_matcher<'t>(
    call: &mut Call<'_, '_>,
    characters: &'t str,
    text: &str,
) -> Result<impl Fn(char) -> bool + Copy + use<'t>> {
    let has_others = !characters.is_ascii() && !text.is_ascii();
    call.budget.charge_read(text.len().saturating_mul(if has_others { 4 + characters.len() } else { 1 }))?;
    let ascii = characters.bytes().filter(u8::is_ascii).fold(0_u128, |all, byte| all | 1 << byte);
    Ok(move |c: char| if c.is_ascii() { ascii >> u32::from(c) & 1 == 1 } else { has_others && characters.contains(c) })
}

fn trim<'a>(call: &mut Call<'_, 'a>, trims_start: bool, trims_end: bool) -> Result<Value<'a>> {
    let (text, given) = (call.str(0)?, call.has_argument(1).then(|| call.str(1)).transpose()?);
    let given = given.map(|given| char_matcher(call, given, text)).transpose()?;
    let is_trimmed = |c: char| given.map_or_else(|| c.is_whitespace(), |is_given| is_given(c));
    let start = if trims_start { text.len() - text.trim_start_matches(is_trimmed).len() } else { 0 };
    let end = if trims_end { start + text[start..].trim_end_matches(is_trimmed).len() } else { text.len() };
    call.budget.charge_scan(2 * (start + text.len() - end))?;
    slice_text(call, call.text_without_budget(0)?, start..end)
}

/// Counts from 0. Binary data counts bytes.
fn substr<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (text, start) = (call.text(0)?, call.value(1).as_count()?);
    let end = if call.has_argument(2) { start.saturating_add(call.value(2).as_count()?) } else { usize::MAX };
    let characters = std::str::from_utf8(text).ok().filter(|text| !text.is_ascii());
    call.budget.charge_scan(characters.map_or(0, str::len))?;
    let byte = |position: usize| match characters {
        Some(text) if position < text.len() => text.char_indices().nth(position).map_or(text.len(), |(at, _)| at),
        _ => position.min(text.len()),
    };
    slice_text(call, text, byte(start)..byte(end))
}

/// Finds argument 1 in argument 0: all occurrences, or only the `leading` or `trailing` one.
fn occurrences(call: &mut Call<'_, '_>, which: &str) -> Result<Vec<Range<usize>>> {
    let (text, pattern) = (call.str(0)?, utf8(call.text_for_byte_scan(1)?)?);
    let most = if pattern.is_empty() { 0 } else { call.budget.steps_left() + 1 };
    let found: Vec<usize> = match which {
        "leading" => text.find(pattern).into_iter().take(most).collect(),
        "trailing" => text.rfind(pattern).into_iter().take(most).collect(),
        _ => text.match_indices(pattern).map(|(at, _)| at).take(most).collect(),
    };
    call.budget.step(found.len())?;
    Ok(found.into_iter().map(|at| at..at + pattern.len()).collect())
}

/// The parts of a text before, between and after the given ranges.
fn ranges_between(places: &[Range<usize>], length: usize) -> impl Iterator<Item = Range<usize>> {
    let starts = [0].into_iter().chain(places.iter().map(|place| place.end));
    starts.zip(places.iter().map(|place| place.start).chain([length])).map(|(start, end)| start..end)
}

/// The text from the occurrence on, or an empty text.
fn find<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (text, which) = (call.text(0)?, call.keyword_argument(2, &["leading", "trailing"])?);
    let otherwise = if call.text_without_budget(1)?.is_empty() { 0 } else { text.len() };
    let start = occurrences(call, which)?.first().map_or(otherwise, |place| place.start);
    slice_text(call, text, start..text.len())
}

fn replace<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (text, new, which) = (call.text(0)?, call.text(2)?, call.keyword_argument(3, &["all", "leading", "trailing"])?);
    let mut out = Vec::new();
    for (at, kept) in ranges_between(&occurrences(call, which)?, text.len()).enumerate() {
        call.append(&mut out, if at > 0 { new } else { &[] })?;
        call.append(&mut out, &text[kept])?;
    }
    Ok(Value::copy_text(out))
}

fn split<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let how =
        call.keyword_argument(2, &["all", "notrim", "leading", "leading_notrim", "trailing", "trailing_notrim"])?;
    let (text, places) = (call.text(0)?, occurrences(call, how.trim_end_matches("_notrim"))?);
    let parts = ranges_between(&places, text.len()).filter(|part| how.ends_with("notrim") || !part.is_empty());
    Value::array(parts.map(|part| Value::Text(text.slice(part))).collect())
}

/// Splits at each character of argument 1.
fn tokens<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (text, separators) = (call.str(0)?, call.str(1)?);
    let has_lines = call.has_argument(2) && call.keyword_argument(2, &["nocrlf"]).is_ok();
    let is_separator = char_matcher(call, separators, text)?;
    let found = text.match_indices(|c| is_separator(c) || has_lines && matches!(c, '\r' | '\n'));
    let places: Vec<_> = found.map(|(at, it)| at..at + it.len()).take(call.budget.steps_left() + 1).collect();
    call.budget.step(places.len())?;
    let (whole, parts) =
        (call.text_without_budget(0)?, ranges_between(&places, text.len()).filter(|part| !part.is_empty()));
    Value::array(parts.map(|part| Value::Text(whole.slice(part))).collect())
}

fn pad<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (text, filler) = (call.str(0)?, if call.has_argument(3) { call.str(3)? } else { " " });
    let missing = call.value(1).as_count()?.saturating_sub(text.chars().count());
    let before = match call.keyword_argument(2, &["trailing", "leading", "both"])? {
        "trailing" => 0,
        "leading" => missing,
        _ => missing / 2,
    };
    call.budget.allocate(missing.saturating_mul(filler.len()).saturating_add(text.len()))?;
    Ok(Value::copy_text([&filler.repeat(before), text, &filler.repeat(missing - before)].concat()))
}

/// `join_to_string([separator,] array)`
fn join<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let (separator, items) =
        if call.has_argument(1) { (&**call.text(0)?, call.value(1)) } else { (&b", "[..], call.value(0)) };
    let mut out = Vec::new();
    for (at, item) in items.as_array()?.iter().enumerate() {
        call.append(&mut out, if at > 0 { separator } else { &[] })?;
        super::types::append_text(item, &mut out, call.budget)?;
    }
    Ok(Value::copy_text(out))
}
