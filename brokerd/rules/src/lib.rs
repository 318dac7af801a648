//! Rules in the SQL of EMQX. A rule is a pure function from one message or event to new messages. This crate has no I/O
//! and no clock, and counts steps instead of time, so a test fails exactly where a node would.
//!
//! A [`Definition`] is compiled into a [`Rule`]. A [`RuleSet`] runs the rules that match an [`Input`].

mod action;
mod budget;
mod dead_letter;
mod definition;
mod details;
mod error;
mod evaluate;
mod functions;
mod input;
mod json;
mod number;
mod operators;
mod parser;
mod pattern;
mod payload;
mod query;
mod report;
mod rule;
mod scanner;
mod set;
mod sink;
mod source;
mod template;
#[cfg(test)]
mod tests;
mod value;

pub use budget::{Limits, MAX_STEPS};
pub use definition::{Definition, Example};
pub use details::{ClientScope, Details};
pub use error::{CompileError, Failure};
pub use input::{Context, Input, Publication};
pub use report::{Report, ShownOutput};
pub use rule::{Destination, Output, Rule};
pub use set::{MAX_RULES, Outcome, RuleSet, Verdict};
pub use sink::{Format, Request, Shape, ShapeText, Sink, SinkKind, Sinks, TOPIC_PREFIX};
pub use source::{Event, MessageEvent, Source, event_name, event_names};
pub use template::named::{Filling, NamedTemplate, Syntax, Unfit};
