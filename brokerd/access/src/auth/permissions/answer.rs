//! Interprets a backend's reply to an authorization query. An error means that the backend failed to answer the query.

use std::sync::Arc;

use brokerd_config::BackendKind;
use hyper::StatusCode;

use super::listed::Listed;
use crate::auth::backend::{Reply, Topic, Values, result_of};

#[derive(Clone, Debug)]
pub(in crate::auth) enum Answer {
    Allow,
    Deny,
    /// The next source decides.
    Ignore,
    /// The rules of the client. If none matches, the next source decides.
    Rules(Arc<Listed>),
    /// The source was not queried, because a value cannot be encoded safely in its request.
    Unsendable,
    /// The source has not answered, for this reason.
    Failed(Box<str>),
    /// The node cannot enforce the source's reply. Cached replies may allow more, so they do not replace this one.
    Unclear(Box<str>),
}

impl Answer {
    /// Whether the reply allows the access; `None` if the next source decides.
    #[inline]
    pub(in crate::auth) fn allows(&self, topic: Topic<'_>) -> Option<bool> {
        match self {
            Self::Allow => Some(true),
            Self::Deny | Self::Unsendable | Self::Failed(_) | Self::Unclear(_) => Some(false),
            Self::Ignore => None,
            Self::Rules(rules) => rules.allows(topic),
        }
    }
}

pub(super) fn read(reply: &Reply, kind: BackendKind, values: &Values<'_>) -> Result<Answer, String> {
    let named = |why| format!("{why} (client `{}`)", brokerd_base::http_client::shown(&values.client.client_id));
    let unclear = |why| Answer::Unclear(named(why).into());
    let rules = |rules: Result<Listed, _>| Ok(rules.map(Arc::new).map_or_else(unclear, Answer::Rules));
    match reply {
        Reply::Http(StatusCode::OK, body) => match result_of(body) {
            Ok((Some(true), _)) => Ok(Answer::Allow),
            Ok((Some(false), _)) => Ok(Answer::Deny),
            Ok((None, _)) => Ok(Answer::Ignore),
            Err(why) if has_result(body) => Ok(unclear(why)),
            Err(why) => Err(named(why)),
        },
        Reply::Http(StatusCode::NO_CONTENT, _) => Ok(Answer::Allow),
        Reply::Http(StatusCode::FORBIDDEN, _) => Ok(Answer::Deny),
        // Unlike in EMQX, a wrong URL or token does not pass the decision to a source that may allow everything.
        Reply::Http(status, _) => Err(named(format!("it answered {status}"))),
        Reply::TooLarge(why) => Ok(unclear(why.clone())),
        Reply::WrongType => Ok(Answer::Unsendable),
        Reply::Rows(rows) if kind == BackendKind::Redis => rules(Listed::of_hash(rows, values)),
        Reply::Rows(rows) => rules(Listed::of_rows(rows, values)),
    }
}

/// Whether a body is meant as a decision. The error page of a proxy is not.
pub(in crate::auth) fn has_result(body: &[u8]) -> bool {
    body.starts_with(b"result=")
        || body.trim_ascii_start().starts_with(b"{")
        || body.windows(8).any(|word| word.eq_ignore_ascii_case(br#""result""#))
}
