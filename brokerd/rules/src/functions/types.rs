//! Tests of types, conversions, and defaults for missing values.

use super::{Call, Function, plain_function};
use crate::budget::Budget;
use crate::error::{Failure, Result};
use crate::json;
use crate::value::Value;

pub(super) const ALL: &[Function] = &[
    plain_function("is_null", 1..=1, |call| test_type(call, |it| it.is_missing())),
    plain_function("is_not_null", 1..=1, |call| test_type(call, |it| !it.is_missing())),
    plain_function("is_null_var", 1..=1, |call| test_type(call, |it| matches!(it, Value::Missing | Value::Null))),
    plain_function("is_not_null_var", 1..=1, |call| test_type(call, |it| !matches!(it, Value::Missing | Value::Null))),
    plain_function("is_str", 1..=1, |call| test_type(call, |it| matches!(it, Value::Text(_)))),
    plain_function("is_bool", 1..=1, |call| test_type(call, |it| matches!(it, Value::Bool(_)))),
    plain_function("is_int", 1..=1, |call| test_type(call, Value::is_integer)),
    plain_function("is_float", 1..=1, |call| test_type(call, Value::is_float)),
    plain_function("is_num", 1..=1, |call| test_type(call, Value::is_number)),
    plain_function("is_map", 1..=1, |call| test_type(call, |it| matches!(it, Value::Object(_)))),
    plain_function("is_array", 1..=1, |call| test_type(call, |it| matches!(it, Value::Array(_)))),
    plain_function("is_json", 1..=1, is_json),
    plain_function("str", 1..=1, |call| concat(call.arguments, call.budget)),
    plain_function("str_utf8", 1..=1, |call| concat(call.arguments, call.budget)),
    plain_function("concat", 1..=2, |call| {
        let parts = if call.has_argument(1) { call.arguments } else { call.value(0).as_array()? };
        concat(parts, call.budget)
    }),
    plain_function("bool", 1..=1, boolean),
    plain_function("int", 1..=1, |call| match number(call)? {
        number if number.is_float() => super::numbers::to_integer(number.as_float()?.floor()),
        whole => Ok(whole),
    }),
    plain_function("float", 1..=2, float),
    plain_function("float2str", 2..=2, |call| {
        format_trimmed(call.value(0).as_float()?, decimal_places(call)?, call.budget)
            .and_then(|text| call.text_result(text))
    }),
    plain_function("coalesce", 1..=32, |call| first_matching(call, |it| !it.is_missing())),
    plain_function("coalesce_ne", 1..=32, |call| {
        first_matching(call, |it| !it.is_missing() && !matches!(it, Value::Text(it) if it.is_empty()))
    }),
];

fn test_type<'a>(call: &Call<'_, 'a>, test: fn(&Value<'a>) -> bool) -> Result<Value<'a>> {
    Ok(Value::Bool(test(call.value(0))))
}

fn is_json<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    Ok(Value::Bool(matches!(call.value(0), Value::Text(text) if call.fields.is_json(text, call.budget)?)))
}

/// Joins values as text, in the forms of EMQX.
pub(crate) fn concat<'v, 'a: 'v>(
    parts: impl IntoIterator<Item = &'v Value<'a>>,
    budget: &mut Budget,
) -> Result<Value<'a>> {
    let mut out = Vec::new();
    for part in parts {
        append_text(part, &mut out, budget)?;
    }
    Ok(Value::copy_text(out))
}

pub(super) fn append_text(value: &Value<'_>, out: &mut Vec<u8>, budget: &mut Budget) -> Result<()> {
    budget.step(1)?;
    match value {
        Value::Missing => json::write_text_or_json(&"undefined".into(), out, budget),
        _ if value.is_float() => {
            json::write_text_or_json(&format_trimmed(value.as_float()?, 10, budget)?.as_str().into(), out, budget)
        }
        _ => json::write_text_or_json(value, out, budget),
    }
}

/// Formats with exactly `places` decimals. Many digits need slow arithmetic.
pub(super) fn format_fixed(number: f64, places: usize, budget: &mut Budget) -> Result<String> {
    let text = format!("{number:.places$}");
    budget.step(if text.len() > 20 { text.len() } else { 3 }).map(|()| text)
}

/// Formats with at most `places` decimals, and at least one.
fn format_trimmed(number: f64, places: usize, budget: &mut Budget) -> Result<String> {
    let text = format_fixed(number, places, budget)?;
    Ok(match text.split_once('.') {
        Some((whole, part)) => format!("{whole}.{:0<1}", part.trim_end_matches('0')),
        None => text,
    })
}

fn decimal_places(call: &Call<'_, '_>) -> Result<usize> {
    Some(call.value(1).as_count()?).filter(|places| *places <= 253).ok_or_else(|| Failure::new("at most 253 decimals"))
}

fn number<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    match call.value(0) {
        number if number.is_number() => Ok(number.clone()),
        Value::Bool(value) => Ok(Value::Int((*value).into())),
        Value::Text(_) => {
            Value::parse_number(call.text_for_byte_scan(0)?).ok_or_else(|| Failure::new("the text is no number"))
        }
        other => Err(other.type_error("a number or text")),
    }
}

fn float<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let number = number(call)?.as_float()?;
    Value::float(if call.has_argument(1) {
        format_trimmed(number, decimal_places(call)?, call.budget)?.parse().unwrap_or(number)
    } else {
        number
    })
}

fn boolean<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    match call.value(0) {
        value @ Value::Bool(_) => Ok(value.clone()),
        Value::Text(text) if matches!(&**text, b"true" | b"false") => Ok(Value::Bool(&**text == b"true")),
        other => match other.as_float() {
            Ok(number @ (0.0 | 1.0)) => Ok(Value::Bool(number == 1.0)),
            _ => Err(other.type_error("true, false, 1 or 0")),
        },
    }
}

/// The first of the arguments, or of a single array's elements, that passes the test. Missing if none does.
fn first_matching<'a>(call: &mut Call<'_, 'a>, fits: fn(&Value<'a>) -> bool) -> Result<Value<'a>> {
    let choices = if call.has_argument(1) { call.arguments } else { call.value(0).as_array()? };
    call.budget.charge_elements(choices.len())?;
    Ok(choices.iter().find(|choice| fits(choice)).cloned().unwrap_or_default())
}
