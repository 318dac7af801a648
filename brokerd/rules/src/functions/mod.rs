//! The functions of the language. They have the names and arguments of EMQX.

mod collections;
mod dates;
mod encodings;
mod formats;
mod numbers;
mod patterns;
mod sparkplug_b;
mod texts;
mod types;

use std::ops::RangeInclusive;

use crate::budget::Budget;
use crate::error::{Failure, Result, excerpt, suggestion};
use crate::input::Fields;
use crate::pattern::Pattern;
use crate::query::Expr;
use crate::value::{Text, Value};
pub(crate) use types::concat;

type PlainFn = for<'c, 'a> fn(&mut Call<'c, 'a>) -> Result<Value<'a>>;
type RegexFn = for<'c, 'a> fn(&mut Call<'c, 'a>, &Pattern) -> Result<Value<'a>>;

#[derive(Debug)]
pub(crate) enum Implementation {
    Plain(PlainFn),
    /// The second argument is a pattern, which is compiled with the rule.
    Regex(RegexFn),
}

#[derive(Debug)]
pub(crate) struct Function {
    pub(crate) name: &'static str,
    /// The allowed number of arguments.
    pub(crate) arguments: RangeInclusive<usize>,
    pub(crate) body: Implementation,
}

const fn plain_function(name: &'static str, arguments: RangeInclusive<usize>, body: PlainFn) -> Function {
    Function { name, arguments, body: Implementation::Plain(body) }
}

pub(crate) fn all() -> impl Iterator<Item = &'static Function> {
    [types::ALL, numbers::ALL, texts::ALL, patterns::ALL, formats::ALL, collections::ALL, encodings::ALL, dates::ALL]
        .into_iter()
        .flatten()
        .chain(sparkplug_b::ALL)
}

pub(crate) fn find(name: &str) -> Result<&'static Function, String> {
    all().find(|function| function.name == name).ok_or_else(|| {
        if crate::input::field_names().any(|field| field == name) {
            return format!("`{name}` is a field: write it without parentheses");
        }
        if let Some(verb @ ("decode" | "encode")) = name.strip_prefix("sparkplug_") {
            return format!("`{name}` is deprecated in EMQX: use `spb_{verb}`, which has `bytes_value` in base64");
        }
        let remedy = suggestion(name, all().map(|function| function.name), "docs/rules.md lists the functions");
        format!("`{}` is no function of brokerd: {remedy}", excerpt(name))
    })
}

impl Function {
    pub(crate) fn check(&self, arguments: &[Expr]) -> Result<(), String> {
        let (name, count, least, most) = (self.name, arguments.len(), self.arguments.start(), self.arguments.end());
        if !self.arguments.contains(&count) {
            let wanted = if least == most { least.to_string() } else { format!("{least} to {most}") };
            let plural = if wanted == "1" { "" } else { "s" };
            return Err(format!("`{name}` takes {wanted} argument{plural}, but has {count}: correct the call"));
        }
        match (name, arguments) {
            ("nth", [Expr::Int(..=0), _]) => Err("`nth` counts from 1: write a larger position".to_owned()),
            ("sprintf", [Expr::Text(format), ..]) => formats::check(format.as_bytes()),
            _ => Ok(()),
        }
    }
}

/// One call of a function. The parser has checked the number of its arguments.
pub(crate) struct Call<'c, 'a> {
    pub(crate) arguments: &'c [Value<'a>],
    pub(crate) fields: &'c Fields<'a>,
    pub(crate) budget: &'c mut Budget,
}

impl<'c, 'a> Call<'c, 'a> {
    fn value(&self, at: usize) -> &'c Value<'a> {
        self.arguments.get(at).unwrap_or(&Value::Missing)
    }

    fn has_argument(&self, at: usize) -> bool {
        at < self.arguments.len()
    }

    /// Returns a text argument without charging for it. As in EMQX, a boolean counts as `true` or `false`.
    fn text_without_budget(&self, at: usize) -> Result<&'c Text<'a>> {
        match self.value(at) {
            Value::Bool(true) => Ok(const { &Text::Borrowed(b"true") }),
            Value::Bool(false) => Ok(const { &Text::Borrowed(b"false") }),
            other => other.as_text(),
        }
    }

    /// Returns a text argument, and charges for reading it once.
    fn text(&mut self, at: usize) -> Result<&'c Text<'a>> {
        let text = self.text_without_budget(at)?;
        self.budget.charge_read(text.len()).map(|()| text)
    }

    /// Like [`Self::text`], for a function that handles the bytes one by one.
    fn text_for_byte_scan(&mut self, at: usize) -> Result<&'c Text<'a>> {
        let text = self.text(at)?;
        self.budget.charge_scan(text.len()).map(|()| text)
    }

    fn str(&mut self, at: usize) -> Result<&'c str> {
        crate::value::utf8(self.text(at)?)
    }

    /// An optional argument that is one of these words. The first is the default.
    fn keyword_argument(&self, at: usize, words: &[&'static str]) -> Result<&'static str> {
        let given = if self.has_argument(at) { self.value(at).as_text()? } else { words[0].as_bytes() };
        let wrong = || Failure::new(format!("argument {} must be one of '{}'", at + 1, words.join("', '")));
        words.iter().copied().find(|word| word.as_bytes() == given).ok_or_else(wrong)
    }

    /// Charges for and copies a result that is at most a few times as long as an argument.
    fn text_result(&mut self, bytes: impl AsRef<[u8]>) -> Result<Value<'a>> {
        self.budget.allocate(bytes.as_ref().len()).map(|()| Value::copy_text(bytes))
    }

    /// Appends to a result that could be much longer than the arguments.
    fn append(&mut self, out: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        self.budget.allocate(bytes.len()).map(|()| out.extend_from_slice(bytes))
    }

    /// 16 bytes that differ for each message and call. They are predictable, so not suitable as secrets.
    fn random(&mut self) -> Result<u128> {
        self.budget.step(8)?;
        let input = self.fields.input;
        let unique = input.seed() ^ u128::from(self.fields.details.salt);
        let seed = [unique, input.now().into(), self.budget.next_random_index().into()].map(u128::to_be_bytes);
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, seed.as_flattened());
        Ok(u128::from_be_bytes(digest.as_ref().first_chunk().copied().unwrap_or_default()))
    }
}
