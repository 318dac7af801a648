//! Text with placeholders such as `${payload.celsius}`. Where a placeholder stands decides how its value is escaped, so text
//! from a device stays text.

mod escape;
mod escape_context;
pub(crate) mod named;
pub(crate) mod saved;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};

use self::escape_context::EscapeContext;
use crate::budget::Budget;
use crate::error::{Result, excerpt, suggestion};
use crate::evaluate::element;
use crate::input::{Fields, field_names};
use crate::query::Query;
use crate::scanner::{Number, ParseResult, Scanner};
use crate::value::{Entry, Value, find};

const MAX_TEMPLATE_LEN: usize = 16 << 10;

/// What the result of a template is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutputKind {
    /// JSON if the template is JSON, and else any text.
    Body,
    /// Like `Body`, on one line. It may also be InfluxDB's line protocol.
    Line,
    /// A path with a query, or a form.
    Url,
    Topic,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Template {
    parts: Vec<Part>,
    /// The text after the last placeholder.
    end: String,
    pub(crate) is_json: bool,
    /// Tells whether a queued output was made with this template.
    pub(crate) digest: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Part {
    before: String,
    /// Empty for the whole row.
    path: Vec<Key>,
    /// The placeholder as written, for error messages.
    source: String,
    context: EscapeContext,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Key {
    Name(Box<str>),
    Index(i64),
}

/// The values for a template: a row, with the fields of the message as a fallback.
pub(crate) struct Scope<'s, 'a> {
    pub(crate) row: &'s [Entry<'a>],
    /// The names that hide fields of the message.
    pub(crate) aliases: &'s [Box<str>],
    pub(crate) fields: &'s Fields<'a>,
}

impl Template {
    pub(crate) fn parse(text: &str, purpose: OutputKind) -> ParseResult<Self> {
        if text.len() > MAX_TEMPLATE_LEN {
            return Err(format!("has {} bytes, but at most {MAX_TEMPLATE_LEN} are allowed: shorten it", text.len()));
        }
        let text = if purpose == OutputKind::Line { text.trim() } else { text };
        let digest = STANDARD.encode(&Md5::new().chain_update([purpose as u8]).chain_update(text).finalize()[..6]);
        let (mut template, mut at) = (Self { parts: Vec::new(), end: String::new(), is_json: false, digest }, 0);
        while let Some(begin) = text[at..].find("${").map(|found| at + found) {
            template.end += &text[at..begin];
            let mut scanner = Scanner::new(text, begin + 2);
            if scanner.symbol("$}") {
                template.end.push('$');
            } else {
                let path = parse_path(&mut scanner).map_err(|why| why + ": write ${a.b}, or ${$} for a dollar sign")?;
                let (before, source) = (std::mem::take(&mut template.end), excerpt(&text[begin..scanner.end]));
                template.parts.push(Part { before, path, source, context: EscapeContext::Text });
            }
            at = scanner.end;
        }
        template.end += &text[at..];
        escape_context::assign_contexts(&mut template, purpose)?;
        Ok(template)
    }

    /// The text before the first placeholder.
    pub(crate) fn prefix(&self) -> &str {
        self.parts.first().map_or(&self.end, |part| &part.before)
    }

    /// The text with 1 for each placeholder.
    pub(crate) fn example(&self) -> String {
        self.parts.iter().flat_map(|part| [&*part.before, "1"]).chain([&*self.end]).collect()
    }

    pub(crate) const fn is_constant(&self) -> bool {
        self.parts.is_empty()
    }

    /// Whether the template is one placeholder.
    pub(crate) fn is_single_placeholder(&self) -> bool {
        matches!(&self.parts[..], [part] if part.before.is_empty()) && self.end.is_empty()
    }

    /// Refuses a name that neither the query nor a message has. `None` stands for `SELECT *`.
    pub(crate) fn check_names(&self, query: Option<&Query>) -> ParseResult<()> {
        let known = || query.into_iter().flat_map(Query::names).chain(field_names().map(|name| name as &str));
        for part in &self.parts {
            if let Some(Key::Name(name)) = part.path.first()
                && known().all(|known| known != &**name)
            {
                let remedy = suggestion(name, known(), &format!("select it, or write ${{payload.{}}}", excerpt(name)));
                let unknown = || format!("`{}` is no field of the rule or the message: {remedy}", part.source);
                return Err(crate::input::emqx_only_field(name).unwrap_or_else(unknown));
            }
        }
        Ok(())
    }

    pub(crate) fn render(&self, scope: &Scope<'_, '_>, budget: &mut Budget) -> Result<Vec<u8>> {
        self.fill(budget, |part, out, budget| match part.context {
            EscapeContext::Text | EscapeContext::Line | EscapeContext::Json if part.path.is_empty() => {
                crate::json::write_object(scope.row, out, budget)
            }
            place => escape::write(place, &scope.get(&part.path, budget)?, scope, out, budget),
        })
    }

    /// Whether a text has the fixed parts of this template, in their order.
    pub(crate) fn could_render(&self, text: &str) -> bool {
        if self.is_constant() {
            return text == self.end;
        }
        let inner = text.strip_prefix(self.prefix()).and_then(|rest| rest.strip_suffix(&self.end));
        inner
            .and_then(|it| self.parts[1..].iter().try_fold(it, |rest, part| Some(rest.split_once(&part.before)?.1)))
            .is_some()
    }

    fn fill(
        &self,
        budget: &mut Budget,
        write: impl Fn(&Part, &mut Vec<u8>, &mut Budget) -> Result<()>,
    ) -> Result<Vec<u8>> {
        let mut out = Vec::with_capacity(self.end.len() + 128);
        for part in &self.parts {
            budget.allocate(part.before.len())?;
            out.extend_from_slice(part.before.as_bytes());
            write(part, &mut out, budget).map_err(|failure| failure.context(format_args!("`{}`", part.source)))?;
        }
        budget.allocate(self.end.len())?;
        out.extend_from_slice(self.end.as_bytes());
        Ok(out)
    }

    /// Like [`Self::render`], but one placeholder keeps its type, and may be missing.
    pub(crate) fn value<'a>(&self, scope: &Scope<'_, 'a>, budget: &mut Budget) -> Result<Value<'a>> {
        if self.is_single_placeholder() {
            scope.get(&self.parts[0].path, budget)
        } else {
            self.render(scope, budget).map(Value::copy_text)
        }
    }
}

fn parse_path(scanner: &mut Scanner<'_>) -> ParseResult<Vec<Key>> {
    if scanner.dot() && scanner.symbol("}") {
        return Ok(Vec::new());
    }
    let mut path = vec![Key::Name(parse_key(scanner)?)];
    while !scanner.symbol("}") {
        if scanner.dot() {
            path.push(Key::Name(parse_key(scanner)?));
        } else if scanner.symbol("[") {
            let before = *scanner;
            let Some(Number::Int(index @ (..=-1 | 1..))) = scanner.number()? else {
                return Err(before.expected("a position from 1"));
            };
            scanner.expect("]")?;
            path.push(Key::Index(index));
        } else {
            return Err(scanner.expected("`}`"));
        }
    }
    Ok(path)
}

/// A placeholder has no subtraction, so its keys may have dashes.
fn parse_key(scanner: &mut Scanner<'_>) -> ParseResult<Box<str>> {
    let mut key = String::from(scanner.key()?);
    while scanner.text[scanner.end..].starts_with('-') && scanner.symbol("-") {
        key = key + "-" + scanner.word().unwrap_or_default();
    }
    Ok(key.into())
}

impl<'a> Scope<'_, 'a> {
    /// `${payload}`, unless the row has only parts of the payload.
    pub(crate) fn payload(&self, budget: &mut Budget) -> Result<Value<'a>> {
        let renamed = find(self.row, b"payload").filter(|_| self.aliases.iter().any(|alias| &**alias == "payload"));
        renamed.cloned().map_or_else(|| self.fields.get("payload", budget), Ok)
    }

    fn get(&self, path: &[Key], budget: &mut Budget) -> Result<Value<'a>> {
        budget.charge_elements(8 + self.row.len() + path.len())?;
        let [Key::Name(name), rest @ ..] = path else { return Value::object(self.row.to_vec()) };
        let of_row = find(self.row, name.as_bytes()).map(|value| self.resolve_path(value.clone(), rest, budget));
        match of_row.transpose()? {
            Some(value) if !value.is_missing() || self.aliases.contains(name) => Ok(value),
            _ if &**name == "payload" && !rest.is_empty() => {
                self.resolve_path(self.fields.payload_json(budget)?, rest, budget)
            }
            _ => self.resolve_path(self.fields.get(name, budget)?, rest, budget),
        }
    }

    fn resolve_path(&self, value: Value<'a>, path: &[Key], budget: &mut Budget) -> Result<Value<'a>> {
        path.iter().try_fold(value, |value, key| match key {
            Key::Name(name) => self.fields.value_at_key(&value, name.as_bytes(), budget),
            Key::Index(index) => Ok(element(&self.fields.parse_if_text(value, budget)?, *index)),
        })
    }
}
