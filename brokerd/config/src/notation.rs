use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::{Secret, typos};

/// What [`is_safe_dir_name`] accepts.
pub(super) const NAME_HINT: &str = "1 to 64 characters of A-Z a-z 0-9 . _ @ -";
const TIME_UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

const SIZE_UNITS: [(&str, u64); 4] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

/// `500ms`, `2s`, `1h30m`. The unit is mandatory, because seconds and milliseconds are easily confused.
pub(super) fn parse_duration(text: &str) -> Option<Duration> {
    files::durations::millis(text).filter(|millis| *millis < u64::MAX).map(Duration::from_millis)
}

/// `2h`, `7200`. Fractions of a second are refused.
pub(super) fn parse_seconds(text: &str) -> Option<u64> {
    let with_unit = || parse_duration(text).filter(|it| it.subsec_millis() == 0).map(|it| it.as_secs());
    text.trim().parse().ok().or_else(with_unit)
}

/// `64KiB`, `1MB`, `4096`.
pub(super) fn parse_size(text: &str) -> Option<u64> {
    files::sizes::bytes(text)
}

/// Uses the largest unit that divides the duration.
pub(super) fn format_duration(duration: Duration) -> String {
    let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    if millis == 0 { "0s".into() } else { in_largest_unit(millis, &TIME_UNITS) }
}

/// Uses the largest binary unit that divides the size.
pub(super) fn format_size(bytes: u64) -> String {
    if bytes < 1024 { bytes.to_string() } else { in_largest_unit(bytes, &SIZE_UNITS) }
}

fn in_largest_unit(number: u64, units: &[(&str, u64)]) -> String {
    let fits = units.iter().find(|(_, factor)| number.is_multiple_of(*factor));
    fits.map_or_else(|| number.to_string(), |(name, factor)| format!("{}{name}", number / factor))
}

pub(super) fn loopback(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

/// Parses `IP:PORT` or `localhost:PORT`. Other host names would need a resolver.
pub(super) fn parse_address(text: &str) -> Option<SocketAddr> {
    match text.strip_prefix("localhost:") {
        Some(port) => Some(loopback(port.parse().ok()?)),
        None => text.parse().ok(),
    }
}

/// Names become directory names, and `.` and `..` would leave the directory.
pub(super) fn is_safe_dir_name(text: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._@-".contains(&byte);
    (1..=64).contains(&text.len()) && text.bytes().all(fits) && text != "." && text != ".."
}

pub(super) fn is_topic_filter(text: &str) -> bool {
    let levels: Vec<&str> = text.split('/').collect();
    let is_level = |(at, level): (usize, &&str)| match *level {
        "#" => at + 1 == levels.len(),
        "+" => true,
        _ => !level.contains(['#', '+']),
    };
    !text.is_empty() && levels.iter().enumerate().all(is_level)
}

/// Refuses paths that the kernel rejects or that were typed by mistake, such as one that ends with a space.
pub(super) fn is_path(text: &str) -> bool {
    !text.is_empty() && typos::text_hint(text).is_none()
}

/// Refuses a template variable that was not replaced.
pub(super) fn parse_secret(text: &str) -> Option<Secret> {
    (!files::is_unfilled(text)).then(|| Secret::new(text.to_owned()))
}

/// Whether a topic has a placeholder of another broker, such as `${clientid}` or `%m`. Here it would be literal text.
pub fn has_foreign_value(topic: &str) -> bool {
    const PLACEHOLDERS: [&str; 8] =
        ["${", "{clientid}", "{client_id}", "{client}", "{username}", "{user}", "$clientid", "$username"];
    let is_letter = |level: &str| matches!(level.as_bytes(), [b'%', letter] if letter.is_ascii_alphabetic());
    let lower = topic.to_lowercase();
    PLACEHOLDERS.iter().any(|mark| lower.contains(mark))
        || topic.split('/').any(|level| is_letter(level) && !matches!(level, "%c" | "%u"))
}

/// Whether a text can be a seed. The name is resolved at each attempt, not here.
fn is_host_and_port(text: &str) -> bool {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return address.port() != 0 && !address.ip().is_unspecified();
    }
    let Some((host, port)) = text.rsplit_once(':') else {
        return false;
    };
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let host_fits = (1..=253).contains(&host.len()) && host.bytes().all(fits);
    host_fits && port.parse::<u16>().is_ok_and(|port| port != 0)
}

/// A seed as `HOST:PORT`. The default port is that of `cluster.bind`, as in `brokerctl cluster join`.
pub(super) fn seed_address(text: &str) -> Option<String> {
    // A number alone is a port without its host.
    let has_host = !text.bytes().all(|byte| byte.is_ascii_digit());
    let forms = [text.to_owned(), format!("{text}:7946"), format!("[{text}]:7946")];
    forms.into_iter().find(|form| has_host && is_host_and_port(form))
}
