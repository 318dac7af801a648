//! Compiles the regular expressions of rules, which users write for PCRE.

use regex::bytes::{Regex, RegexBuilder};

const MAX_REGEX_BYTES: usize = 1 << 20;

/// As in EMQX, a pattern matches bytes, unless it needs Unicode.
pub(crate) fn compile(pattern: &str) -> Result<Regex, String> {
    let pattern = &with_escapes(pattern);
    let build = |is_unicode| {
        RegexBuilder::new(pattern)
            .unicode(is_unicode)
            .size_limit(MAX_REGEX_BYTES)
            .dfa_size_limit(MAX_REGEX_BYTES)
            .build()
    };
    build(false).or_else(|_| build(true)).map_err(|error| {
        let text = error.to_string();
        let reason = text.lines().last().unwrap_or_default().trim_start_matches("error: ").trim_end_matches('.');
        format!("the pattern is refused: {reason}. Write it in the syntax of Rust's crate regex")
    })
}

/// Escapes what PCRE reads as plain characters: a brace that begins no repetition, and `[` or `\w-` in a class.
fn with_escapes(pattern: &str) -> String {
    let (mut out, mut rest, mut is_in_class) = (String::new(), pattern, false);
    while let Some(first) = rest.chars().next() {
        let after = &rest[first.len_utf8()..];
        let up_to = |end: &str| rest.find(end).map_or(rest.len(), |at| at + end.len());
        let length = match first {
            '\\' if ["p{", "P{", "x{"].iter().any(|it| after.starts_with(it)) => up_to("}"),
            '\\' => 1 + after.chars().next().map_or(0, char::len_utf8),
            '[' if is_in_class && after.starts_with(':') => up_to(":]"),
            '[' if !is_in_class => ["[^]", "[]"].iter().find(|it| rest.starts_with(**it)).map_or(1, |it| it.len()),
            _ => first.len_utf8(),
        };
        let (part, next) = rest.split_at(length);
        let is_plain = match part {
            "{" => !is_in_class && !is_repetition(next),
            "[" | "&" | "~" => is_in_class,
            "-" => is_in_class && [r"\w", r"\d", r"\s"].iter().any(|class| out.ends_with(class)),
            _ => false,
        };
        is_in_class = (is_in_class || first == '[') && part != "]";
        out.extend(is_plain.then_some('\\'));
        out.push_str(part);
        rest = next;
    }
    out
}

fn is_repetition(after_brace: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    after_brace.starts_with(is_digit) && after_brace.trim_start_matches(|c| is_digit(c) || c == ',').starts_with('}')
}
