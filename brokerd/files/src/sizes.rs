//! Sizes as people write them on a command line and in a configuration.

const PREFIXES: [&str; 4] = ["k", "m", "g", "t"];

/// The bytes of `4096`, `64KiB`, `256Mi`, `256M`, `256mb` or `1.5GB`. Only a unit with `i` is a power of 1024.
#[must_use]
pub fn bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let factor = u128::from(factor_of(unit.trim_start())?);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    // `1.000MB` may be a thousand, and nobody means a part of a byte.
    if fraction.len() > 2 || number.contains('.') && factor == 1 {
        return None;
    }
    let part = u128::from(fraction.parse::<u8>().ok()?) * factor / 10_u128.pow(fraction.len() as u32);
    u64::try_from(u128::from(whole.parse::<u64>().ok()?) * factor + part).ok()
}

fn factor_of(unit: &str) -> Option<u64> {
    // `Mb` stands for bits, and `m` for minutes or thousandths.
    if unit.starts_with(char::is_uppercase) && unit.ends_with('b') || unit == "m" {
        return None;
    }
    let unit = unit.to_ascii_lowercase();
    let unit = unit.strip_suffix('b').unwrap_or(&unit);
    if unit.is_empty() {
        return Some(1);
    }
    let (prefix, base) = unit.strip_suffix('i').map_or((unit, 1000_u64), |prefix| (prefix, 1024));
    (1..).zip(PREFIXES).find(|(_, name)| *name == prefix).map(|(power, _)| base.pow(power))
}

/// Like [`bytes`], for a flag.
///
/// # Errors
/// The expected forms.
pub fn size(text: &str) -> Result<u64, &'static str> {
    bytes(text).ok_or("a size is a number of bytes, or has a unit, as in 64KiB, 1MB or 1.5GiB")
}

#[test]
fn sizes_have_units() {
    for (text, size) in [("7", 7), ("7B", 7), ("64 KiB", 65_536), ("256Mi", 256 << 20), ("1.5GiB", 3 << 29)] {
        assert_eq!(bytes(text), Some(size), "{text}");
    }
    assert_eq!(
        ["256M", "256mb", "256MB", "0.25GB"].map(bytes),
        [256_000_000, 256_000_000, 256_000_000, 250_000_000].map(Some)
    );
    for wrong in
        ["", "MB", "-1", "1.5", "1.MB", ".5MB", "1.000MB", "1.2.3MB", "8Mb", "5m", "1PB", "1i", "99999999999TiB"]
    {
        assert_eq!(bytes(wrong), None, "{wrong}");
    }
}
