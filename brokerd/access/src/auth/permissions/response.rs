//! Interprets a backend's reply to an authorization query. An error means that the backend failed to answer the query.

use std::sync::Arc;

use brokerd_config::BackendKind;
use hyper::StatusCode;

use super::database_rules::DatabaseRules;
use crate::auth::backend::{Placeholders, Reply, TopicAccess, check_content_type, is_form, parse_result};

#[derive(Clone, Debug)]
pub(in crate::auth) enum AuthzReply {
    Allow,
    Deny,
    /// The next source decides.
    Ignore,
    /// The rules of the client. If none matches, the next source decides.
    Rules(Arc<DatabaseRules>),
    /// The source was not queried, because a value cannot be encoded safely in its request.
    Unsendable,
    /// The source has not answered, for this reason.
    Failed(Box<str>),
    /// The node cannot enforce the source's reply. Cached replies may allow more, so they do not replace this one.
    Unclear(Box<str>),
}

impl AuthzReply {
    /// Whether the reply allows the access; `None` if the next source decides.
    #[inline]
    pub(in crate::auth) fn allows(&self, topic: TopicAccess<'_>) -> Option<bool> {
        match self {
            Self::Allow => Some(true),
            Self::Deny | Self::Unsendable | Self::Failed(_) | Self::Unclear(_) => Some(false),
            Self::Ignore => None,
            Self::Rules(rules) => rules.allows(topic),
        }
    }
}

pub(super) fn parse_reply(
    reply: &Reply,
    kind: BackendKind,
    values: &Placeholders<'_>,
    is_strict: bool,
) -> Result<AuthzReply, String> {
    let named = |why| format!("{why} (client `{}`)", brokerd_base::escape_for_log(&values.client.client_id));
    let unclear = |why| AuthzReply::Unclear(named(why).into());
    let rules = |rules: Result<DatabaseRules, _>| Ok(rules.map(Arc::new).map_or_else(unclear, AuthzReply::Rules));
    match reply {
        Reply::Http(StatusCode::OK, body, content_type) => match parse_result(body) {
            // EMQX assumes JSON here if the answer names no type.
            Ok((Some(true), _)) if is_strict && (content_type.is_some() || is_form(body)) => {
                Ok(check_content_type(body, content_type.as_ref()).map_or_else(unclear, |()| AuthzReply::Allow))
            }
            Ok((Some(true), _)) => Ok(AuthzReply::Allow),
            Ok((Some(false), _)) => Ok(AuthzReply::Deny),
            Ok((None, _)) => Ok(AuthzReply::Ignore),
            Err(why) if has_result(body) => Ok(unclear(why)),
            Err(why) => Err(named(why)),
        },
        Reply::Http(StatusCode::NO_CONTENT, ..) => Ok(AuthzReply::Allow),
        Reply::Http(StatusCode::FORBIDDEN, ..) => Ok(AuthzReply::Deny),
        // Unlike in EMQX, a wrong URL or token does not pass the decision to a source that may allow everything.
        Reply::Http(status, ..) => Err(named(format!("it answered {status}"))),
        Reply::TooLarge(why) => Ok(unclear(why.clone())),
        Reply::WrongType => Ok(AuthzReply::Unsendable),
        Reply::Rows(rows) if kind == BackendKind::Redis => {
            rules(DatabaseRules::from_redis_hash(rows, values, is_strict))
        }
        Reply::Rows(rows) => rules(DatabaseRules::from_rows(rows, values, is_strict)),
    }
}

/// Whether a body is meant as a decision. The error page of a proxy is not.
pub(in crate::auth) fn has_result(body: &[u8]) -> bool {
    is_form(body)
        || body.trim_ascii_start().starts_with(b"{")
        || body.windows(8).any(|word| word.eq_ignore_ascii_case(br#""result""#))
}
