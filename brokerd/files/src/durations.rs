//! Durations as people write them on a command line and in a configuration.

use std::time::Duration;

const FORMAT_HINT: &str = "a time is a number with the unit ms, s, m, h, d or w, as in 30s, 2h or 1h30m";
const UNITS: [(&str, u64); 6] =
    [("w", 604_800_000), ("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// The milliseconds of whole numbers with ever smaller units, such as `90s` or `1h30m`. Too many are `u64::MAX`.
#[must_use]
pub fn millis(text: &str) -> Option<u64> {
    let (mut rest, mut units, mut sum) = (text.trim(), UNITS.iter(), None);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
        let (unit, next) = after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
        let (_, factor) = units.find(|(name, _)| *name == unit.trim())?;
        let part = number.parse::<u64>().ok()?.saturating_mul(*factor);
        (sum, rest) = (Some(part.saturating_add(sum.unwrap_or(0))), next);
    }
    sum
}

/// Parses a duration. A number without a unit means seconds.
pub fn time(text: &str) -> Result<Duration, String> {
    if let Ok(seconds) = text.parse::<u32>() {
        return Ok(Duration::from_secs(seconds.into()));
    }
    // A longer time could overflow the clock.
    let fits =
        text.split(|c: char| !c.is_ascii_digit()).all(|number| number.is_empty() || number.parse::<u32>().is_ok());
    millis(text).filter(|_| fits).map(Duration::from_millis).ok_or_else(|| FORMAT_HINT.into())
}

/// Like [`time`], but rejects 0.
pub fn duration(text: &str) -> Result<Duration, String> {
    time(text).and_then(|time| if time.is_zero() { Err("must not be 0".into()) } else { Ok(time) })
}

/// Like [`time`], but requires a unit, because `24` may mean hours.
pub fn lasting(text: &str) -> Result<Duration, String> {
    let has_unit = text.ends_with(|c: char| c.is_ascii_alphabetic());
    time(text).ok().filter(|_| has_unit).ok_or_else(|| "a number and s, m, h, d or w, as in 24h or 30d".to_owned())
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
        assert_eq!(duration("1h30m"), Ok(Duration::from_secs(5400)));
        assert_eq!(duration("1w 1d"), Ok(Duration::from_secs(8 * 86_400)));
        for wrong in ["", "s", "5y", "1h30", "30m1h", "1h1h", "-1s", "0s", "99999999999s"] {
            assert!(duration(wrong).is_err(), "{wrong} was taken");
        }
    }

    #[test]
    fn long_durations_require_a_unit() {
        assert_eq!(lasting("24h"), Ok(Duration::from_secs(86_400)));
        assert_eq!(lasting("30d"), Ok(Duration::from_secs(2_592_000)));
        assert_eq!(lasting("0s"), Ok(Duration::ZERO));
        for wrong in ["", "24", "h", "1y", "-1h", "1.5h", "99999999999d"] {
            assert!(lasting(wrong).is_err(), "{wrong} was taken");
        }
    }
}
