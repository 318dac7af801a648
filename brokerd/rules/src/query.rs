//! A parsed SELECT or FOREACH. Its names are resolved, so it cannot refer to anything unknown.

use crate::error::Span;
use crate::functions::Function;
use crate::operators::{Arithmetic, Comparison};
use crate::pattern::Pattern;
use crate::source::{MessageEvent, Source};

#[derive(Debug, Default)]
pub(crate) struct Query {
    pub(crate) text: String,
    pub(crate) sources: Vec<Source>,
    /// The other sources after FROM.
    pub(crate) message_events: Vec<MessageEvent>,
    /// The expressions of all fields. Each is computed when it is first needed.
    pub(crate) slots: Vec<Expr>,
    /// WHERE.
    pub(crate) condition: Option<Expr>,
    pub(crate) each: Option<ForEach>,
    /// Later ones replace earlier ones of the same name.
    pub(crate) columns: Vec<Column>,
    /// The names after AS in the columns. They hide the fields of the message.
    pub(crate) aliases: Vec<Box<str>>,
    /// Whether it decodes Sparkplug B.
    pub(crate) needs_births: bool,
}

/// The loop of FOREACH.
#[derive(Debug)]
pub(crate) struct ForEach {
    /// The slot of the array.
    pub(crate) array: usize,
    /// The slot of the element. Later slots belong to one element too.
    pub(crate) element: usize,
    /// INCASE.
    pub(crate) condition: Option<Expr>,
}

#[derive(Debug)]
pub(crate) enum Column {
    /// All fields of the message or event.
    All,
    Slot {
        path: Vec<Box<str>>,
        slot: usize,
    },
}

#[derive(Debug)]
pub(crate) enum Expr {
    Missing,
    Null,
    Bool(bool),
    Int(i64),
    BigInt(i128),
    Float(f64),
    Text(Box<str>),
    Field(&'static str),
    /// The payload as JSON.
    Payload,
    Slot(usize),
    Path(Box<Self>, Vec<PathStep>, Span),
    Array(Vec<Self>),
    /// `[1..5]`
    Sequence(i64, i64),
    /// An object with one more value, for `AS a.b`.
    Put {
        object: Box<Self>,
        path: Vec<Box<str>>,
        slot: usize,
    },
    Not(Box<Self>),
    And(Vec<Self>),
    Or(Vec<Self>),
    Compare(Comparison, Box<[Self; 2]>, Span),
    In(Box<Self>, Vec<Self>, Span),
    /// From left to right.
    Calculate(Box<Self>, Vec<(Arithmetic, Self)>, Span),
    Case {
        subject: Option<Box<Self>>,
        arms: Vec<[Self; 2]>,
        otherwise: Box<Self>,
    },
    Call {
        function: &'static Function,
        arguments: Vec<Self>,
        regex: Option<Box<Pattern>>,
        span: Span,
    },
}

#[derive(Debug)]
pub(crate) enum PathStep {
    Key(Box<str>),
    /// From 1, or from -1 for the last.
    Index(Expr),
    Range(i64, i64),
}

impl Query {
    /// The names in a row, apart from those of `*`.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().filter_map(|column| match column {
            Column::All => None,
            Column::Slot { path, .. } => path.first().map(|name| &**name),
        })
    }
}
