//! Translates an authenticator or an authorization source that is an HTTP service or a database.
//!
//! A backend is translated completely or not at all, because a changed request could get another answer.

mod database;
mod draft;
mod http;
mod name_column;
mod template;

use self::draft::BackendDraft;
pub(super) use self::draft::{BackendRole, Kind};
use super::super::report::Report;
use super::super::section::Section;
use super::connection::Translated;
use super::context::EmqxContext;
use super::node::Node;
use super::releases::Release;

pub(super) struct Backend {
    pub(super) section: Section,
    /// Whether the request contains `${username}`.
    pub(super) uses_user_name: bool,
    /// Whether this EMQX may refuse the users whose hashes have capital letters.
    pub(super) needs_lower_case_hashes: bool,
}

impl Backend {
    /// Consumes the node, even if it has no translation.
    pub(super) fn translate(
        node: &Node,
        kind: Kind,
        purpose: BackendRole,
        config: &Node,
        context: &EmqxContext<'_>,
        report: &mut Report,
    ) -> Translated<Self> {
        let mut draft = BackendDraft::new(node, kind, purpose, context.paths);
        let translated = match kind {
            Kind::Http => http::translate(&mut draft),
            Kind::Mysql | Kind::Postgres => database::translate_sql(&mut draft),
            Kind::Redis => database::translate_redis(&mut draft),
        };
        let checked = translated.and_then(|()| draft.check(config));
        node.consume();
        checked?;
        draft.lost.iter().for_each(|why| report.warn(&node.place, *why));
        draft.notes.iter().for_each(|why| report.note(&node.place, *why));
        report.note(&node.place, difference_note(kind, purpose));
        let needs_lower_case_hashes =
            draft.has_hexadecimal_hashes && context.earliest_release() < Release::ANY_CASE_HASHES;
        if needs_lower_case_hashes {
            let why = "a user whose hash has capital letters is refused, as in EMQX before 5.8.5. If your EMQX is later, \
                       remove `auth.lower_case_hashes`";
            report.note(&node.place, why);
        }
        let uses_user_name = draft.placeholders.contains("username");
        Ok(Self { section: draft.section, uses_user_name, needs_lower_case_hashes })
    }
}

const fn difference_note(kind: Kind, purpose: BackendRole) -> &'static str {
    match (kind, purpose) {
        (Kind::Http, BackendRole::Login) => {
            "EMQX ignores responses with an error status. In brokerd, 408, 429 and those from 500 on count as an outage"
        }
        (Kind::Http, BackendRole::Topics) => {
            "by default, EMQX skips this source after an error status or during an outage. brokerd denies the request"
        }
        (_, BackendRole::Login) => {
            "brokerd reads only the hash, the salt, the user name, `is_superuser`, `clientid_override` and `attr_NAME` \
             of a user"
        }
        (_, BackendRole::Topics) => "by default, EMQX skips this source during an outage. brokerd denies the request",
    }
}
