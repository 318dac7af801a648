//! The grammar of expressions, from the weakest operator to the strongest.

use super::Parser;
use crate::error::excerpt;
use crate::functions::{self, Implementation};
use crate::operators::{Arithmetic, Comparison};
use crate::query::{Expr, PathStep};
use crate::scanner::{Number, ParseResult};

const RESERVED: [&str; 15] = [
    "SELECT", "FOREACH", "DO", "INCASE", "FROM", "WHERE", "AS", "AND", "OR", "NOT", "IN", "WHEN", "THEN", "ELSE", "END",
];
/// A longer operator comes before any operator that is its prefix.
const COMPARISONS: [(&str, Comparison); 8] = [
    ("=~", Comparison::Matches),
    ("=", Comparison::Equal),
    ("!=", Comparison::NotEqual),
    ("<>", Comparison::NotEqual),
    ("<=", Comparison::AtMost),
    (">=", Comparison::AtLeast),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];
const ADDITIVE_OPERATORS: [(&str, Arithmetic); 2] = [("+", Arithmetic::Add), ("-", Arithmetic::Subtract)];
const MULTIPLICATIVE_OPERATORS: [(&str, Arithmetic); 4] =
    [("*", Arithmetic::Multiply), ("/", Arithmetic::Divide), ("div", Arithmetic::Div), ("mod", Arithmetic::Mod)];

type ParseFn<'t> = fn(&mut Parser<'t>) -> ParseResult<Expr>;

impl<'t> Parser<'t> {
    pub(super) fn expression(&mut self) -> ParseResult<Expr> {
        self.nested(|parser| {
            parser
                .joined_by_keyword("OR", Expr::Or, |parser| parser.joined_by_keyword("AND", Expr::And, Self::negation))
        })
    }

    fn joined_by_keyword(
        &mut self,
        keyword: &str,
        join: fn(Vec<Expr>) -> Expr,
        part: ParseFn<'t>,
    ) -> ParseResult<Expr> {
        let mut parts = vec![part(self)?];
        while self.scanner.keyword(keyword) {
            parts.push(part(self)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { join(parts) })
    }

    fn negation(&mut self) -> ParseResult<Expr> {
        if self.scanner.keyword("NOT") {
            Ok(Expr::Not(Box::new(self.nested(Self::negation)?)))
        } else {
            self.comparison()
        }
    }

    fn comparison(&mut self) -> ParseResult<Expr> {
        let (begin, left) = (self.scanner.offset(), self.sum()?);
        let is_negated = self.scanner.keyword("NOT");
        if self.scanner.keyword("IN") {
            self.scanner.expect("(")?;
            let within = Expr::In(Box::new(left), self.list(")")?, begin..self.scanner.end);
            return Ok(if is_negated { Expr::Not(Box::new(within)) } else { within });
        }
        if is_negated {
            return Err(self.unexpected("IN"));
        }
        if self.scanner.rest().starts_with("==") {
            return Err(self.scanner.error_at(self.scanner.offset(), "`==` is no operator: write `=`"));
        }
        let Some((_, comparison)) = COMPARISONS.into_iter().find(|(sign, _)| self.scanner.symbol(sign)) else {
            return Ok(left);
        };
        let (at, right) = (self.scanner.offset(), self.sum()?);
        match &right {
            Expr::Text(filter) if comparison == Comparison::Matches && !mqtt::topic::valid_filter(filter) => {
                Err(self.scanner.error_at(at, "this is not a topic filter: use regex_match for a pattern"))
            }
            _ => Ok(Expr::Compare(comparison, Box::new([left, right]), begin..self.scanner.end)),
        }
    }

    fn sum(&mut self) -> ParseResult<Expr> {
        self.calculation(&ADDITIVE_OPERATORS, |parser| parser.calculation(&MULTIPLICATIVE_OPERATORS, Self::signed))
    }

    fn calculation(&mut self, operators: &[(&str, Arithmetic)], part: ParseFn<'t>) -> ParseResult<Expr> {
        let (begin, first, mut rest) = (self.scanner.offset(), part(self)?, Vec::new());
        while let Some((_, operator)) = operators
            .iter()
            .find(|(it, _)| if it.len() == 1 { self.scanner.symbol(it) } else { self.scanner.keyword(it) })
        {
            rest.push((*operator, part(self)?));
        }
        Ok(if rest.is_empty() { first } else { Expr::Calculate(Box::new(first), rest, begin..self.scanner.end) })
    }

    fn signed(&mut self) -> ParseResult<Expr> {
        let begin = self.scanner.offset();
        match self.scanner.number()? {
            Some(Number::Int(number)) => Ok(Expr::Int(number)),
            Some(Number::BigInt(number)) => Ok(Expr::BigInt(number)),
            Some(Number::Float(number)) => Ok(Expr::Float(number)),
            None if self.scanner.symbol("-") => {
                let negated = vec![(Arithmetic::Multiply, self.nested(Self::signed)?)];
                Ok(Expr::Calculate(Box::new(Expr::Int(-1)), negated, begin..self.scanner.end))
            }
            None if self.scanner.symbol("+") => self.nested(Self::signed),
            None => self.path(),
        }
    }

    fn path(&mut self) -> ParseResult<Expr> {
        let (begin, base, mut steps) = (self.scanner.offset(), self.operand()?, Vec::new());
        loop {
            if self.scanner.dot() {
                steps.push(PathStep::Key(self.scanner.key()?));
            } else if self.scanner.symbol("[") {
                steps.push(self.index()?);
            } else if steps.is_empty() {
                return Ok(base);
            } else {
                let base = if matches!(base, Expr::Field("payload")) { Expr::Payload } else { base };
                return Ok(Expr::Path(Box::new(base), steps, begin..self.scanner.end));
            }
        }
    }

    fn index(&mut self) -> ParseResult<PathStep> {
        let at = self.scanner.offset();
        let step = match self.range()? {
            Some((first, last)) => PathStep::Range(first, last),
            None => PathStep::Index(self.expression()?),
        };
        self.scanner.expect("]")?;
        match step {
            PathStep::Range(0, _) | PathStep::Range(_, 0) | PathStep::Index(Expr::Int(0)) => {
                Err(self.scanner.error_at(at, "arrays have no position 0: the first is 1, and the last is -1"))
            }
            PathStep::Index(Expr::Text(_)) => {
                Err(self.scanner.error_at(at, "this is no position: write a.'key' for a key"))
            }
            step => Ok(step),
        }
    }

    /// `1..3`
    fn range(&mut self) -> ParseResult<Option<(i64, i64)>> {
        let mut ahead = self.scanner;
        let Some(Number::Int(first)) = ahead.number()?.filter(|_| ahead.symbol("..")) else { return Ok(None) };
        let before = ahead;
        let Some(Number::Int(last)) = ahead.number()? else { return Err(before.expected("an integer")) };
        self.scanner = ahead;
        Ok(Some((first, last)))
    }

    /// Parses comma-separated expressions up to the symbol `end`.
    fn list(&mut self, end: &str) -> ParseResult<Vec<Expr>> {
        let mut items = Vec::new();
        while !self.scanner.symbol(end) {
            if !items.is_empty() && !self.scanner.symbol(",") {
                return Err(self.unexpected(&format!("a comma or `{end}`")));
            }
            items.push(self.expression()?);
        }
        Ok(items)
    }

    fn operand(&mut self) -> ParseResult<Expr> {
        let at = self.scanner.offset();
        if let Some(text) = self.scanner.quoted('\'')? {
            return Ok(Expr::Text(text.into()));
        }
        if let Some(name) = self.scanner.quoted('"')? {
            return self.resolve(&name, at, &format!("write text in single quotes, as in '{}'", excerpt(&name)));
        }
        if self.scanner.symbol("(") {
            let inner = self.expression()?;
            return if self.scanner.symbol(")") { Ok(inner) } else { Err(self.unexpected("`)`")) };
        }
        if self.scanner.symbol("[") {
            let Some((first, last)) = self.range()? else { return self.list("]").map(Expr::Array) };
            return self.scanner.expect("]").map(|()| Expr::Sequence(first, last));
        }
        let word = self.scanner.peek_word();
        if word.is_empty() || RESERVED.iter().any(|reserved| reserved.eq_ignore_ascii_case(word)) {
            return Err(self.scanner.expected("a field, a value or a function"));
        }
        self.scanner.word();
        match &*word.to_ascii_lowercase() {
            "case" => self.case(),
            "true" => Ok(Expr::Bool(true)),
            "false" => Ok(Expr::Bool(false)),
            "null" => Ok(Expr::Null),
            "undefined" => Ok(Expr::Missing),
            name if self.scanner.symbol("(") => self.call(name, at),
            _ if self.scanner.text[..at].ends_with('-') => {
                self.resolve(word, at, "write a key with a dash in quotes, as in payload.'a-b'")
            }
            _ => self.resolve(word, at, &format!("write payload.{0} for a key, or '{0}' for text", excerpt(word))),
        }
    }

    fn case(&mut self) -> ParseResult<Expr> {
        let has_subject = !self.scanner.peek_word().eq_ignore_ascii_case("WHEN");
        let subject = has_subject.then(|| self.expression()).transpose()?.map(Box::new);
        let mut arms = Vec::new();
        while let Some(test) = self.condition("WHEN")? {
            arms.push([test, self.condition("THEN")?.ok_or_else(|| self.unexpected("THEN"))?]);
        }
        if arms.is_empty() {
            return Err(self.unexpected("WHEN"));
        }
        let otherwise = Box::new(self.condition("ELSE")?.unwrap_or(Expr::Missing));
        if self.scanner.keyword("END") {
            Ok(Expr::Case { subject, arms, otherwise })
        } else {
            Err(self.unexpected("END"))
        }
    }

    fn call(&mut self, name: &str, at: usize) -> ParseResult<Expr> {
        let function = functions::find(name).map_err(|why| self.scanner.error_at(at, why))?;
        let arguments = self.list(")")?;
        function.check(&arguments).map_err(|why| self.scanner.error_at(at, why))?;
        let regex = match (&function.body, arguments.get(1)) {
            (Implementation::Regex(_), Some(Expr::Text(pattern))) => Some(crate::pattern::Pattern::compile(pattern)),
            (Implementation::Regex(_), _) => {
                Some(Err("the pattern is computed: write it as a text in quotes".to_owned()))
            }
            (Implementation::Plain(_), _) => None,
        };
        let regex = regex.transpose().map_err(|why| self.scanner.error_at(at, why))?.map(Box::new);
        self.needs_births |= function.needs_births();
        Ok(Expr::Call { function, arguments, regex, span: at..self.scanner.end })
    }
}
