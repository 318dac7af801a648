//! The values of the language. They borrow from the message and the rule, and are cheap to clone.

use std::ops::{Deref, Range};
use std::rc::Rc;

use crate::budget::Budget;
use crate::error::{Failure, Result};
use crate::json;
use crate::number::ExactNumber;

/// The nesting limit for arrays and objects. Comparing, writing and dropping a value recurse this deep.
pub(crate) const MAX_DEPTH: u8 = 64;

#[derive(Clone, Debug, Default)]
pub(crate) enum Value<'a> {
    #[default]
    Missing,
    Null,
    Bool(bool),
    Int(i64),
    /// Always finite.
    Float(f64),
    Exact(Rc<ExactNumber<'a>>),
    Text(Text<'a>),
    Array(Rc<Collection<Self>>),
    Object(Rc<Collection<Entry<'a>>>),
}

/// The keys of an object are unique.
pub(crate) type Entry<'a> = (Text<'a>, Value<'a>);

#[derive(Debug)]
pub(crate) struct Collection<T> {
    depth: u8,
    items: Vec<T>,
}

impl<T> Deref for Collection<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.items
    }
}

/// Any bytes.
#[derive(Clone, Debug)]
pub(crate) enum Text<'a> {
    Borrowed(&'a [u8]),
    Shared(Rc<[u8]>),
}

impl Deref for Text<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

impl<'a> From<&'a str> for Text<'a> {
    fn from(text: &'a str) -> Self {
        Self::Borrowed(text.as_bytes())
    }
}

impl Text<'_> {
    pub(crate) fn slice(&self, range: Range<usize>) -> Self {
        match self {
            Self::Borrowed(bytes) => Self::Borrowed(bytes.get(range).unwrap_or_default()),
            Self::Shared(bytes) => Self::Shared(bytes.get(range).unwrap_or_default().into()),
        }
    }
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(text.into())
    }
}

fn node<T>(items: Vec<T>, depth: impl Fn(&T) -> u8) -> Result<Rc<Collection<T>>> {
    let depth = items.iter().map(depth).max().unwrap_or(0) + 1;
    if depth > MAX_DEPTH {
        return Err(Failure::new(format!("a value is nested more than {MAX_DEPTH} levels deep")));
    }
    Ok(Rc::new(Collection { depth, items }))
}

impl<'a> Value<'a> {
    pub(crate) fn copy_text(bytes: impl AsRef<[u8]>) -> Self {
        Self::Text(Text::Shared(bytes.as_ref().into()))
    }

    pub(crate) fn float(number: f64) -> Result<Self> {
        if number.is_finite() {
            Ok(Self::Float(number))
        } else {
            Err(Failure::new("the result is not a finite number"))
        }
    }

    pub(crate) fn from_count(count: usize) -> Self {
        Self::Int(i64::try_from(count).unwrap_or(i64::MAX))
    }

    pub(crate) fn array(items: Vec<Self>) -> Result<Self> {
        node(items, Self::depth).map(Self::Array)
    }

    pub(crate) fn object(entries: Vec<Entry<'a>>) -> Result<Self> {
        node(entries, |(_, value)| value.depth()).map(Self::Object)
    }

    fn depth(&self) -> u8 {
        match self {
            Self::Array(node) => node.depth,
            Self::Object(node) => node.depth,
            _ => 0,
        }
    }

    pub(crate) const fn is_missing(&self) -> bool {
        matches!(self, Self::Missing)
    }

    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Missing => "a missing value",
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Int(_) => "an integer",
            Self::Exact(number) if number.is_integer => "an integer beyond 64 bits",
            Self::Float(_) | Self::Exact(_) => "a float",
            Self::Text(_) => "text",
            Self::Array(_) => "an array",
            Self::Object(_) => "an object",
        }
    }

    #[cold]
    pub(crate) fn type_error(&self, wanted: &str) -> Failure {
        Failure::new(format!("expected {wanted}, but got {}", self.kind()))
    }

    pub(crate) fn as_text(&self) -> Result<&Text<'a>> {
        if let Self::Text(text) = self { Ok(text) } else { Err(self.type_error("text")) }
    }

    pub(crate) fn as_int(&self) -> Result<i64> {
        if let Self::Int(number) = self { Ok(*number) } else { Err(self.type_error("an integer")) }
    }

    pub(crate) fn as_count(&self) -> Result<usize> {
        usize::try_from(self.as_int()?).map_err(|_| Failure::new("a position or length is negative"))
    }

    pub(crate) fn as_float(&self) -> Result<f64> {
        match self {
            Self::Int(number) => Ok(*number as f64),
            Self::Float(number) => Ok(*number),
            Self::Exact(number) => Ok(number.nearest),
            _ => Err(self.type_error("a number")),
        }
    }

    pub(crate) fn as_array(&self) -> Result<&[Self]> {
        if let Self::Array(items) = self { Ok(items) } else { Err(self.type_error("an array")) }
    }

    pub(crate) fn as_object(&self) -> Result<&[Entry<'a>]> {
        if let Self::Object(entries) = self { Ok(entries) } else { Err(self.type_error("an object")) }
    }
}

pub(crate) fn utf8(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(|_| Failure::new("the text is not UTF-8: use base64_encode or bin2hexstr"))
}

#[inline]
pub(crate) fn find<'e, 'a>(entries: &'e [Entry<'a>], key: &[u8]) -> Option<&'e Value<'a>> {
    entries.iter().find(|(name, _)| **name == *key).map(|(_, value)| value)
}

/// Sets the value at a path, and creates missing objects along it. Text on the path is parsed as JSON.
pub(crate) fn put<'a>(
    entries: &mut Vec<Entry<'a>>,
    mut path: impl ExactSizeIterator<Item = Text<'a>>,
    value: Value<'a>,
    budget: &mut Budget,
) -> Result<()> {
    if path.len() > MAX_DEPTH.into() {
        return Err(Failure::new(format!("a path has more than {MAX_DEPTH} keys")));
    }
    let Some(key) = path.next() else { return Ok(()) };
    budget.charge_lookup(&key, entries.len())?;
    let place = entries.iter().position(|(name, _)| **name == *key);
    let value = if path.len() == 0 {
        value
    } else {
        let mut inner = place.map_or(Ok(Vec::new()), |place| entries_of(&entries[place].1, budget))?;
        put(&mut inner, path, value, budget)?;
        Value::object(inner)?
    };
    match place {
        Some(place) => entries[place].1 = value,
        None => entries.push((key, value)),
    }
    Ok(())
}

/// The entries of an object, or of JSON text with one. Other values have none.
pub(crate) fn entries_of<'a>(value: &Value<'a>, budget: &mut Budget) -> Result<Vec<Entry<'a>>> {
    let value = if let Value::Text(text) = value {
        json::missing_if_malformed(json::parse(text, budget))?
    } else {
        value.clone()
    };
    let entries = value.as_object().unwrap_or_default();
    budget.charge_elements(entries.len() * 4)?;
    Ok(entries.to_vec())
}
