//! Rules that select clients by a regular expression.

use std::collections::BTreeSet;

use regex::bytes::RegexBuilder;

use super::attributes::portable_regex;
use super::term::Term;

/// brokerd's limits for an ACL file.
const MAX_REGEXES: usize = 256;
const MAX_COMPILED_BYTES: usize = 256 << 10;

/// The regular expressions that the ACL file can have.
#[derive(Default)]
pub(super) struct NamePatterns(BTreeSet<String>);

impl NamePatterns {
    /// Collects the first expressions of these rules that brokerd reads as EMQX does.
    pub(super) fn collect<'t>(rules: impl Iterator<Item = &'t Term>) -> Self {
        let mut patterns = Self::default();
        rules.for_each(|rule| patterns.add(rule));
        patterns
    }

    fn add(&mut self, term: &Term) {
        let (Term::Tuple(parts) | Term::List(parts)) = term else { return };
        if self.0.len() < MAX_REGEXES
            && let Some(regex) = translate(term).filter(|regex| !self.0.contains(regex))
            && RegexBuilder::new(&regex).size_limit(MAX_COMPILED_BYTES).build().is_ok()
        {
            self.0.insert(regex);
        }
        parts.iter().for_each(|part| self.add(part));
    }

    /// `value` is a term such as `{re, "^a"}`.
    pub(super) fn find(&self, value: &Term) -> Option<&str> {
        self.0.get(&translate(value)?).map(String::as_str)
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

fn translate(value: &Term) -> Option<String> {
    let Term::Tuple(parts) = value else { return None };
    match &parts[..] {
        [Term::Atom(re), Term::Text(pattern)] if re == "re" && literal(value).is_none() => same_regex(pattern),
        _ => None,
    }
}

/// A regular expression that matches the same names as `pattern` does in EMQX.
fn same_regex(pattern: &str) -> Option<String> {
    // In PCRE, `$` also matches before a line break at the end.
    let (body, end) = pattern.strip_suffix('$').map_or((pattern, ""), |body| (body, r"\n?$"));
    let is_simple = !pattern.is_empty() && body.chars().all(|c| matches!(c, ' '..='~') && c != '$');
    let regex = portable_regex(body).filter(|_| is_simple)?;
    // In EMQX, `.` and `[^a]` match one byte instead of one character.
    let flags = if body.contains('.') || body.contains("[^") { "(?-u)" } else { "" };
    Some(format!("{flags}{regex}{end}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use regex::bytes::Regex;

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
            ("^.{2}$", "\u{e4}", true),
            ("^[^a]$", "\u{e4}", false),
            (r"^[^.]+\.[a.]$", "x.a", true),
        ] {
            let regex = Regex::new(&same_regex(pattern).unwrap()).unwrap();
            assert_eq!(regex.is_match(name.as_bytes()), is_match, "{pattern} {name:?}");
        }
    }

    #[test]
    fn patterns_that_could_match_other_names_are_refused() {
        for pattern in ["", "a$|b", r"a\$", "\u{e4}+", "(?i)a", "a{1, 2}", "a{1 }", "a{1,2 }"] {
            assert_eq!(same_regex(pattern), None, "{pattern}");
        }
    }
}
