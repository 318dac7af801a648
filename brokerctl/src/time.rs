use std::time::{Duration, UNIX_EPOCH};

pub(crate) use proto::time::rfc3339;

/// Parses a day or a time. Returns milliseconds since 1970.
pub(crate) fn parse_date(text: &str) -> Result<u64, &'static str> {
    let at = proto::time::parse_point(text, millis(since_epoch()));
    at.ok_or("a date in UTC, or a time with its zone, as in 2030-01-31 or 2030-01-31T18:00Z")
}

/// Like [`parse_date`], and also a duration before now.
pub(crate) fn parse_moment(text: &str) -> Result<u64, &'static str> {
    proto::time::parse_moment(text, millis(since_epoch()))
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn since_epoch() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// A rough duration for tables, with its two largest units.
pub(crate) fn format_rough_duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..86_400 => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

/// A duration in the words of `emqx_ctl broker`, without leading units that are 0.
pub(crate) fn uptime(seconds: u64) -> String {
    let parts = [
        (seconds / 86_400, "days"),
        (seconds / 3600 % 24, "hours"),
        (seconds / 60 % 60, "minutes"),
        (seconds % 60, "seconds"),
    ];
    let first = parts.iter().position(|(n, _)| *n > 0).unwrap_or(3);
    parts[first..].iter().map(|(n, unit)| format!("{n} {unit}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn span_uses_largest_units() {
        assert_eq!([59, 3_599, 7_260, 90_000].map(format_rough_duration), ["59 s", "59 min", "2 h 1 min", "1 d 1 h"]);
    }

    #[test]
    fn invalid_dates_are_rejected() {
        assert_eq!(parse_date("2000-03-01"), Ok(951_868_800_000));
        assert_eq!(parse_date("2023-05-22T06:20Z"), Ok(1_684_736_400_000));
        assert_eq!(parse_date("2023-05-22T06:20:35Z"), Ok(1_684_736_435_000));
        for wrong in
            ["", "2023-02-29", "2023-5-22", "2023-05-22T06:20", "2023-05-22T24:00Z", "tomorrow", "1969-12-31", "9999"]
        {
            assert!(parse_date(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn uptime_starts_at_its_largest_unit() {
        assert_eq!(uptime(0), "0 seconds");
        assert_eq!(uptime(4543), "1 hours, 15 minutes, 43 seconds");
        assert_eq!(uptime(86_400), "1 days, 0 hours, 0 minutes, 0 seconds");
    }
}
