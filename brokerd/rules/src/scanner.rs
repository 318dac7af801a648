//! Reads the words, symbols and quoted texts of a rule or a placeholder.

use crate::error::{excerpt, position};

/// The error has the position, the reason and the remedy.
pub(crate) type ParseResult<T> = Result<T, String>;

#[derive(Clone, Copy)]
pub(crate) struct Scanner<'t> {
    pub(crate) text: &'t str,
    /// The offset after the last token.
    pub(crate) end: usize,
}

pub(crate) enum Number {
    Int(i64),
    /// An integer beyond 64 bits.
    BigInt(i128),
    Float(f64),
}

fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn after_comment(text: &str) -> Option<&str> {
    match text.strip_prefix("--") {
        Some(comment) => Some(comment.split_once('\n').map_or("", |(_, rest)| rest)),
        None => Some(text.strip_prefix("/*")?.split_once("*/")?.1),
    }
}

impl<'t> Scanner<'t> {
    pub(crate) const fn new(text: &'t str, end: usize) -> Self {
        Self { text, end }
    }

    /// The text from the next token on.
    pub(crate) fn rest(&self) -> &'t str {
        let is_blank = |c: char| c.is_whitespace() || c == '\u{feff}';
        let mut rest = self.text[self.end..].trim_start_matches(is_blank);
        while let Some(after) = after_comment(rest) {
            rest = after.trim_start_matches(is_blank);
        }
        rest
    }

    /// Where the next token begins.
    pub(crate) fn offset(&self) -> usize {
        self.text.len() - self.rest().len()
    }

    pub(crate) fn error_at(&self, at: usize, why: impl std::fmt::Display) -> String {
        format!("{}: {why}", position(self.text, at))
    }

    pub(crate) fn expected(&self, what: &str) -> String {
        let found = match self.rest().split_whitespace().next() {
            Some(token) if token.starts_with("/*") => "a comment without an end: add */".to_owned(),
            Some(token) if token.starts_with("//") => {
                "`//`: comments of SQL begin with --, and JSON has none".to_owned()
            }
            Some(token) => format!("`{}`", excerpt(token)),
            None => "the end".to_owned(),
        };
        self.error_at(self.offset(), format_args!("expected {what}, but found {found}"))
    }

    pub(crate) fn symbol(&mut self, sign: &str) -> bool {
        let rest = self.rest();
        let is_next = rest.starts_with(sign) && !rest.starts_with("/*") && !rest.starts_with("//");
        if is_next {
            self.end = self.offset() + sign.len();
        }
        is_next
    }

    pub(crate) fn expect(&mut self, sign: &str) -> ParseResult<()> {
        if self.symbol(sign) { Ok(()) } else { Err(self.expected(&format!("`{sign}`"))) }
    }

    pub(crate) fn peek_word(&self) -> &'t str {
        let rest = self.rest();
        &rest[..rest.find(|c| !is_name_char(c)).unwrap_or(rest.len())]
    }

    pub(crate) fn word(&mut self) -> Option<&'t str> {
        Some(self.peek_word()).filter(|word| !word.is_empty() && self.symbol(word))
    }

    pub(crate) fn keyword(&mut self, keyword: &str) -> bool {
        self.peek_word().eq_ignore_ascii_case(keyword) && self.word().is_some()
    }

    /// Text in these quotes. It has no escapes, but two quotes stand for one.
    pub(crate) fn quoted(&mut self, quote: char) -> ParseResult<Option<String>> {
        let (begin, mut text) = (self.offset(), String::new());
        let Some(mut rest) = self.rest().strip_prefix(quote) else { return Ok(None) };
        loop {
            let unclosed = || self.error_at(begin, format_args!("this text has no end: add {quote}"));
            let (part, after) = rest.split_once(quote).ok_or_else(unclosed)?;
            text.push_str(part);
            let Some(more) = after.strip_prefix(quote) else {
                self.end = self.text.len() - after.len();
                return Ok(Some(text));
            };
            text.push(quote);
            rest = more;
        }
    }

    /// Text in either kind of quotes.
    pub(crate) fn any_quoted(&mut self) -> ParseResult<Option<String>> {
        self.quoted('\'')?.map_or_else(|| self.quoted('"'), |text| Ok(Some(text)))
    }

    /// A key of an object: a word, or any text in quotes.
    pub(crate) fn key(&mut self) -> ParseResult<Box<str>> {
        let key = self.any_quoted()?.map(Box::from).or_else(|| self.word().map(Box::from));
        key.ok_or_else(|| self.expected("a name"))
    }

    /// A dot before a key, but not the two dots of a range.
    pub(crate) fn dot(&mut self) -> bool {
        !self.rest().starts_with("..") && self.symbol(".")
    }

    /// A number, with its minus sign.
    pub(crate) fn number(&mut self) -> ParseResult<Option<Number>> {
        let (begin, rest) = (self.offset(), self.rest());
        let digits = |from: usize| from + rest[from..].bytes().take_while(u8::is_ascii_digit).count();
        let after = |end: usize, prefix: &str| {
            let from = rest[end..].starts_with(prefix).then_some(end + prefix.len())?;
            Some(digits(from)).filter(|end| *end > from)
        };
        let Some(whole) = after(0, "-").or_else(|| after(0, "")) else { return Ok(None) };
        let end = after(whole, ".").unwrap_or(whole);
        let end = ["e", "E", "e-", "E-", "e+", "E+"].into_iter().find_map(|it| after(end, it)).unwrap_or(end);
        let (text, is_float) = (&rest[..end], end > whole);
        let number = match is_float {
            true => text.parse().ok().filter(|number: &f64| number.is_finite()).map(Number::Float),
            false => text.parse().ok().map(Number::Int).or_else(|| text.parse().ok().map(Number::BigInt)),
        };
        self.end = begin + end;
        match number {
            _ if rest[end..].starts_with(is_name_char) => {
                Err(self.error_at(begin, "this is no number: write it in decimal"))
            }
            None => Err(self.error_at(begin, "this number is too large: write a smaller one")),
            number => Ok(number),
        }
    }
}
