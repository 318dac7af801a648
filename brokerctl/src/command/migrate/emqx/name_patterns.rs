//! Rules that select clients by a regular expression. A client whose name matches gets an attribute, once for each login,
//! and the rule selects that attribute.

use regex::Regex;

use super::attributes::{Attribute, portable_regex};
use super::term::{Term, atom};

/// The regular expressions that have an attribute.
#[derive(Default)]
pub(super) struct NamePatterns(Vec<NamePattern>);

pub(super) struct NamePattern {
    attribute: String,
    /// `clientid` or `username`
    pub(super) from: &'static str,
    /// Its first group is empty, so all matching clients have the same value.
    regex: String,
}

impl NamePatterns {
    /// Collects the first `limit` expressions of these rules that brokerd reads as EMQX does.
    pub(super) fn collect<'t>(rules: impl Iterator<Item = &'t Term>, limit: usize) -> Self {
        let mut patterns = Self::default();
        rules.for_each(|rule| patterns.add(rule, limit));
        patterns
    }

    fn add(&mut self, term: &Term, limit: usize) {
        let (Term::Tuple(parts) | Term::List(parts)) = term else { return };
        if self.0.len() < limit
            && self.find(term).is_none()
            && let Some((from, regex)) = translate(term)
            && Regex::new(&regex).is_ok()
        {
            self.0.push(NamePattern { attribute: format!("emqx-pattern-{}", self.0.len() + 1), from, regex });
        }
        parts.iter().for_each(|part| self.add(part, limit));
    }

    /// `who` is a condition such as `{clientid, {re, "^a"}}`.
    pub(super) fn find(&self, who: &Term) -> Option<&NamePattern> {
        let (from, regex) = translate(who)?;
        self.0.iter().find(|it| it.from == from && it.regex == regex)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &NamePattern> {
        self.0.iter()
    }
}

impl NamePattern {
    /// The clients of a rule in the ACL file.
    pub(super) fn selector(&self) -> String {
        format!("attribute {}=", self.attribute)
    }

    /// The keys of a table `[[client_attrs]]`.
    pub(super) fn table(&self) -> String {
        Attribute { name: &self.attribute, from: self.from, regex: Some(self.regex.clone()) }.table()
    }
}

/// A text, or a regular expression that matches only one text.
pub(super) fn literal(term: &Term) -> Option<&str> {
    let name = match term {
        Term::Text(name) => name.as_str(),
        Term::Tuple(parts) => match &parts[..] {
            [Term::Atom(re), Term::Text(pattern)] if re == "re" => {
                let name = pattern.strip_prefix('^')?.strip_suffix('$')?;
                name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte)).then_some(name)?
            }
            _ => return None,
        },
        _ => return None,
    };
    (!name.is_empty() && files::hidden(name).is_none()).then_some(name)
}

fn translate(who: &Term) -> Option<(&'static str, String)> {
    let Term::Tuple(parts) = who else { return None };
    let [kind, value @ Term::Tuple(expression)] = &parts[..] else { return None };
    let [re, Term::Text(pattern)] = &expression[..] else { return None };
    let from = match atom(kind)? {
        "client" | "clientid" => "clientid",
        "user" | "username" => "username",
        _ => return None,
    };
    if atom(re) != Some("re") || literal(value).is_some() {
        return None;
    }
    Some((from, format!("()(?:{})", same_regex(pattern)?)))
}

/// A regular expression that matches the same names as `pattern` does in EMQX.
fn same_regex(pattern: &str) -> Option<String> {
    // In PCRE, `$` also matches before a line break at the end.
    let (body, end) = pattern.strip_suffix('$').map_or((pattern, ""), |body| (body, r"\n?$"));
    let is_simple = body.is_ascii() && !body.contains('$') && !body.contains(char::is_control);
    let regex = portable_regex(body).filter(|regex| is_simple && Regex::new(regex).is_ok())?;
    ignores_character_widths(body).then(|| regex + end)
}

/// In EMQX, `.` and `[^a]` match one byte, and in brokerd one character. This makes no difference if each of them is
/// repeated without a limit, and if plain text stands between them.
fn ignores_character_widths(pattern: &str) -> bool {
    let mut chars = pattern.chars();
    // The text since the last wildcard.
    let mut between: Option<String> = None;
    while let Some(c) = chars.next() {
        let is_wildcard = match c {
            '.' => true,
            '\\' => chars.next().is_none(),
            '[' => skip_class(&mut chars),
            _ => false,
        };
        if !is_wildcard {
            between.iter_mut().for_each(|text| text.push(c));
            continue;
        }
        let is_separated = between.is_none_or(|text| !text.is_empty() && !text.contains(['?', '*', '{', '(', ')']));
        if !is_separated || !matches!(chars.next(), Some('*' | '+')) {
            return false;
        }
        between = Some(String::new());
    }
    between.is_none_or(|text| !text.contains("){"))
}

/// Skips the rest of a class such as `[^a-z]`, and returns whether it is negated.
fn skip_class(chars: &mut std::str::Chars<'_>) -> bool {
    let is_negated = chars.as_str().starts_with('^');
    while let Some(c) = chars.next().filter(|c| *c != ']') {
        if c == '\\' {
            chars.next();
        }
    }
    is_negated
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn names_match_as_in_emqx() {
        for (pattern, name, is_match) in [
            ("^pump-[0-9]+$", "pump-7", true),
            ("^pump-[0-9]+$", "pump-7\n", true),
            ("^pump-[0-9]+$", "pump-7a", false),
            (r"^pump-\d", "pump-\u{661}", false),
            ("ump", "pumps", true),
            ("^a|b$", "ax", true),
            ("^a|b$", "bx", false),
            ("^.+:.+$", "\u{e4}:b", true),
            (r"^[^.]+\.[a.]$", "x.a", true),
        ] {
            let regex = Regex::new(&same_regex(pattern).unwrap()).unwrap();
            assert_eq!(regex.is_match(name), is_match, "{pattern} {name:?}");
        }
    }

    #[test]
    fn patterns_that_could_match_other_names_are_refused() {
        for pattern in
            ["^.{3}$", "^a.$", "[^a]b", ".+.+", ".+a?.+", "(.+){2}", "a$|b", r"a\$", "\u{e4}+", "a)(b", "(?i)a"]
        {
            assert_eq!(same_regex(pattern), None, "{pattern}");
        }
    }
}
