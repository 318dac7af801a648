//! Mathematics and bits.

use super::{Call, Function, plain_function};
use crate::error::{Failure, Result};
use crate::operators::{Arithmetic, calculate, overflow};
use crate::value::Value;

pub(super) const ALL: &[Function] = &[
    plain_function("abs", 1..=1, |call| match call.value(0) {
        number if number.is_integer() => number.as_i128()?.checked_abs().map(Value::from_i128).ok_or_else(overflow),
        _ => float_op(call, f64::abs),
    }),
    plain_function("ceil", 1..=1, |call| rounded(call, f64::ceil)),
    plain_function("floor", 1..=1, |call| rounded(call, f64::floor)),
    plain_function("round", 1..=1, |call| rounded(call, f64::round)),
    plain_function("sqrt", 1..=1, |call| float_op(call, f64::sqrt)),
    plain_function("exp", 1..=1, |call| float_op(call, f64::exp)),
    plain_function("log", 1..=1, |call| float_op(call, f64::ln)),
    plain_function("log2", 1..=1, |call| float_op(call, f64::log2)),
    plain_function("log10", 1..=1, |call| float_op(call, f64::log10)),
    plain_function("sin", 1..=1, |call| float_op(call, f64::sin)),
    plain_function("cos", 1..=1, |call| float_op(call, f64::cos)),
    plain_function("tan", 1..=1, |call| float_op(call, f64::tan)),
    plain_function("asin", 1..=1, |call| float_op(call, f64::asin)),
    plain_function("acos", 1..=1, |call| float_op(call, f64::acos)),
    plain_function("atan", 1..=1, |call| float_op(call, f64::atan)),
    plain_function("sinh", 1..=1, |call| float_op(call, f64::sinh)),
    plain_function("cosh", 1..=1, |call| float_op(call, f64::cosh)),
    plain_function("tanh", 1..=1, |call| float_op(call, f64::tanh)),
    plain_function("asinh", 1..=1, |call| float_op(call, f64::asinh)),
    plain_function("acosh", 1..=1, |call| float_op(call, f64::acosh)),
    plain_function("atanh", 1..=1, |call| float_op(call, f64::atanh)),
    plain_function("power", 2..=2, |call| Value::float(call.value(0).as_float()?.powf(call.value(1).as_float()?))),
    plain_function("fmod", 2..=2, |call| Value::float(call.value(0).as_float()? % call.value(1).as_float()?)),
    plain_function("div", 2..=2, |call| calculate(Arithmetic::Div, call.value(0), call.value(1), call.budget)),
    plain_function("mod", 2..=2, |call| calculate(Arithmetic::Mod, call.value(0), call.value(1), call.budget)),
    plain_function("random", 0..=0, |call| Value::float((call.random()? >> 75) as f64 / (1_u64 << 53) as f64)),
    plain_function("bitnot", 1..=1, |call| Ok(Value::from_i128(!call.value(0).as_i128()?))),
    plain_function("bitand", 2..=2, |call| bitwise_op(call, |one, other| Some(one & other))),
    plain_function("bitor", 2..=2, |call| bitwise_op(call, |one, other| Some(one | other))),
    plain_function("bitxor", 2..=2, |call| bitwise_op(call, |one, other| Some(one ^ other))),
    plain_function("bitsl", 2..=2, |call| bitwise_op(call, shifted)),
    plain_function("bitsr", 2..=2, |call| bitwise_op(call, |number, by| shifted(number, by.saturating_neg()))),
    plain_function("bytesize", 1..=1, |call| Ok(Value::from_count(call.value(0).as_text()?.len()))),
    plain_function("bitsize", 1..=1, |call| Ok(Value::from_count(call.value(0).as_text()?.len() * 8))),
    plain_function("subbits", 2..=6, subbits),
];

fn float_op<'a>(call: &Call<'_, 'a>, function: fn(f64) -> f64) -> Result<Value<'a>> {
    Value::float(function(call.value(0).as_float()?))
}

pub(super) fn to_integer<'a>(number: f64) -> Result<Value<'a>> {
    (number.abs() < i128::MAX as f64).then(|| Value::from_i128(number as i128)).ok_or_else(overflow)
}

fn rounded<'a>(call: &Call<'_, 'a>, round: fn(f64) -> f64) -> Result<Value<'a>> {
    match call.value(0) {
        integer if integer.is_integer() => Ok(integer.clone()),
        other => to_integer(round(other.as_float()?)),
    }
}

fn bitwise_op<'a>(call: &Call<'_, 'a>, function: fn(i128, i128) -> Option<i128>) -> Result<Value<'a>> {
    function(call.value(0).as_i128()?, call.value(1).as_i128()?).map(Value::from_i128).ok_or_else(overflow)
}

fn shifted(number: i128, left: i128) -> Option<i128> {
    let by = left.unsigned_abs().min(127);
    if left < 0 {
        Some(number >> by)
    } else {
        Some(number << by).filter(|it| it >> by == number && (left < 128 || number == 0))
    }
}

/// `subbits(data, [start,] length [, type [, sign [, order]]])`. Bits count from 1, and the part ends with the data.
fn subbits<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let data = call.value(0).as_text()?;
    let (start, length) =
        if call.has_argument(2) { (call.value(1).as_int()?, call.value(2)) } else { (1, call.value(1)) };
    let start = usize::try_from(start.saturating_sub(1)).ok().filter(|start| *start < data.len() * 8);
    let Some(start) = start else { return Ok(Value::Missing) };
    let length = usize::try_from(length.as_int()?).unwrap_or(usize::MAX).min(data.len() * 8 - start);
    let number = |from: usize, count: usize| {
        (from..from + count).fold(0_u64, |all, bit| all << 1 | u64::from(data[bit / 8] >> (7 - bit % 8) & 1))
    };
    let kind = call.keyword_argument(3, &["integer", "float", "bits"])?;
    if kind == "bits" {
        if !length.is_multiple_of(8) {
            return Err(Failure::new("'bits' needs a length of whole bytes"));
        }
        call.budget.charge_read(length)?;
        return call.text_result((0..length / 8).map(|byte| number(start + byte * 8, 8) as u8).collect::<Vec<_>>());
    }
    if length > 64 {
        return Err(Failure::new("a number has at most 64 bits here: use the type 'bits'"));
    }
    let value = match call.keyword_argument(5, &["big", "little"])? {
        "big" => number(start, length),
        _ => (0..length).step_by(8).map(|at| number(start + at, (length - at).min(8)) << at).sum(),
    };
    let is_negative =
        call.keyword_argument(4, &["unsigned", "signed"])? == "signed" && length > 0 && value >> (length - 1) == 1;
    match (kind, length) {
        ("integer", _) if is_negative => Ok(Value::Int((i128::from(value) - (1 << length)) as i64)),
        ("integer", _) => Ok(Value::from_i128(value.into())),
        (_, 64) => Value::float(f64::from_bits(value)),
        (_, 32) => Value::float(f32::from_bits(value as u32).into()),
        (_, 16) => Value::float(decode_f16(value)),
        _ => Err(Failure::new("a float has 16, 32 or 64 bits")),
    }
}

/// A binary16 of IEEE 754.
fn decode_f16(bits: u64) -> f64 {
    let (exponent, fraction) = ((bits >> 10 & 31) as i32, (bits & 1023) as f64);
    let size = match exponent {
        0 => fraction * 2_f64.powi(-24),
        31 => f64::NAN,
        _ => (1024.0 + fraction) * 2_f64.powi(exponent - 25),
    };
    if bits >> 15 == 1 { -size } else { size }
}
