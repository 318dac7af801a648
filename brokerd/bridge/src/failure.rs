//! Why the target has not accepted a request. The kind decides what the bridge does, and the text is for operators.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub kind: Kind,
    /// Contains no secret.
    pub why: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The other side refuses the message, or one message of the batch.
    Refused,
    /// The cause may be the message or an outage: a closed connection, or HTTP 500.
    Unclear,
    /// Like `Unclear`, but each attempt takes long.
    Timeout,
    /// The other side is unreachable or busy. The value is the delay that it has requested, in milliseconds.
    Later(Option<u64>),
    /// No message can be delivered until an operator changes a setting on one side.
    Misconfigured,
}

impl Failure {
    pub fn new(kind: Kind, why: impl Into<String>) -> Self {
        Self { kind, why: why.into() }
    }

    pub fn later(why: impl Into<String>) -> Self {
        Self::new(Kind::Later(None), why)
    }

    pub fn misconfigured(why: impl Into<String>) -> Self {
        Self::new(Kind::Misconfigured, why)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

impl std::error::Error for Failure {}
