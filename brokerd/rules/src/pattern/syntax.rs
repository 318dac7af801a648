//! Translates a pattern from the syntax of PCRE, which EMQX has, into that of the crate `regex`.

/// The name prefix of empty groups that mark where a match really ends. In PCRE, `$` also matches before a final line
/// break. The translation has no look-ahead, so it consumes that line break after such a group.
pub(super) const END_GROUP_PREFIX: &str = "brokerd_end_";

pub(super) fn translate(pattern: &str) -> String {
    let (mut out, mut rest, mut is_in_class, mut previous) = (String::new(), pattern, false, "");
    while let Some(first) = rest.chars().next() {
        let after = &rest[first.len_utf8()..];
        let up_to = |end: &str| rest.find(end).map_or(rest.len(), |at| at + end.len());
        let length = match first {
            '\\' if ["p{", "P{", "x{", "u{", "U{"].iter().any(|it| after.starts_with(it)) => up_to("}"),
            '\\' if after.starts_with('Q') => up_to(r"\E"),
            '{' if !is_in_class && is_repetition(after) => up_to("}"),
            '\\' => 1 + after.chars().next().map_or(0, char::len_utf8),
            '[' if is_in_class && after.starts_with(':') => up_to(":]"),
            '[' if !is_in_class => ["[^]", "[]"].iter().find(|it| rest.starts_with(**it)).map_or(1, |it| it.len()),
            _ => first.len_utf8(),
        };
        let (part, next) = rest.split_at(length);
        let is_repeated = matches!(previous, "*" | "+" | "?") || previous.starts_with('{') && previous.ends_with('}');
        let or_line_break = |end| format!(r"(?:{end}|(?<{END_GROUP_PREFIX}{}>)\n\z)", next.len());
        out += &match (part, is_in_class) {
            ("{", false) | ("[" | "&" | "~" | " " | "#", true) => escaped(part),
            ("-", true) if matches!(previous, r"\w" | r"\d" | r"\s" | r"\W" | r"\D" | r"\S" | "-") => escaped(part),
            (r"\<" | r"\>", _) => escaped(&part[1..]),
            ("$", false) => or_line_break("$"),
            (r"\Z", false) => or_line_break(r"\z"),
            // It makes a repetition possessive, and does not repeat it again.
            ("+", false) if is_repeated => String::new(),
            (r"\b", true) => r"\x08".into(),
            (r"\e", _) => r"\x1B".into(),
            (r"\0", _) if !next.starts_with(|c: char| c.is_digit(8)) => r"\x00".into(),
            (r"\h", _) => r"[\t\x20]".into(),
            (r"\v", _) => r"[\n-\r]".into(),
            (r"\R", false) => r"(?:\r\n|[\n-\r])".into(),
            _ if let Some(quoted) = part.strip_prefix(r"\Q") => escaped(quoted.strip_suffix(r"\E").unwrap_or(quoted)),
            _ => part.into(),
        };
        is_in_class = (is_in_class || first == '[') && part != "]";
        (previous, rest) = (part, next);
    }
    out
}

fn escaped(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii() { format!(r"\x{:02X}", u32::from(c)) } else { c.into() }).collect()
}

fn is_repetition(after_brace: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    after_brace.starts_with(is_digit) && after_brace.trim_start_matches(|c| is_digit(c) || c == ',').starts_with('}')
}
