//! Interprets the reply of a backend to a question about a topic. An unclear reply is an error.

use hyper::StatusCode;

use super::listed::Listed;
use crate::access::backend::{Reply, Topic, Values, result_of};
use crate::config::BackendKind;

#[derive(Debug)]
pub(in crate::access) enum Answer {
    Allow,
    Deny,
    /// The next source decides.
    Ignore,
    /// The rules of the client. If none matches, the next source decides.
    Rules(Listed),
    /// The source was not asked, because a value has no safe form in its request.
    Unsendable,
    /// The source has not answered, for this reason.
    Failed(Box<str>),
}

impl Answer {
    /// Whether the answer allows it; `None` if the next source decides.
    #[inline]
    pub(in crate::access) fn allows(&self, topic: Topic<'_>) -> Option<bool> {
        match self {
            Self::Allow => Some(true),
            Self::Deny | Self::Unsendable | Self::Failed(_) => Some(false),
            Self::Ignore => None,
            Self::Rules(rules) => rules.allows(topic),
        }
    }
}

pub(super) fn read(reply: &Reply, kind: BackendKind, values: &Values<'_>) -> Result<Answer, String> {
    match reply {
        Reply::Http(StatusCode::OK, body) => Ok(match result_of(body)?.0 {
            Some(true) => Answer::Allow,
            Some(false) => Answer::Deny,
            None => Answer::Ignore,
        }),
        Reply::Http(StatusCode::NO_CONTENT, _) => Ok(Answer::Allow),
        Reply::Http(StatusCode::FORBIDDEN, _) => Ok(Answer::Deny),
        // Unlike in EMQX, a wrong URL or token does not pass the decision to a source that may allow everything.
        Reply::Http(status, _) => Err(format!("it answered {status}")),
        Reply::WrongType => Ok(Answer::Unsendable),
        Reply::Rows(rows) if kind == BackendKind::Redis => Listed::of_hash(rows, values).map(Answer::Rules),
        Reply::Rows(rows) => Listed::of_rows(rows, values).map(Answer::Rules),
    }
}
