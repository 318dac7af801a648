use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcDateTime};

/// Formats milliseconds since 1970 as RFC 3339 in UTC. That format ends with the year 9999.
pub fn rfc3339(millis: u64) -> String {
    let at = UtcDateTime::from_unix_timestamp_nanos(i128::from(millis) * 1_000_000).unwrap_or(UtcDateTime::MAX);
    let (hour, minute, second, fraction) = at.as_hms_milli();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{fraction:03}Z", at.date())
}

const DAY: u64 = 86_400_000;

/// Parses a duration before `now`, or what [`parse_point`] takes. All numbers are milliseconds since 1970.
///
/// # Errors
/// The expected forms.
pub fn parse_moment(text: &str, now: u64) -> Result<u64, &'static str> {
    let ago = files::durations::millis(text).map(|millis| now.saturating_sub(millis));
    ago.or_else(|| parse_point(text, now))
        .ok_or("expected a duration such as 90s, 1h30m or 7d, or a time with its zone such as 2030-01-31T18:00Z")
}

/// Like [`parse_moment`], for the end of a period. A day counts with all its hours.
///
/// # Errors
/// The expected forms.
pub fn parse_period_end(text: &str, now: u64) -> Result<u64, &'static str> {
    parse_day(text, now).map_or_else(|| parse_moment(text, now), |start| Ok(start + DAY - 1))
}

/// Parses `now`, a day in UTC, a time with its zone, or the seconds or milliseconds since 1970.
#[must_use]
pub fn parse_point(text: &str, now: u64) -> Option<u64> {
    match (text.parse::<u64>(), text.len()) {
        (Ok(millis), 13) => Some(millis),
        (Ok(seconds), 10) => Some(seconds * 1000),
        // A shorter number is probably a duration without its unit.
        (Ok(_), _) => None,
        _ if text == "now" => Some(now),
        _ => parse_day(text, now).or_else(|| parse_with_zone(text)),
    }
}

fn parse_day(text: &str, now: u64) -> Option<u64> {
    match text {
        "today" => Some(now - now % DAY),
        "yesterday" => Some((now - now % DAY).saturating_sub(DAY)),
        _ => parse_rfc3339(&format!("{text}T00:00:00Z")),
    }
}

/// The seconds are optional. The zone is `Z`, `UTC`, `+01`, `+0100` or `+01:00`.
fn parse_with_zone(text: &str) -> Option<u64> {
    let (day, rest) = text.split_once(['T', 't', ' '])?;
    let (time, zone) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && !":.".contains(c))?);
    let zone = match zone.trim_start() {
        "UTC" => "Z".to_owned(),
        zone if zone.len() == 3 => format!("{zone}:00"),
        zone if zone.len() == 5 => format!("{}:{}", zone.get(..3)?, zone.get(3..)?),
        zone => zone.to_owned(),
    };
    parse_rfc3339(&format!("{day}T{time}{}{zone}", if time.len() == 5 { ":00" } else { "" }))
}

fn parse_rfc3339(text: &str) -> Option<u64> {
    u64::try_from(OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos() / 1_000_000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_durations_or_times_with_a_zone() {
        let at = 1_684_713_600_000;
        for text in ["90m", "2023-05-22", "2023-05-22T00:00Z", "2023-05-22T02:00+02:00", &rfc3339(at), &at.to_string()]
        {
            assert_eq!(parse_moment(text, at + 5_400_000), Ok(at), "{text}");
        }
        for text in
            ["1h30m", "today", "1684713600", "2023-05-22 00:00 UTC", "2023-05-22T01:00+01", "2023-05-22T01:00:00+0100"]
        {
            assert_eq!(parse_moment(text, at + 5_400_000), Ok(at), "{text}");
        }
        assert_eq!(["now", "yesterday", "1w"].map(|text| parse_moment(text, at)), [at, at - DAY, at - 7 * DAY].map(Ok));
        assert_eq!(["2023-05-22", "0s"].map(|text| parse_period_end(text, at)), [Ok(at + DAY - 1), Ok(at)]);
        assert_eq!(parse_moment("999999999999999999d", at), Ok(0));
        for wrong in ["", "h", "60", "168471360", "-1h", "1.5h", "1M", "2023-02-30", "2023-05-22T00:00", "äääääääxää"]
        {
            assert!(parse_moment(wrong, at).is_err(), "{wrong}");
        }
    }

    #[test]
    fn dates_are_right_at_the_edges_of_the_calendar() {
        assert_eq!(rfc3339(u64::MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(rfc3339(1_684_736_435_155), "2023-05-22T06:20:35.155Z");
        assert_eq!(rfc3339(4_107_542_399_999), "2100-02-28T23:59:59.999Z");
        assert_eq!(rfc3339(4_107_542_400_000), "2100-03-01T00:00:00.000Z");
    }
}
