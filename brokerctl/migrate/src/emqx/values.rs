//! EMQX's notations for single values. Each function returns `None` for a text that EMQX would not accept.

use std::ops::RangeInclusive;

pub(super) fn boolean(text: &str) -> Option<bool> {
    text.parse().ok()
}

pub(super) fn number(range: RangeInclusive<u64>) -> impl Fn(&str) -> Option<u64> {
    move |text| text.parse().ok().filter(|number| range.contains(number))
}

/// Parses a limit and caps it at `max`. `infinity` and 0 mean `max`.
pub(super) fn limit(max: u64) -> impl Fn(&str) -> Option<u64> {
    move |text| if matches!(text, "infinity" | "0") { Some(max) } else { Some(max.min(text.parse().ok()?)) }
}

pub(super) fn bytes(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let factor = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1 << 10,
        "mb" => 1 << 20,
        "gb" => 1 << 30,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(factor)
}

/// A duration such as `1h30m` or `1.5d`. A number without a unit is in milliseconds.
pub(super) fn milliseconds(text: &str) -> Option<u64> {
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let (mut rest, mut sum) = (text, 0.0);
    loop {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (unit, after) = after.split_at(after.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(after.len()));
        let factor = match unit.to_ascii_lowercase().as_str() {
            "ms" => 1.0,
            "s" => 1e3,
            "m" => 60e3,
            "h" => 3_600e3,
            "d" => 86_400e3,
            "w" => 604_800e3,
            "f" => 1_209_600e3,
            _ => return None,
        };
        sum += number.parse::<f64>().ok()? * factor;
        if after.is_empty() {
            return Some(sum.round() as u64);
        }
        rest = after;
    }
}

/// A duration within a range of milliseconds, in TOML.
pub(super) fn duration(range: RangeInclusive<u64>) -> impl Fn(&str) -> Option<String> {
    move |text| {
        let time = milliseconds(text).filter(|time| range.contains(time))?;
        Some(if time % 1000 == 0 { format!("\"{}s\"", time / 1000) } else { format!("\"{time}ms\"") })
    }
}

/// Like [`duration`], but a duration outside the range becomes the nearest one inside.
pub(super) fn clamped_duration(range: RangeInclusive<u64>) -> impl Fn(&str) -> Option<String> {
    move |text| duration(range.clone())(&milliseconds(text)?.clamp(*range.start(), *range.end()).to_string())
}

/// A rate such as `1000/s` or `10MB/2m`, per second and rounded down. 0 means no limit.
pub(super) fn rate(text: &str) -> Option<u64> {
    if text == "infinity" {
        return Some(0);
    }
    let (amount, time) = text.split_once('/').unwrap_or((text, "s"));
    let has_number = time.starts_with(|c: char| c.is_ascii_digit());
    let time = if has_number { milliseconds(time)? } else { milliseconds(&format!("1{time}"))? };
    bytes(amount)?.checked_mul(1000)?.checked_div(time).filter(|rate| *rate > 0)
}

/// Whether two texts are the same value, as `1m` and `60s` are.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    let agree = |parse: fn(&str) -> Option<u64>| parse(one).is_some() && parse(one) == parse(other);
    one == other || agree(milliseconds) || agree(bytes)
}

#[test]
fn units_mean_the_same_as_in_emqx() {
    for (text, time) in [("1h30m", 5_400_000), ("7200", 7200), ("1.5D", 129_600_000), ("2w1ms", 1_209_600_001)] {
        assert_eq!(milliseconds(text), Some(time), "{text}");
    }
    for text in ["", "h", "1h30", "1y", "-1s", "1 s", "1.2.3s"] {
        assert_eq!(milliseconds(text), None, "{text}");
    }
    assert_eq!(["100", "1KB/s", "600/1m", "infinity"].map(rate), [100, 1024, 10, 0].map(Some));
    assert_eq!(["1/m", "0/s", "1/0s", "fast"].map(rate), [None; 4]);
    assert!(is_same("1m", "60s") && is_same("1MB", "1024kb") && !is_same("1m", "1mb"));
}
