//! Formats and parses times.

use serde::{Serialize, Serializer};

use crate::answer::Refusal;
use crate::call::{Call, shown};

/// Milliseconds since 1970, formatted like EMQX. Avoids `Z`, which Python before 3.11 cannot parse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct At(pub(super) u64);

impl Serialize for At {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = proto::time::rfc3339(self.0);
        serializer.serialize_str(&format!("{}+00:00", text.trim_end_matches('Z')))
    }
}

/// `None` for 0, which means unknown.
pub(super) fn known(at: u64) -> Option<At> {
    (at > 0).then_some(At(at))
}

#[test]
fn a_time_has_its_zone_as_a_number() {
    assert_eq!(serde_json::to_value(At(1_684_736_435_155)).ok(), Some("2023-05-22T06:20:35.155+00:00".into()));
}

/// A parameter with a time in RFC 3339, or in milliseconds since 1970.
pub(super) fn parameter(call: &Call, name: &str) -> Result<Option<u64>, Refusal> {
    let Some(text) = call.one(name)? else { return Ok(None) };
    // In a query, an unquoted `+` before the zone arrives as a space.
    let zone = text.len().checked_sub("+00:00".len()).filter(|at| text.get(*at..=*at) == Some(" "));
    let given = zone.map_or_else(|| text.to_owned(), |at| format!("{}+{}", &text[..at], &text[at + 1..]));
    let at = given.parse().ok().or_else(|| parse(&given));
    at.map(Some).ok_or_else(|| {
        let why = "must be a time as in 2027-03-01T00:00:00+00:00, or milliseconds since 1970, not";
        Refusal::parameter(format!("`{name}` {why} `{}`", shown(text)))
    })
}

/// Parses a time in RFC 3339 into milliseconds since 1970.
pub(super) fn parse(text: &str) -> Option<u64> {
    let number = |from: usize, until: usize| {
        let digits = text.get(from..until).filter(|part| part.bytes().all(|byte| byte.is_ascii_digit()))?;
        digits.parse::<i64>().ok()
    };
    let sign = |at: usize, signs: &str| text.get(at..=at).filter(|found| signs.contains(*found));
    sign(4, "-").and(sign(7, "-")).and(sign(10, "Tt ")).and(sign(13, ":")).and(sign(16, ":"))?;
    let (year, month, day) = (number(0, 4)?, number(5, 7)?, number(8, 10)?);
    let (hour, minute, second) = (number(11, 13)?, number(14, 16)?, number(17, 19)?);
    let rest = text.get(19..)?;
    let zone = rest.strip_prefix('.').map_or(rest, |rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()));
    let fraction = rest.strip_suffix(zone)?.chars().skip(1).chain("000".chars()).take(3);
    let millis = fraction.fold(0, |millis, digit| millis * 10 + i64::from(digit.to_digit(10).unwrap_or_default()));
    let at = text.len() - zone.len();
    let ahead = match zone.as_bytes() {
        [b'Z' | b'z'] => 0,
        [sign @ (b'+' | b'-'), _, _, b':', _, _] => {
            let minutes = number(at + 1, at + 3)? * 60 + number(at + 4, at + 6)?;
            if *sign == b'+' { minutes } else { -minutes }
        }
        _ => return None,
    };
    let is_one = (1..=12).contains(&month) && (1..=31).contains(&day) && hour < 24 && minute < 60 && second < 61;
    // Years begin in March, so that the leap day is the last day of a year.
    let (year, month) = if month < 3 { (year - 1, month + 9) } else { (year, month - 3) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    let seconds = ((days * 24 + hour) * 60 + minute - ahead) * 60 + second;
    u64::try_from(seconds * 1000 + millis).ok().filter(|_| is_one)
}

#[test]
fn a_time_is_read_as_it_is_written() {
    for at in [0, 951_782_400_000, 951_868_800_000, 1_684_736_435_155, 4_107_542_399_000] {
        assert_eq!(parse(&proto::time::rfc3339(at)), Some(at));
    }
    assert_eq!(parse("2027-03-01T02:00:00.12+02:00"), parse("2027-02-28t22:30:00.1209-01:30"));
    for wrong in [
        "",
        "2027-03-01",
        "2027-13-01T00:00:00Z",
        "2027-03-01T00:00:00",
        "2027-03-01T+1:00:00Z",
        "ü027-03-01T00:00:00Z",
    ] {
        assert_eq!(parse(wrong), None, "{wrong}");
    }
}
