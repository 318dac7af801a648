//! Durations as people write them on a command line.

use std::time::Duration;

const FORMAT_HINT: &str = "a time is a number with the unit ms, s, m, h or d, as in 30s or 2h";

/// Parses a duration. A number without a unit means seconds.
pub fn time(text: &str) -> Result<Duration, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let millis = match unit {
        "ms" => 1,
        "s" | "" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err(FORMAT_HINT.into()),
    };
    let number: u32 = number.parse().map_err(|_| FORMAT_HINT)?;
    Ok(Duration::from_millis(u64::from(number) * millis))
}

/// Like [`time`], but rejects 0.
pub fn duration(text: &str) -> Result<Duration, String> {
    time(text).and_then(|time| if time.is_zero() { Err("must not be 0".into()) } else { Ok(time) })
}

/// Like [`time`], but requires a unit, because `24` may mean hours.
pub fn lasting(text: &str) -> Result<Duration, String> {
    let has_unit = text.ends_with(|c: char| c.is_ascii_alphabetic());
    time(text).ok().filter(|_| has_unit).ok_or_else(|| "a number and s, m, h or d, as in 24h or 30d".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("5"), Ok(Duration::from_secs(5)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("2h"), Ok(Duration::from_secs(7200)));
        assert_eq!(duration("1d"), Ok(Duration::from_secs(86_400)));
        for wrong in ["", "s", "5w", "-1s", "0s", "99999999999s"] {
            assert!(duration(wrong).is_err(), "{wrong} was taken");
        }
    }

    #[test]
    fn long_durations_require_a_unit() {
        assert_eq!(lasting("24h"), Ok(Duration::from_secs(86_400)));
        assert_eq!(lasting("30d"), Ok(Duration::from_secs(2_592_000)));
        assert_eq!(lasting("0s"), Ok(Duration::ZERO));
        for wrong in ["", "24", "h", "1w", "-1h", "1.5h", "99999999999d"] {
            assert!(lasting(wrong).is_err(), "{wrong} was taken");
        }
    }
}
