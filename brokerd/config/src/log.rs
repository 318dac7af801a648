use tracing_subscriber::EnvFilter;

pub const LOG_FILTERS: &str = "a filter as in info, brokerd=debug or info,brokerd::cluster=trace";
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// Whether a text is a filter. A single word must be a level. Otherwise the typo `debgu` would be a module, and nothing
/// else would be logged.
#[must_use]
pub fn is_log_filter(text: &str) -> bool {
    let is_level = |word: &str| LEVELS.iter().any(|level| level.eq_ignore_ascii_case(word));
    let is_meant = |part: &str| part.contains(['=', ':', '[']) || is_level(part);
    // The parser cuts a directive at byte 4, and would panic within a multi-byte character.
    !text.is_empty() && text.is_ascii() && text.split(',').all(is_meant) && EnvFilter::try_new(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_level_is_refused() {
        for text in ["info", "DEBUG", "warn,brokerd=debug", "info,brokerd::cluster=trace", "off"] {
            assert!(is_log_filter(text), "{text}");
        }
        for text in ["", "debgu", "info,", "info,=[", "warning", "info ", "warn, info", " A\u{ba8}="] {
            assert!(!is_log_filter(text), "{text}");
        }
    }
}
