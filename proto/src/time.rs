use time::UtcDateTime;

/// Formats milliseconds since 1970 as RFC 3339 in UTC. That format ends with the year 9999.
pub fn rfc3339(millis: u64) -> String {
    let at = UtcDateTime::from_unix_timestamp_nanos(i128::from(millis) * 1_000_000).unwrap_or(UtcDateTime::MAX);
    let (hour, minute, second, fraction) = at.as_hms_milli();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{fraction:03}Z", at.date())
}

#[cfg(test)]
mod tests {
    use super::*;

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
