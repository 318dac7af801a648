//! Text from outside in log lines.

/// Truncates and escapes untrusted text for a log line.
pub fn escape_for_log(text: &str) -> String {
    const MAX_LENGTH: usize = 200;
    text.chars().take(MAX_LENGTH).flat_map(char::escape_debug).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logged_text_is_escaped_and_truncated() {
        assert_eq!(escape_for_log("a\u{1b}[31m\n"), "a\\u{1b}[31m\\n");
        assert_eq!(escape_for_log(&"x".repeat(5_000)).len(), 200);
    }
}
