use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcDateTime};

/// Formats milliseconds since 1970 as RFC 3339 in UTC. That format ends with the year 9999.
pub fn rfc3339(millis: u64) -> String {
    let at = UtcDateTime::from_unix_timestamp_nanos(i128::from(millis) * 1_000_000).unwrap_or(UtcDateTime::MAX);
    let (hour, minute, second, fraction) = at.as_hms_milli();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{fraction:03}Z", at.date())
}

/// Parses a duration before `now`, a date in UTC, a time with its zone, or 13 digits. All numbers are milliseconds since 1970.
///
/// # Errors
/// The expected forms.
pub fn parse_moment(text: &str, now: u64) -> Result<u64, &'static str> {
    const UNITS: [(&str, u64); 5] = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let moment = match UNITS.iter().find(|(name, _)| *name == unit) {
        Some((_, millis)) => digits.parse().ok().map(|count: u64| now.saturating_sub(count.saturating_mul(*millis))),
        // A shorter number is probably in seconds, or a duration without its unit.
        None if unit.is_empty() && digits.len() == 13 => digits.parse().ok(),
        None => {
            let with_seconds = text.split_at_checked(16).map(|(minute, zone)| format!("{minute}:00{zone}"));
            let forms = [text.to_owned(), format!("{text}T00:00:00Z"), with_seconds.unwrap_or_default()];
            let at = forms.iter().find_map(|form| OffsetDateTime::parse(form, &Rfc3339).ok());
            at.and_then(|at| u64::try_from(at.unix_timestamp_nanos() / 1_000_000).ok())
        }
    };
    moment.ok_or("expected a duration such as 90s, 15m, 1h or 7d, or a time with its zone such as 2030-01-31T18:00Z")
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
        assert_eq!(parse_moment("999999999999999999d", at), Ok(0));
        for wrong in ["", "h", "60", "1684713600", "-1h", "1.5h", "1M", "2023-02-30", "2023-05-22T00:00", "äääääääxää"]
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
