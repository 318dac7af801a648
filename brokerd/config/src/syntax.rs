//! Explains lines that are not TOML: which key is meant, and what is wrong. A value is never shown, because it may be a
//! secret without quotes.

use toml::de::DeValue;

/// Quotes that word processors use instead of `"`.
const TYPOGRAPHIC_QUOTES: [char; 10] = ['“', '”', '„', '‟', '«', '»', '‘', '’', '‚', '`'];

/// Detects a file in another format, and returns the line that reveals it. One error then replaces one per line.
pub(super) fn detect_foreign_format(text: &str) -> Option<(usize, String)> {
    let lines = || files::lines(text).filter(|(_, line)| !line.starts_with("//"));
    let (first, line) = lines().next()?;
    let is_section =
        |line: &str| line.strip_prefix('[').is_some_and(|rest| rest.starts_with(|c: char| c.is_alphabetic()));
    let has_value = |line: &str| line.split_once('=').is_some_and(|(key, _)| is_key(key.trim()));
    let what = if line.starts_with('<') {
        "HTML or XML, perhaps the error page of a server"
    } else if line.starts_with('{') {
        "JSON"
    } else if lines().any(|(_, line)| is_section(line)) {
        return None;
    } else if lines().any(|(_, line)| line.ends_with('{')) {
        "EMQX's format"
    } else if lines().any(|(_, line)| has_value(line)) {
        return None;
    } else if line.split_whitespace().next().is_some_and(|word| word.ends_with(':')) {
        "YAML"
    } else if lines().all(|(_, line)| line.contains(' ')) && lines().nth(1).is_some() {
        "mosquitto's format"
    } else {
        return None;
    };
    let ours = "write `[listeners.tcp.default]` for a section, and `bind = \"127.0.0.1:1883\"` below it for a key";
    Some((first, format!("the file is in {what}, but brokerd reads TOML: {ours}")))
}

/// The key of a line, or `syntax`, and what is wrong. `None` if the parser has a better message.
pub(super) fn explain(line: &str) -> Option<(&str, String)> {
    let line = line.trim_matches([' ', '\t']);
    if line.starts_with([';', '/']) {
        return Some(("syntax", COMMENT_HINT.into()));
    }
    if ["<<<<<<<", "=======", ">>>>>>>"].iter().any(|mark| line.starts_with(mark)) {
        return Some(("syntax", "the line is a git conflict marker: resolve the conflict".into()));
    }
    let (key, value) = line.split_once('=').map_or((line, None), |(key, value)| (key.trim(), Some(value)));
    let named = if is_key(key) { key } else { "syntax" };
    let outside_of_quotes: String = line.replace('\t', " ").split('"').step_by(2).collect();
    if let Some(what) = files::hidden(&outside_of_quotes) {
        return Some((named, format!("the line contains {what}: retype the line")));
    }
    let Some(value) = value else { return explain_foreign_line(line) };
    if !is_key(key) {
        return None;
    }
    let value = value.split(" #").next().unwrap_or_default().trim();
    Some((key, explain_value(key, value)?))
}

const COMMENT_HINT: &str = "a comment begins with #";

fn is_key(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Recognises `key: value`, `key value`, `section:`, and Markdown around a file.
fn explain_foreign_line(line: &str) -> Option<(&str, String)> {
    if line.starts_with("```") {
        return Some(("syntax", "the line is Markdown: delete it".into()));
    }
    let (key, value) = line.split_once(' ').unwrap_or((line, ""));
    let has_colon = key.ends_with(':');
    let key = key.trim_end_matches(':');
    let how = if value.trim().is_empty() {
        format!("write a section as `[{key}]`")
    } else {
        format!("write a key as `{key} = VALUE`")
    };
    let is_meant = is_key(key) && (has_colon || line.contains(' '));
    is_meant.then(|| (key, format!("the line is not TOML: {how}")))
}

fn explain_value(key: &str, value: &str) -> Option<String> {
    if let Some(quote) = value.chars().next().filter(|first| TYPOGRAPHIC_QUOTES.contains(first)) {
        return Some(format!("`{quote}` is not a valid quote: put text between \" and \""));
    }
    if value.starts_with('"') && value.contains('\\') {
        return Some("`\\` begins an escape between \" and \": double it, or put the text between ' and '".into());
    }
    if value.starts_with('"') && value.matches('"').count() == 1 {
        return Some("the closing quote is missing".into());
    }
    if value.starts_with('"')
        && value.rsplit('"').next().is_some_and(|behind| behind.trim_start().starts_with([';', '/']))
    {
        return Some(COMMENT_HINT.into());
    }
    if ["yes", "no", "on", "off", "true", "false"].iter().any(|word| value.eq_ignore_ascii_case(word)) {
        return Some("write true or false".into());
    }
    let is_number = value.chars().all(|c| c.is_ascii_digit() || c == ' ' || c == ',');
    let is_text = !is_number && !value.contains(['"', '\'', '{']) && DeValue::parse(value).is_err();
    let example = if value.starts_with('[') { "[\"...\", \"...\"]" } else { "\"...\"" };
    is_text.then(|| format!("put text in quotes, as in {key} = {example}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn syntax_hint_hides_the_value() {
        for (line, key, wanted) in [
            ("bind = 127.0.0.1:1883", "bind", "in quotes, as in bind = \"...\""),
            ("  secret=hunter2  # mine", "secret", "in quotes"),
            ("seeds = [hunter2:1, b:2]", "seeds", "as in seeds = [\"...\", \"...\"]"),
            ("name =\u{a0}\"hunter2\"", "name", "the invisible character U+00A0"),
            ("name = “hunter2”", "name", "`“` is not a valid quote"),
            ("name = \"hunter2", "name", "the closing quote"),
            ("key = \"C:\\hunter2\"", "key", "double it"),
            ("queue_qos0 = Yes", "queue_qos0", "write true or false"),
            ("  name: hunter2", "name", "`name = VALUE`"),
            ("node:", "node", "`[node]`"),
            ("```toml", "syntax", "Markdown"),
            ("password hunter2", "password", "`password = VALUE`"),
            ("; hunter2", "syntax", "begins with #"),
            ("// hunter2", "syntax", "begins with #"),
            ("name = \"hunter2\" ; mine", "name", "begins with #"),
            ("<<<<<<< HEAD", "syntax", "a git conflict marker"),
        ] {
            let (shown, why) = explain(line).unwrap();
            assert!(shown == key && why.contains(wanted) && !why.contains("hunter2"), "{line}: {shown}: {why}");
        }
    }

    #[test]
    fn foreign_file_format_is_detected() {
        for (text, line, wanted) in [
            ("# mosquitto\nlistener 1883\nallow_anonymous true\n", 2, "mosquitto"),
            ("node {\n  name = \"emqx@127.0.0.1\"\n}\n", 1, "EMQX"),
            ("node:\n  name: b1\n", 1, "YAML"),
            ("\n{ \"node\": {} }\n", 2, "JSON"),
            ("<!DOCTYPE html>\n", 1, "HTML"),
        ] {
            let told = detect_foreign_format(text);
            assert!(told.as_ref().is_some_and(|(at, what)| *at == line && what.contains(wanted)), "{text}: {told:?}");
        }
        for text in ["", "[node\n", "name b1\n", "[node]\nname: b1\nx {\n", "name = b1\nbind 1883\n", "a b\n```\n"] {
            assert_eq!(detect_foreign_format(text), None, "{text}");
        }
    }

    #[test]
    fn other_errors_are_left_to_the_parser() {
        for line in ["[node", "x", "a = 1 2", "  \"a:1\"", "  10.0.0.1:7946,", "max = 5", "a b = 1"] {
            assert_eq!(explain(line), None, "{line}");
        }
    }
}
