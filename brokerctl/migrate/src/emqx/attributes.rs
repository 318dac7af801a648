//! Translates an expression of `mqtt.client_attrs_init` (`emqx_variform`) to a source and a regular expression.

use regex::Regex;

use super::super::toml_text::{toml_string, toml_text};
use super::values::number;

/// Keeps the compiled regular expression small.
const MAX_POSITION: u64 = 128;

pub(super) struct Attribute<'n> {
    pub(super) name: &'n str,
    pub(super) from: &'static str,
    regex: Option<String>,
}

impl<'n> Attribute<'n> {
    /// `None` if brokerd cannot compute the same value.
    pub(super) fn new(name: &'n str, expression: &str) -> Option<Self> {
        let (variable, regex) = match call(expression) {
            None => (expression.trim(), None),
            Some((function, arguments)) => translate(function, &arguments).map(|(from, regex)| (from, Some(regex)))?,
        };
        let from = match variable {
            "username" => "username",
            "clientid" => "clientid",
            "cn" | "cert_common_name" => "cert_common_name",
            "dn" | "cert_subject" => "cert_subject",
            _ => return None,
        };
        let is_valid = regex.as_deref().is_none_or(|it| Regex::new(it).is_ok_and(|it| it.captures_len() > 1));
        is_valid.then_some(Self { name, from, regex })
    }

    /// The keys of a table `[[client_attrs]]`.
    pub(super) fn table(&self) -> String {
        let regex = self.regex.as_deref().map(|it| format!("regex = {}\n", toml_text(it))).unwrap_or_default();
        format!("name = {}\nfrom = \"{}\"\n{regex}", toml_string(self.name), self.from)
    }
}

/// Splits `f(a, g(b, c))` into the function and its arguments.
fn call(text: &str) -> Option<(&str, Vec<&str>)> {
    let (function, rest) = text.trim().strip_suffix(')')?.split_once('(')?;
    let (mut depth, mut quote) = (0_i32, None);
    let is_separator = |c: char| {
        match (quote, c) {
            (Some(open), _) => quote = (c != open).then_some(open),
            (None, '\'' | '"') => quote = Some(c),
            (None, '(') => depth += 1,
            (None, ')') => depth -= 1,
            (None, _) => return c == ',' && depth == 0,
        }
        false
    };
    Some((function.trim(), rest.split(is_separator).map(str::trim).collect()))
}

fn string(argument: &str) -> Option<&str> {
    let inner = |quote| argument.strip_prefix(quote)?.strip_suffix(quote).filter(|it| !it.contains(quote));
    inner('\'').or_else(|| inner('"')).filter(|text| !text.is_empty() && text.chars().all(|c| matches!(c, ' '..='~')))
}

/// The variable and the regular expression. EMQX sets no attribute to an empty text.
fn translate<'e>(function: &str, arguments: &[&'e str]) -> Option<(&'e str, String)> {
    let (start, count) = (number(0..=MAX_POSITION), number(1..=MAX_POSITION));
    match (function, arguments) {
        ("substr", [from, at]) => Some((from, format!("(?s)^.{{{}}}(.+)", start(at)?))),
        ("substr", [from, at, length]) => Some((from, format!("(?s)^.{{{}}}(.{{1,{}}})", start(at)?, count(length)?))),
        ("nth", [position, list]) => {
            let (skipped, (function, arguments)) = (count(position)? - 1, call(list)?);
            let [from, text] = arguments[..] else { return None };
            let text = string(text)?;
            match function {
                "regex_extract" if skipped == 0 => Some((from, portable_regex(text)?)),
                "tokens" => Some((from, token_regex(text, skipped))),
                "split" if text.len() == 1 => Some((from, token_regex(text, skipped))),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Each character is a separator, and empty tokens do not count.
fn token_regex(separators: &str, skipped: u64) -> String {
    let set = regex::escape(separators);
    let before = if skipped == 0 { String::new() } else { format!("(?:[^{set}]+[{set}]+){{{skipped}}}") };
    format!("^[{set}]*{before}([^{set}]+)")
}

/// `None` if the pattern has syntax that PCRE and brokerd read differently.
pub(super) fn portable_regex(pattern: &str) -> Option<String> {
    let differs = ["&&", "--", "~~", "[]", "[^]", "{,", "(*"].iter().any(|it| pattern.contains(it));
    let (mut regex, mut chars, mut is_in_class) = (String::new(), pattern.chars(), false);
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        match c {
            '\\' => match chars.next()? {
                // PCRE's classes have only ASCII characters.
                'd' => regex += "[0-9]",
                'w' => regex += "[0-9A-Za-z_]",
                c if c.is_ascii_punctuation() => regex += &regex::escape(&c.to_string()),
                _ => return None,
            },
            '[' if is_in_class => return None,
            '{' if !is_in_class && rest.split('}').next()?.contains(' ') => return None, // plain text in PCRE
            '(' if !is_in_class && rest.starts_with('?') && !rest.starts_with("?:") => return None,
            '*' | '+' | '?' | '}' if !is_in_class && rest.starts_with('+') => return None, // possessive in PCRE
            _ => {
                is_in_class = c == '[' || is_in_class && c != ']';
                regex.push(c);
            }
        }
    }
    (!differs).then_some(regex)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn values_are_those_of_emqx() {
        for (expression, input, value) in [
            ("nth(1, tokens(username, '-'))", "acme-ann", Some("acme")),
            ("nth(1,tokens(username,'-'))", "--acme", Some("acme")),
            ("nth(3, tokens(clientid, \",)^]\"))", "a,,b)^c]d", Some("c")),
            ("nth(2, split(cn, '.'))", "a..", None),
            ("substr(username, 1, 3)", "abcde", Some("bcd")),
            ("substr(username, 1, 3)", "ab", Some("b")),
            ("substr(dn, 2)", "ab", None),
            (r"nth(1, regex_extract(clientid, '^s(\d+)\.([\w-]+)'))", "s12.a-b", Some("12")),
            (r"nth(1, regex_extract(clientid, '^s(\d+)'))", "s\u{661}", None),
        ] {
            let regex = Regex::new(&Attribute::new("a", expression).unwrap().regex.unwrap()).unwrap();
            assert_eq!(regex.captures(input).map(|it| it.get(1).unwrap().as_str()), value, "{expression} {input}");
        }
    }

    #[test]
    fn other_expressions_are_refused() {
        for expression in [
            "user_property.a",
            "upper(username)",
            "substr(lower(username), 1)",
            "nth(0, tokens(username, '-'))",
            "nth(1, tokens(username, ''))",
            "nth(1, tokens(username, '-', 'nocrlf'))",
            "nth(1, split(username, '--'))",
            "nth(2, regex_extract(username, '(a)(b)'))",
            "nth(1, regex_extract(username, 'a'))",
            "nth(1, regex_extract(username, '(a++)a'))",
            "nth(1, regex_extract(username, '([a[b]])'))",
            "nth(1, regex_extract(username, '(?i)(a)'))",
            r"nth(1, regex_extract(username, '(\s)'))",
        ] {
            assert!(Attribute::new("a", expression).is_none(), "{expression}");
        }
    }
}
