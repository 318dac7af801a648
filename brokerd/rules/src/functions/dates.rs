//! Times and dates. "Now" is the time of the message, and the only time zones are UTC and given offsets.

use time::{Date, Month, OffsetDateTime, UtcOffset};

use super::{Call, Function, plain_function};
use crate::error::{Failure, Result};
use crate::value::Value;

const NANOS_PER_SECOND: i128 = 1_000_000_000;
const UNITS: [&str; 4] = ["second", "millisecond", "microsecond", "nanosecond"];
/// The placeholders of a format, with their digits. Offsets have none.
const PLACEHOLDERS: [(&str, usize); 12] = [
    ("%Y", 4),
    ("%m", 2),
    ("%d", 2),
    ("%H", 2),
    ("%M", 2),
    ("%S", 2),
    ("%N", 9),
    ("%6N", 6),
    ("%3N", 3),
    ("%z", 0),
    ("%:z", 0),
    ("%::z", 0),
];

pub(super) const ALL: &[Function] = &[
    plain_function("now_timestamp", 0..=1, |call| in_unit(now(call), nanos_per_unit(call, 0)?)),
    plain_function("now_rfc3339", 0..=1, |call| rfc3339(call, now(call), nanos_per_unit(call, 0)?)),
    plain_function("unix_ts_to_rfc3339", 1..=2, |call| {
        let unit = nanos_per_unit(call, 1)?;
        rfc3339(call, i128::from(call.value(0).as_int()?) * unit, unit)
    }),
    plain_function("rfc3339_to_unix_ts", 1..=2, |call| {
        call.budget.step(6)?;
        in_unit(
            from_rfc3339(call.str(0)?).ok_or_else(|| Failure::new("the text is no time of RFC 3339"))?,
            nanos_per_unit(call, 1)?,
        )
    }),
    plain_function("format_date", 3..=4, |call| {
        let (unit, offset, format) = (nanos_per_unit(call, 0)?, offset(call, 1)?, call.str(2)?);
        let nanos =
            if call.has_argument(3) { i128::from(call.value(3).as_int()?) * unit } else { now(call) / unit * unit };
        format_time(call, nanos, offset, format)
    }),
    plain_function("date_to_unix_ts", 3..=4, |call| {
        let (offset, at) = if call.has_argument(3) { (offset(call, 1)?, 2) } else { (0, 1) };
        let (format, text) = (call.str(at)?, call.str(at + 1)?);
        call.budget.charge_elements(format.len() * 2)?;
        let nanos = parse_time(format, text, offset).map(|(nanos, _)| nanos);
        in_unit(nanos.ok_or_else(|| Failure::new("the text is no date in this format"))?, nanos_per_unit(call, 0)?)
    }),
    plain_function("timezone_to_offset_seconds", 1..=1, |call| Ok(Value::Int(offset(call, 0)?.into()))),
    plain_function("timezone_to_second", 1..=1, |call| Ok(Value::Int(offset(call, 0)?.into()))),
];

/// In nanoseconds, like all times in this module.
fn now(call: &Call<'_, '_>) -> i128 {
    i128::from(call.fields.input.now()) * 1_000_000
}

fn nanos_per_unit(call: &Call<'_, '_>, at: usize) -> Result<i128> {
    let name = call.keyword_argument(at, &UNITS)?;
    Ok(UNITS.iter().take_while(|unit| **unit != name).fold(NANOS_PER_SECOND, |nanos, _| nanos / 1000))
}

fn in_unit<'a>(nanos: i128, unit: i128) -> Result<Value<'a>> {
    Ok(Value::from_i128(nanos.div_euclid(unit)))
}

/// In seconds.
fn offset(call: &mut Call<'_, '_>, at: usize) -> Result<i32> {
    let seconds = match call.value(at) {
        Value::Int(seconds) => i32::try_from(*seconds).ok(),
        _ => match call.str(at)? {
            "local" => Some(0),
            mut text => take_offset(&mut text).filter(|_| text.is_empty()),
        },
    };
    seconds.ok_or_else(|| Failure::new("expected a time zone such as 'Z', '+08:00' or 28800"))
}

fn take_digits(text: &mut &str, count: usize) -> Option<i32> {
    let (digits, rest) = text.split_at_checked(count).filter(|(it, _)| it.bytes().all(|byte| byte.is_ascii_digit()))?;
    *text = rest;
    digits.parse().ok()
}

/// `Z`, `+0800`, `+08:00` or `+08:00:00`.
fn take_offset(text: &mut &str) -> Option<i32> {
    let (sign, mut rest) = text.split_at_checked(1)?;
    let mut seconds = 0;
    if !matches!(sign, "Z" | "z") {
        seconds = take_digits(&mut rest, 2).or_else(|| take_digits(&mut rest, 1))? * 3600;
        for size in [60, 1] {
            let mut next = rest.strip_prefix(':').unwrap_or(rest);
            let Some(count) = take_digits(&mut next, 2) else { break };
            (seconds, rest) = (seconds + count * size, next);
        }
    }
    *text = rest;
    matches!(sign, "Z" | "z" | "+" | "-").then_some(if sign == "-" { -seconds } else { seconds })
}

/// Takes a placeholder with its digits, or one other character.
fn take_format_token<'f>(format: &mut &'f str) -> Option<(&'f str, usize)> {
    let known = PLACEHOLDERS.into_iter().find(|(name, _)| format.starts_with(name));
    let (part, digits) = known.unwrap_or((&format[..format.chars().next()?.len_utf8()], 0));
    *format = &format[part.len()..];
    Some((part, digits))
}

fn rfc3339<'a>(call: &mut Call<'_, 'a>, nanos: i128, unit: i128) -> Result<Value<'a>> {
    let fraction = [(1, ".%N"), (1000, ".%6N"), (1_000_000, ".%3N")].into_iter().find(|(size, _)| *size == unit);
    format_time(call, nanos, 0, &format!("%Y-%m-%dT%H:%M:%S{}%:z", fraction.map_or("", |(_, format)| format)))
}

fn format_time<'a>(call: &mut Call<'_, 'a>, nanos: i128, offset: i32, mut format: &str) -> Result<Value<'a>> {
    let zone = UtcOffset::from_whole_seconds(offset).ok();
    let at =
        OffsetDateTime::from_unix_timestamp_nanos(nanos).ok().zip(zone).and_then(|(at, it)| at.checked_to_offset(it));
    let at = at.ok_or_else(|| Failure::new("the time is beyond the year 9999: check its unit"))?;
    call.budget.step(format.len() / 2)?;
    let (sign, size, mut out) = (if offset < 0 { '-' } else { '+' }, offset.unsigned_abs(), String::new());
    let (hours, minutes, seconds) = (size / 3600, size / 60 % 60, size % 60);
    while let Some((part, digits)) = take_format_token(&mut format) {
        let padded = |number: i64| format!("{number:0digits$}");
        out += &match part {
            "%Y" => padded(at.year().into()),
            "%m" => padded(u8::from(at.month()).into()),
            "%d" => padded(at.day().into()),
            "%H" => padded(at.hour().into()),
            "%M" => padded(at.minute().into()),
            "%S" => padded(at.second().into()),
            "%N" => padded(at.nanosecond().into()),
            "%6N" => padded(at.microsecond().into()),
            "%3N" => padded(at.millisecond().into()),
            "%z" => format!("{sign}{hours:02}{minutes:02}"),
            "%:z" => format!("{sign}{hours:02}:{minutes:02}"),
            "%::z" => format!("{sign}{hours:02}:{minutes:02}:{seconds:02}"),
            other => other.to_owned(),
        };
    }
    call.text_result(out)
}

/// Returns the time, and the text after the format. An offset in the text overrides the given one. As in EMQX, a
/// separator matches any character, and the text may end before the fraction or the offset.
fn parse_time<'t>(mut format: &str, mut text: &'t str, mut offset: i32) -> Option<(i128, &'t str)> {
    let (mut numbers, mut nanos) = ([1970, 1, 1, 0, 0, 0], 0);
    while let Some((part, digits)) = take_format_token(&mut format) {
        match PLACEHOLDERS.iter().position(|(name, _)| *name == part) {
            Some(place @ 0..6) => numbers[place] = take_digits(&mut text, digits)?,
            _ if text.is_empty() => {}
            Some(6..9) => nanos = take_digits(&mut text, digits)? * 10_i32.pow(9 - digits as u32),
            Some(_) => offset = take_offset(&mut text)?,
            None => text = text.strip_prefix(|_: char| true)?,
        }
    }
    // 24:00:00 and leap seconds carry into the next day or minute.
    let [year, month, day, hour @ ..=24, minute @ ..60, second @ ..=60] = numbers else { return None };
    let date = Date::from_calendar_date(year, Month::try_from(month as u8).ok()?, day as u8).ok()?;
    let seconds = date.midnight().assume_utc().unix_timestamp() + i64::from(hour * 3600 + minute * 60 + second)
        - i64::from(offset);
    Some((i128::from(seconds) * NANOS_PER_SECOND + i128::from(nanos), text))
}

fn from_rfc3339(text: &str) -> Option<i128> {
    let (whole, rest) = text.split_at_checked(19)?;
    let fraction = rest.strip_prefix('.').unwrap_or_default();
    let (digits, after) = fraction.split_at(fraction.bytes().take_while(u8::is_ascii_digit).count());
    let zone = Some(if digits.is_empty() { rest } else { after }).filter(|zone| !zone.is_empty())?;
    let text = format!("{whole}{digits:0<9.9}{zone}");
    parse_time("%Y-%m-%dT%H:%M:%S%N%z", &text, 0).filter(|(_, rest)| rest.is_empty()).map(|(nanos, _)| nanos)
}
