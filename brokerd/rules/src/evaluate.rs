//! Computes the rows of a query for one input.

use crate::budget::Budget;
use crate::error::{Failure, Result, Span, excerpt};
use crate::functions::{Call, Implementation};
use crate::input::Fields;
use crate::json;
use crate::operators::{are_equal, calculate, compare};
use crate::query::{Column, Expr, PathStep, Query};
use crate::value::{Entry, Text, Value, entries_of, put};

pub(crate) struct Evaluation<'e, 'a> {
    query: &'a Query,
    fields: &'e Fields<'a>,
    budget: &'e mut Budget,
    /// The values of the slots that are computed so far.
    slots: Vec<Option<Value<'a>>>,
    /// Collects the conditions that were false, if the caller wants to know why there is no row.
    reasons: Option<&'e mut Vec<String>>,
}

const MAX_REASONS: usize = 10;

impl<'e, 'a> Evaluation<'e, 'a> {
    pub(crate) fn new(
        query: &'a Query,
        fields: &'e Fields<'a>,
        budget: &'e mut Budget,
        reasons: Option<&'e mut Vec<String>>,
    ) -> Self {
        Self { query, fields, budget, slots: vec![None; query.slots.len()], reasons }
    }

    /// Hands each row to `take`, or the failure of an element of FOREACH. A failure of `take` ends the loop.
    pub(crate) fn rows(
        mut self,
        mut take: impl FnMut(Result<Vec<Entry<'a>>>, &mut Budget) -> Result<()>,
    ) -> Result<()> {
        let query = self.query;
        self.budget.charge_elements(8 + query.slots.len())?;
        if !self.passes_clause(query.condition.as_ref(), "WHERE")? {
            return Ok(());
        }
        let Some(each) = &query.each else { return take(Ok(self.row()?), self.budget) };
        let array = self.slot_value(each.array)?;
        let array = self.fields.parse_if_text(array, self.budget)?;
        let items = array.as_array().unwrap_or_default();
        if items.is_empty() {
            self.add_reason(|_| format!("FOREACH has no element, because its value is {}", preview(&array)));
        }
        for (item, number) in items.iter().zip(1_usize..) {
            self.budget.charge_elements(8 + self.slots.len() - each.element)?;
            self.slots[each.element..].fill(None);
            self.slots[each.element] = Some(item.clone());
            let row = match self.passes_clause(each.condition.as_ref(), "INCASE") {
                Ok(false) => continue,
                passes => passes.and_then(|_| self.row()),
            };
            take(row.map_err(|failure| failure.context(format_args!("element {number}"))), self.budget)?;
        }
        Ok(())
    }

    fn passes_clause(&mut self, condition: Option<&'a Expr>, clause: &str) -> Result<bool> {
        let Some(condition) = condition else { return Ok(true) };
        let before = self.reasons.as_ref().map(|reasons| reasons.len());
        let passes = self.eval_condition(condition)?;
        if !passes && self.reasons.as_ref().map(|reasons| reasons.len()) == before {
            self.add_reason(|_| format!("{clause} is false"));
        }
        Ok(passes)
    }

    fn row(&mut self) -> Result<Vec<Entry<'a>>> {
        let mut row = Vec::with_capacity(self.query.columns.len());
        for column in &self.query.columns {
            match column {
                Column::All if row.is_empty() => row = self.fields.all(self.budget)?,
                Column::All => {
                    for (name, value) in self.fields.all(self.budget)? {
                        put(&mut row, [name].into_iter(), value, self.budget)?;
                    }
                }
                Column::Slot { path, slot } => {
                    let value = self.slot_value(*slot)?;
                    put(&mut row, keys(path), value, self.budget)?;
                }
            }
        }
        Ok(row)
    }

    fn slot_value(&mut self, slot: usize) -> Result<Value<'a>> {
        if let Some(value) = &self.slots[slot] {
            return Ok(value.clone());
        }
        let value = self.value(&self.query.slots[slot])?;
        Ok(self.slots[slot].insert(value).clone())
    }

    /// A missing value and null are false.
    fn eval_condition(&mut self, expr: &'a Expr) -> Result<bool> {
        match self.value(expr)? {
            Value::Bool(value) => Ok(value),
            Value::Missing | Value::Null => Ok(false),
            other => Err(other.type_error("a boolean in a condition")),
        }
    }

    fn value(&mut self, expr: &'a Expr) -> Result<Value<'a>> {
        self.budget.step(1)?;
        match expr {
            Expr::Missing => Ok(Value::Missing),
            Expr::Null => Ok(Value::Null),
            Expr::Bool(value) => Ok(Value::Bool(*value)),
            Expr::Int(number) => Ok(Value::Int(*number)),
            Expr::BigInt(number) => Ok(Value::from_i128(*number)),
            Expr::Float(number) => Ok(Value::Float(*number)),
            Expr::Text(text) => Ok(Value::from(&**text)),
            Expr::Field(name) => self.fields.get(name, self.budget),
            Expr::Payload => self.fields.payload_json(self.budget),
            Expr::Slot(slot) => self.slot_value(*slot),
            Expr::Path(base, steps, span) => self.path(base, steps, span),
            Expr::Array(items) => self.values(items).and_then(Value::array),
            Expr::Sequence(first, last) => self.integer_sequence(*first, *last),
            Expr::Put { object, path, slot } => self.put_at_path(object, path, *slot),
            // As in EMQX, NOT is true only for the value false.
            Expr::Not(inner) => self.value(inner).map(|value| Value::Bool(matches!(value, Value::Bool(false)))),
            Expr::And(parts) => self.any_equals(false, parts).map(|has_false| Value::Bool(!has_false)),
            Expr::Or(parts) => self.any_equals(true, parts).map(Value::Bool),
            Expr::Compare(how, sides, span) => self.compare(*how, sides, span).map(Value::Bool),
            Expr::In(value, list, span) => self.is_in(value, list, span).map(Value::Bool),
            Expr::Calculate(first, rest, span) => self.calculate(first, rest, span),
            Expr::Case { subject, arms, otherwise } => self.case(subject.as_deref(), arms, otherwise),
            Expr::Call { function, arguments, regex, span } => {
                self.call(&function.body, arguments, regex.as_deref(), span)
            }
        }
    }

    fn values(&mut self, exprs: &'a [Expr]) -> Result<Vec<Value<'a>>> {
        exprs.iter().map(|expr| self.value(expr)).collect()
    }

    fn any_equals(&mut self, wanted: bool, parts: &'a [Expr]) -> Result<bool> {
        for part in parts {
            if self.eval_condition(part)? == wanted {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn path(&mut self, base: &'a Expr, steps: &'a [PathStep], span: &Span) -> Result<Value<'a>> {
        let mut value = self.value(base)?;
        self.budget.charge_elements(steps.len())?;
        for step in steps {
            value = match step {
                PathStep::Key(key) => self.fields.value_at_key(&value, key.as_bytes(), self.budget),
                PathStep::Index(index) => {
                    let index = self.value(index)?.as_int();
                    index.and_then(|index| Ok(element(&self.fields.parse_if_text(value, self.budget)?, index)))
                }
                PathStep::Range(first, last) => self.range(value, *first, *last),
            }
            .map_err(|failure| self.with_span(span, failure))?;
        }
        Ok(value)
    }

    fn range(&mut self, value: Value<'a>, first: i64, last: i64) -> Result<Value<'a>> {
        let value = self.fields.parse_if_text(value, self.budget)?;
        let items = value.as_array()?;
        let (first, last) = (to_index(items.len(), first), to_index(items.len(), last));
        let range = first.zip(last).filter(|(first, last)| first <= last);
        let (first, last) = range.ok_or_else(|| Failure::new("the range ends before it begins"))?;
        let part = items.get(first..items.len().min(last + 1)).unwrap_or_default();
        self.budget.charge_elements(part.len() * 4)?;
        Value::array(part.to_vec())
    }

    fn integer_sequence(&mut self, first: i64, last: i64) -> Result<Value<'a>> {
        self.budget.step(usize::try_from(last.saturating_sub(first)).unwrap_or(0))?;
        Value::array((first..=last).map(Value::Int).collect())
    }

    fn put_at_path(&mut self, object: &'a Expr, path: &'a [Box<str>], slot: usize) -> Result<Value<'a>> {
        let (object, value) = (self.value(object)?, self.slot_value(slot)?);
        let mut entries = entries_of(&object, self.budget)?;
        put(&mut entries, keys(path), value, self.budget)?;
        Value::object(entries)
    }

    fn compare(&mut self, how: crate::operators::Comparison, sides: &'a [Expr; 2], span: &Span) -> Result<bool> {
        let (left, right) = (self.value(&sides[0])?, self.value(&sides[1])?);
        let is_true = compare(how, &left, &right, self.budget).map_err(|failure| self.with_span(span, failure))?;
        if !is_true {
            self.add_reason(|text| {
                format!("`{}` is false for {} and {}", excerpt(&text[span.clone()]), preview(&left), preview(&right))
            });
        }
        Ok(is_true)
    }

    fn is_in(&mut self, value: &'a Expr, list: &'a [Expr], span: &Span) -> Result<bool> {
        let value = self.value(value)?;
        for item in list {
            if are_equal(&value, &self.value(item)?, self.budget)? {
                return Ok(true);
            }
        }
        self.add_reason(|text| format!("in `{}`, the list lacks {}", excerpt(&text[span.clone()]), preview(&value)));
        Ok(false)
    }

    fn calculate(
        &mut self,
        first: &'a Expr,
        rest: &'a [(crate::operators::Arithmetic, Expr)],
        span: &Span,
    ) -> Result<Value<'a>> {
        let mut result = self.value(first)?;
        for (how, next) in rest {
            let next = self.value(next)?;
            result = calculate(*how, &result, &next, self.budget).map_err(|failure| self.with_span(span, failure))?;
        }
        Ok(result)
    }

    fn case(&mut self, subject: Option<&'a Expr>, arms: &'a [[Expr; 2]], otherwise: &'a Expr) -> Result<Value<'a>> {
        let subject = subject.map(|subject| self.value(subject)).transpose()?;
        for [test, result] in arms {
            let is_chosen = match &subject {
                Some(subject) => are_equal(subject, &self.value(test)?, self.budget)?,
                None => self.eval_condition(test)?,
            };
            if is_chosen {
                return self.value(result);
            }
        }
        self.value(otherwise)
    }

    fn call(
        &mut self,
        body: &Implementation,
        arguments: &'a [Expr],
        regex: Option<&crate::pattern::Pattern>,
        span: &Span,
    ) -> Result<Value<'a>> {
        let arguments = self.values(arguments)?;
        let mut call = Call { arguments: &arguments, fields: self.fields, budget: self.budget };
        let result = match (body, regex) {
            (Implementation::Plain(body), _) => body(&mut call),
            (Implementation::Regex(body), Some(regex)) => body(&mut call, regex),
            (Implementation::Regex(_), None) => Err(Failure::new("the pattern is missing")),
        };
        result.map_err(|failure| self.with_span(span, failure))
    }

    #[cold]
    fn with_span(&self, span: &Span, failure: Failure) -> Failure {
        failure.context(format_args!("`{}`", excerpt(&self.query.text[span.clone()])))
    }

    #[inline]
    fn add_reason(&mut self, reason: impl FnOnce(&str) -> String) {
        if let Some(reasons) = self.reasons.as_mut().filter(|reasons| reasons.len() < MAX_REASONS) {
            reasons.push(reason(&self.query.text));
        }
    }
}

fn keys(path: &[Box<str>]) -> impl ExactSizeIterator<Item = Text<'_>> {
    path.iter().map(|key| Text::from(&**key))
}

/// Converts a position that counts from 1, or from -1 for the last, to an index.
fn to_index(length: usize, position: i64) -> Option<usize> {
    let distance = usize::try_from(position.unsigned_abs()).ok()?;
    if position < 0 { length.checked_sub(distance) } else { distance.checked_sub(1) }
}

pub(crate) fn element<'a>(array: &Value<'a>, position: i64) -> Value<'a> {
    let Value::Array(items) = array else { return Value::Missing };
    to_index(items.len(), position).and_then(|place| items.get(place)).cloned().unwrap_or_default()
}

/// A short text of a value, for the report of a rule test.
fn preview(value: &Value<'_>) -> String {
    let mut budget = Budget::new(crate::Limits { max_packet_size: 1024, ..Default::default() });
    let mut text = Vec::new();
    match json::write(value, &mut text, &mut budget) {
        Ok(()) if !value.is_missing() => excerpt(&String::from_utf8_lossy(&text)),
        _ => value.kind().to_owned(),
    }
}
