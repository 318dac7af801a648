//! EMQX's parameters for filtering bans.

use super::Row;
use crate::answer::ApiError;
use crate::call::Call;

pub(in crate::api) const FILTERS: &[&str] = &[
    "page",
    "limit",
    "_page",
    "_limit",
    "tenant",
    "etags",
    "clientid",
    "username",
    "peerhost",
    "like_clientid",
    "like_username",
    "like_peerhost",
    "like_peerhost_net",
];

#[derive(Clone, Copy)]
pub(super) struct Filter<'a> {
    kind: &'static str,
    who: &'a str,
    is_substring: bool,
}

impl<'a> Filter<'a> {
    /// A ban has only one kind, so there can be only one filter.
    pub(super) fn parse(call: &'a Call) -> Result<Option<Self>, ApiError> {
        let mut found: Option<Self> = None;
        for name in &FILTERS[6..] {
            let Some(who) = call.param(name)? else { continue };
            let like = name.strip_prefix("like_");
            if let Some(other) = found.replace(Self { kind: like.unwrap_or(name), who, is_substring: like.is_some() }) {
                let why = format!("`{name}` cannot be combined with a filter for `{}`", other.kind);
                return Err(ApiError::bad_param(why));
            }
        }
        Ok(found)
    }

    pub(super) fn matches(self, row: &Row<'_>) -> bool {
        let is_it = if self.is_substring { row.who.contains(self.who) } else { row.who == self.who };
        row.kind == self.kind && is_it
    }
}
