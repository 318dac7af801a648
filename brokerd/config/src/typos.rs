//! Detects hard-to-see mistakes in values: invisible characters, and unexpanded shell or template variables.

use std::net::Ipv6Addr;

use super::LOG_FILTERS;
use super::layers::Entry;
use super::value::Value;

/// Explains a refused value that may look right, and says what to do.
pub(super) fn hint(entry: &Entry, allowed: &str) -> Option<String> {
    let is_plain = |text: &str| text.parse::<i64>().is_ok() || matches!(text, "true" | "false");
    if allowed.starts_with("an IP address (or localhost)") && entry.text().is_none_or(|text| text_hint(text).is_none())
    {
        let value = entry.text().map_or_else(|| entry.value.to_string(), str::to_owned);
        let (host, port) = value.rsplit_once(':').unwrap_or(("", &value));
        let port: u16 = port.parse().ok()?;
        if host.parse::<Ipv6Addr>().is_ok() {
            return Some(format!("put the IPv6 address in brackets: [{host}]:{port}"));
        }
        return Some(format!("use 0.0.0.0:{port} for all addresses, 127.0.0.1:{port} for this machine only"));
    }
    if allowed == LOG_FILTERS {
        return Some("the levels are off, error, warn, info, debug and trace".into());
    }
    let wants_plain = allowed.starts_with("an integer") || allowed == "true or false";
    match &entry.value {
        Value::Text(text) if wants_plain && is_plain(text.trim()) => Some("remove the quotes".into()),
        Value::Text(text) => text_hint(text),
        Value::List(items) => items.iter().filter_map(Value::as_text).find_map(text_hint),
        _ => None,
    }
}

/// Like [`hint`], for a text alone.
pub(super) fn text_hint(text: &str) -> Option<String> {
    if let Some(what) = files::hidden(text) {
        return Some(format!("it contains {what}: retype it"));
    }
    if text.starts_with(char::is_whitespace) || text.ends_with(char::is_whitespace) {
        return Some("it begins or ends with a space: remove it".into());
    }
    if text.strip_prefix("unix:").unwrap_or(text).starts_with('~') {
        return Some("`~` is not expanded: write the full path".into());
    }
    if text.starts_with('$') || ["${", "$(", "{{"].iter().any(|mark| text.contains(mark)) {
        return Some("variables are not expanded: write the value".into());
    }
    let is_quoted = text.len() > 1 && ['"', '\''].iter().any(|mark| text.starts_with(*mark) && text.ends_with(*mark));
    is_quoted.then(|| "it is quoted twice: remove the inner quotes".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subtle_mistakes_get_a_hint() {
        for (text, wanted) in [
            ("/etc/acl\r", "U+000D"),
            ("b\u{a0}1", "U+00A0"),
            ("/etc/acl ", "a space"),
            ("~/brokerd", "the full path"),
            ("$HOME/brokerd", "variables"),
            ("/srv/${NAME}", "variables"),
            ("'b1'", "twice"),
        ] {
            assert!(text_hint(text).is_some_and(|hint| hint.contains(wanted)), "{text:?}");
        }
        for text in ["/srv/a b/$data", "/srv/back~", "it's", "/srv/中文"] {
            assert_eq!(text_hint(text), None, "{text}");
        }
    }
}
