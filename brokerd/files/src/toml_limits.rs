//! Checks the size and the depth of TOML before the crate `toml` builds its tree.
//!
//! That crate limits dotted keys and brackets separately. Together they can nest thousands of tables, and even dropping
//! such a tree overflows the stack.

use toml_parser::lexer::Token;
use toml_parser::parser::{self, Event, EventKind, EventReceiver, RecursionGuard};
use toml_parser::{ErrorSink, Source};

/// Each part of a key and each list is a level. The name of a tenant can have 32 parts.
const MAX_DEPTH: u32 = 64;
/// A token takes about 100 bytes in the parser. 10,000 tenants need less than half of these.
const MAX_TOKENS: usize = 2_000_000;

/// Why a text must not be parsed.
#[derive(Debug, PartialEq, Eq)]
pub struct Excess {
    /// Counted from 1.
    pub line: usize,
    pub why: String,
}

/// Checks a file. Syntax errors are left to the parser.
///
/// # Errors
/// Names the line at which the text exceeds a limit.
pub fn check_document(text: &str) -> Result<(), Excess> {
    check(text, parser::parse_document)
}

/// Whether a single value, such as that of `--set`, may be parsed.
#[must_use]
pub fn allows_value(text: &str) -> bool {
    check(text, parser::parse_value).is_ok()
}

fn check(text: &str, parse: fn(&[Token], &mut dyn EventReceiver, &mut dyn ErrorSink)) -> Result<(), Excess> {
    let excess = |at: usize, why| Excess { line: text.bytes().take(at).filter(|it| *it == b'\n').count() + 1, why };
    let tokens: Vec<Token> = Source::new(text).lex().take(MAX_TOKENS + 1).collect();
    if let Some(token) = tokens.get(MAX_TOKENS) {
        let why = format!("the file has more than {MAX_TOKENS} keys, values and separators: split it");
        return Err(excess(token.span().start(), why));
    }
    let mut nesting = Nesting::default();
    let mut too_deep_at = None;
    let mut receiver = |event: Event| {
        nesting.apply(event.kind());
        if nesting.depth > MAX_DEPTH {
            too_deep_at.get_or_insert(event.span().start());
        }
    };
    parse(&tokens, &mut RecursionGuard::new(&mut receiver, MAX_DEPTH), &mut ());
    let why = || format!("keys, tables and lists are nested more than {MAX_DEPTH} levels deep: remove some levels");
    too_deep_at.map_or(Ok(()), |at| Err(excess(at, why())))
}

#[derive(Default)]
struct Nesting {
    /// The depth of the current key or value.
    depth: u32,
    /// The depth of the last `[section]`.
    section: u32,
    /// The depth inside each open bracket.
    open: Vec<u32>,
    /// Whether the last key still lacks its value. In an inline table, line ends may come between them.
    needs_value: bool,
}

impl Nesting {
    fn apply(&mut self, event: EventKind) {
        match event {
            EventKind::StdTableOpen | EventKind::ArrayTableOpen => self.depth = 0,
            EventKind::StdTableClose | EventKind::ArrayTableClose => self.section = self.depth,
            EventKind::SimpleKey => {
                self.depth += 1;
                self.needs_value = true;
            }
            EventKind::ArrayOpen | EventKind::InlineTableOpen => {
                self.depth += u32::from(event == EventKind::ArrayOpen || !self.needs_value);
                self.open.push(self.depth);
                self.needs_value = false;
            }
            EventKind::ArrayClose | EventKind::InlineTableClose => {
                self.open.pop();
                self.end_value();
            }
            EventKind::Scalar => self.end_value(),
            EventKind::Newline if self.open.is_empty() => self.end_value(),
            _ => {}
        }
    }

    fn end_value(&mut self) {
        self.depth = self.open.last().copied().unwrap_or(self.section);
        self.needs_value = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused_line(text: &str) -> Option<usize> {
        check_document(text).err().map(|excess| excess.line)
    }

    #[test]
    fn levels_of_all_kinds_add_up() {
        let dotted = |parts: usize| vec!["a"; parts].join(".");
        for (inner, line) in [(22, None), (23, Some(3))] {
            let text = format!("[{}]\n{} =\t[[\n{{ {} = 1 }}]]", dotted(20), dotted(19), dotted(inner));
            assert_eq!(refused_line(&text), line, "{inner}");
        }
        for separator in [" = ", " =\n", "\n= "] {
            let value = format!("{{{}{separator}", dotted(9)).repeat(9) + "1" + &"}".repeat(9);
            assert!(!allows_value(&value), "{separator:?}");
        }
        assert_eq!(refused_line(&format!("\na = {}", "[".repeat(100_000))), Some(2));
    }

    #[test]
    fn siblings_texts_and_comments_add_no_levels() {
        let marks = "[{a.".repeat(100);
        let section =
            format!("[[a.b]]\nc.d = [{}] # {marks}\ne = '{marks}'\nf = 1.5\n", "{x.y = [1], z = 2},".repeat(100));
        assert_eq!(refused_line(&section.repeat(100)), None);
    }

    #[test]
    fn number_of_tokens_is_limited() {
        assert_eq!(refused_line(&format!("\na = [{}]", "1,".repeat(MAX_TOKENS / 2))), Some(2));
    }
}
