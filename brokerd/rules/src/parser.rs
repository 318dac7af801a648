//! Parses a rule, and resolves its names. A name can only refer to an earlier field, so one pass is enough.

mod expression;

use crate::error::{excerpt, suggestion};
use crate::input::field_names;
use crate::query::{Column, Expr, ForEach, PathStep, Query};
use crate::scanner::{ParseResult, Scanner};
use crate::source::{MessageEvent, Source};

const MAX_SQL_LEN: usize = 16 << 10;
const MAX_NESTING: usize = 32;
/// The nesting of an expression, together with that of the fields that it uses. The evaluator recurses this deep.
const MAX_HEIGHT: usize = 64;

struct Parser<'t> {
    scanner: Scanner<'t>,
    slots: Vec<Expr>,
    /// The expression height of each slot.
    heights: Vec<usize>,
    /// The names after AS, with their slots. Later ones hide earlier ones.
    scope: Vec<(Box<str>, usize)>,
    nesting: usize,
    /// The expression height of the field that is being parsed.
    height: usize,
    needs_births: bool,
}

/// An expression in a list of fields.
struct Field {
    at: usize,
    expr: Expr,
    /// The path after AS.
    alias: Option<Vec<Box<str>>>,
    /// The first name in the expression.
    root: Option<Box<str>>,
}

pub(crate) fn parse(text: &str) -> ParseResult<Query> {
    if text.len() > MAX_SQL_LEN {
        return Err(format!("has {} bytes, but at most {MAX_SQL_LEN} are allowed: split the rule", text.len()));
    }
    let scanner = Scanner::new(text, 0);
    let mut parser =
        Parser { scanner, slots: vec![], heights: vec![], scope: vec![], nesting: 0, height: 0, needs_births: false };
    let mut query = Query { text: text.to_owned(), ..Query::default() };
    if parser.scanner.keyword("SELECT") {
        parser.columns(&mut query)?;
    } else if parser.scanner.keyword("FOREACH") {
        parser.foreach(&mut query)?;
    } else {
        return Err(parser.scanner.expected("SELECT or FOREACH"));
    }
    parser.sources(&mut query)?;
    query.condition = parser.condition("WHERE")?;
    parser.scanner.symbol(";");
    if !parser.scanner.rest().is_empty() {
        return Err(parser.unexpected(if query.condition.is_some() {
            "AND, OR or the end"
        } else {
            "WHERE or the end"
        }));
    }
    Ok(Query { slots: parser.slots, needs_births: parser.needs_births, ..query })
}

impl Parser<'_> {
    /// Explains words of other dialects.
    fn unexpected(&self, what: &str) -> String {
        let remedy = match &*self.scanner.peek_word().to_ascii_uppercase() {
            "IS" => ": use is_null(x) or is_not_null(x)",
            "LIKE" => ": use regex_match(x, 'pattern'), or =~ for a topic filter",
            "BETWEEN" => ": use x >= a AND x <= b",
            "GROUP" | "ORDER" | "LIMIT" | "JOIN" | "HAVING" => ": a rule sees one message at a time",
            _ => "",
        };
        self.scanner.expected(what) + remedy
    }

    fn condition(&mut self, keyword: &str) -> ParseResult<Option<Expr>> {
        self.scanner.keyword(keyword).then(|| self.expression()).transpose()
    }

    fn sources(&mut self, query: &mut Query) -> ParseResult<()> {
        if !self.scanner.keyword("FROM") {
            return Err(self.unexpected("a comma, AS or FROM"));
        }
        loop {
            let (at, text) = (self.scanner.offset(), self.scanner.any_quoted()?);
            let text = text.ok_or_else(|| self.scanner.expected("a topic filter in quotes, as in \"sensors/#\""))?;
            // `$events/#` selects no events about messages, because each delivery would run the rule.
            match (Source::parse(&text), MessageEvent::selected_by(&text)) {
                (Ok(sources), _) => query.sources.extend(sources),
                (Err(why), events) if events.is_empty() => return Err(self.scanner.error_at(at, why)),
                (Err(_), events) => query.message_events.extend(events),
            }
            if !self.scanner.symbol(",") {
                return Ok(());
            }
        }
    }

    fn field(&mut self) -> ParseResult<Field> {
        self.height = 0;
        let (at, root) = (self.scanner.offset(), self.scanner.clone().key().ok());
        let expr = self.expression()?;
        let mut alias = None;
        if self.scanner.keyword("AS") {
            if self.scanner.peek_word().eq_ignore_ascii_case("FROM") && self.scanner.rest()[4..].trim().starts_with('"')
            {
                return Err(self.scanner.expected("a name"));
            }
            let path = alias.insert(vec![self.scanner.key()?]);
            while self.scanner.dot() {
                path.push(self.scanner.key()?);
            }
            if path.len() > MAX_NESTING {
                return Err(self.too_deep(at));
            }
        }
        Ok(Field { at, expr, alias, root })
    }

    fn add_slot(&mut self, expr: Expr, height: usize) -> usize {
        self.slots.push(expr);
        self.heights.push(height);
        self.slots.len() - 1
    }

    /// Gives a field a slot, and makes its name known. `AS a.b` changes one key of `a`.
    fn bind(&mut self, expr: Expr, alias: Option<&[Box<str>]>) -> usize {
        let slot = self.add_slot(expr, self.height);
        let Some([name, path @ ..]) = alias else { return slot };
        let mut named = slot;
        if !path.is_empty() {
            let object = self.find_name(name).unwrap_or(Expr::Missing);
            let height = self.height.max(if let Expr::Slot(earlier) = object { self.heights[earlier] } else { 0 });
            named = self.add_slot(Expr::Put { object: Box::new(object), path: path.to_vec(), slot }, height + 1);
        }
        self.scope.push((name.clone(), named));
        slot
    }

    /// The fields after SELECT or DO.
    fn columns(&mut self, query: &mut Query) -> ParseResult<()> {
        loop {
            if self.scanner.symbol("*") {
                self.all_columns(query)?;
            } else {
                let Field { at, expr, alias, root } = self.field()?;
                let path = alias.clone().or_else(|| path_of(root?, &expr));
                let unnamed = || self.scanner.error_at(at, "this expression has no name: add AS and a name");
                let path = path.ok_or_else(unnamed)?;
                query.aliases.extend(alias.as_ref().map(|alias| alias[0].clone()));
                query.columns.push(Column::Slot { path, slot: self.bind(expr, alias.as_deref()) });
            }
            if !self.scanner.symbol(",") {
                return Ok(());
            }
        }
    }

    /// The fields of the message, and the names that hide them.
    fn all_columns(&mut self, query: &mut Query) -> ParseResult<()> {
        let at = self.scanner.end;
        if query.columns.iter().any(|column| matches!(column, Column::All)) {
            return Err(self.scanner.error_at(at - 1, "`*` is here twice: remove one"));
        }
        query.columns.push(Column::All);
        for (place, (name, slot)) in self.scope.iter().enumerate() {
            if self.scope[place + 1..].iter().all(|(later, _)| later != name) {
                if self.heights[*slot] > MAX_HEIGHT {
                    return Err(self.too_deep(at));
                }
                query.columns.push(Column::Slot { path: vec![name.clone()], slot: *slot });
                query.aliases.push(name.clone());
            }
        }
        Ok(())
    }

    fn foreach(&mut self, query: &mut Query) -> ParseResult<()> {
        let mut last = self.field()?;
        while self.scanner.symbol(",") {
            self.bind(last.expr, last.alias.as_deref());
            last = self.field()?;
        }
        let name = match last.alias.as_deref() {
            None => "item".into(),
            Some([name]) => name.clone(),
            Some(_) => return Err(self.scanner.error_at(last.at, "the name of the element has a dot: remove it")),
        };
        let expr = if matches!(last.expr, Expr::Field("payload")) { Expr::Payload } else { last.expr };
        let array = self.bind(expr, last.alias.as_deref());
        let (outer, element) = (self.scope.len(), self.add_slot(Expr::Missing, 0));
        self.scope.push((name, element));
        if self.scanner.keyword("DO") { self.columns(query) } else { self.all_columns(query) }?;
        self.scope.truncate(outer + 1);
        query.each = Some(ForEach { array, element, condition: self.condition("INCASE")? });
        self.scope.truncate(outer);
        Ok(())
    }

    fn find_name(&self, name: &str) -> Option<Expr> {
        let slot = self.scope.iter().rfind(|(known, _)| **known == *name).map(|(_, slot)| Expr::Slot(*slot));
        slot.or_else(|| field_names().find(|known| *known == name).map(Expr::Field))
    }

    fn resolve(&mut self, name: &str, at: usize, remedy: &str) -> ParseResult<Expr> {
        let Some(found) = self.find_name(name) else {
            if let Some(why) = crate::input::emqx_only_field(name) {
                return Err(self.scanner.error_at(at, why));
            }
            let known = self.scope.iter().map(|(name, _)| &**name).chain(field_names().map(|name| name as &str));
            let (shown, remedy) = (excerpt(name), suggestion(name, known, remedy));
            return Err(self
                .scanner
                .error_at(at, format_args!("`{shown}` is no field of a message or event: {remedy}")));
        };
        if let Expr::Slot(slot) = found {
            self.height = self.height.max(self.nesting + self.heights[slot]);
        }
        if self.height > MAX_HEIGHT { Err(self.too_deep(at)) } else { Ok(found) }
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> ParseResult<T>) -> ParseResult<T> {
        if self.nesting == MAX_NESTING {
            return Err(self.too_deep(self.scanner.offset()));
        }
        self.nesting += 1;
        self.height = self.height.max(self.nesting);
        let parsed = parse(self);
        self.nesting -= 1;
        parsed
    }

    fn too_deep(&self, at: usize) -> String {
        let why = format!("more than {MAX_NESTING} levels, or {MAX_HEIGHT} with the fields that it uses");
        self.scanner.error_at(at, format_args!("this is nested too deeply, {why}: simplify it"))
    }
}

/// The path in the row of a field without AS, such as `payload.a.b`.
fn path_of(root: Box<str>, expr: &Expr) -> Option<Vec<Box<str>>> {
    let is_name = |expr: &Expr| matches!(expr, Expr::Field(_) | Expr::Slot(_) | Expr::Payload);
    let steps = match expr {
        Expr::Path(base, steps, _) if is_name(base) => match &steps[..] {
            [keys @ .., PathStep::Range(..)] | keys => keys,
        },
        _ if is_name(expr) => &[],
        _ => return None,
    };
    let key = |step: &PathStep| if let PathStep::Key(key) = step { Some(key.clone()) } else { None };
    [Some(root)].into_iter().chain(steps.iter().map(key)).collect()
}
