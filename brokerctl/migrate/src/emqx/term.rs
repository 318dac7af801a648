//! Reads Erlang terms, the format of EMQX's `acl.conf`.

pub(super) const MAX_DEPTH: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Term {
    Atom(String),
    List(Vec<Self>),
    /// A string or a binary.
    Text(String),
    Tuple(Vec<Self>),
}

impl Term {
    /// Whether the predicate holds for this term or a nested one.
    pub(super) fn any(&self, fits: &dyn Fn(&Self) -> bool) -> bool {
        fits(self) || matches!(self, Self::List(all) | Self::Tuple(all) if all.iter().any(|term| term.any(fits)))
    }
}

pub(super) fn atom(term: &Term) -> Option<&str> {
    if let Term::Atom(name) = term { Some(name) } else { None }
}

/// Returns the terms with their lines. The error contains the line, but no text of the file.
pub(super) fn parse(text: &str) -> Result<Vec<(usize, Term)>, usize> {
    let mut reader = Reader { text, at: 0 };
    let (mut terms, mut line, mut counted) = (Vec::new(), 1, 0);
    loop {
        reader.skip();
        line += text[counted..reader.at].matches('\n').count();
        counted = reader.at;
        if reader.rest().is_empty() {
            return Ok(terms);
        }
        let term = reader.term(0).ok_or_else(|| reader.line())?;
        reader.skip();
        reader.eat(".").then_some(()).ok_or_else(|| reader.line())?;
        terms.push((line, term));
    }
}

struct Reader<'t> {
    text: &'t str,
    at: usize,
}

impl<'t> Reader<'t> {
    fn rest(&self) -> &'t str {
        self.text.get(self.at..).unwrap_or_default()
    }

    fn line(&self) -> usize {
        self.text.get(..self.at).unwrap_or_default().matches('\n').count() + 1
    }

    fn eat(&mut self, mark: &str) -> bool {
        let is_there = self.rest().starts_with(mark);
        self.at += if is_there { mark.len() } else { 0 };
        is_there
    }

    /// Skips spaces and comments.
    fn skip(&mut self) {
        loop {
            let rest = self.rest();
            self.at += rest.len() - rest.trim_start().len();
            if !self.rest().starts_with('%') {
                return;
            }
            self.at += self.rest().find('\n').unwrap_or(self.rest().len());
        }
    }

    fn term(&mut self, depth: usize) -> Option<Term> {
        self.skip();
        if depth > MAX_DEPTH {
            return None;
        }
        if self.eat("{") {
            return self.sequence("}", depth).map(Term::Tuple);
        }
        if self.eat("[") {
            return self.sequence("]", depth).map(Term::List);
        }
        if self.eat("<<") {
            let text = self.term(depth + 1).filter(|term| matches!(term, Term::Text(_)))?;
            self.eat("/utf8");
            return self.eat(">>").then_some(text);
        }
        if self.eat("\"") {
            return self.quoted_text('"').map(Term::Text);
        }
        if self.eat("'") {
            return self.quoted_text('\'').map(Term::Atom);
        }
        let rest = self.rest();
        let end = rest.find(|c: char| !(c.is_alphanumeric() || c == '_' || c == '@')).unwrap_or(rest.len());
        self.at += end;
        (end > 0).then(|| Term::Atom(rest[..end].to_owned()))
    }

    fn sequence(&mut self, end: &str, depth: usize) -> Option<Vec<Term>> {
        let mut terms = Vec::new();
        self.skip();
        if self.eat(end) {
            return Some(terms);
        }
        loop {
            terms.push(self.term(depth + 1)?);
            self.skip();
            if self.eat(end) {
                return Some(terms);
            }
            if !self.eat(",") {
                return None;
            }
        }
    }

    /// Reads up to the closing quote. A backslash before a letter, a digit or `^` would begin a special character.
    fn quoted_text(&mut self, quote: char) -> Option<String> {
        let mut text = String::new();
        let mut chars = self.rest().char_indices();
        loop {
            let (at, c) = chars.next()?;
            if c == quote {
                self.at += at + 1;
                return Some(text);
            }
            text.push(if c == '\\' {
                chars.next().map(|(_, c)| c).filter(|c| c.is_ascii_punctuation() && *c != '^')?
            } else {
                c
            });
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn rules_are_tuples() {
        let text = "%% x\n{allow, {'and', [{user, <<\"a\\\"b\">>}]}, [] }. % y\n\n{deny,all}.";
        let terms = parse(text).unwrap();
        let atom = |text: &str| Term::Atom(text.into());
        let user = Term::Tuple(vec![atom("user"), Term::Text("a\"b".into())]);
        let who = Term::Tuple(vec![atom("and"), Term::List(vec![user])]);
        let first = Term::Tuple(vec![atom("allow"), who, Term::List(vec![])]);
        assert_eq!(terms, [(2, first), (4, Term::Tuple(vec![atom("deny"), atom("all")]))]);
        for (text, line) in [("{allow, all}", 1), ("\n{allow, all]}.", 2), ("\"a", 1), ("{a b}.", 1)] {
            assert_eq!(parse(text), Err(line), "{text}");
        }
        assert!(parse(&"{".repeat(100)).is_err());
    }
}
