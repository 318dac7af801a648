//! Features that brokerd applies, but that early releases of EMQX ignore. A client could gain a permission by them. Most
//! are in tokens, answers and rows, which the migration cannot see, so only the operator can rule them out.

use super::super::report::{Location, Remark, Report};
use super::super::section::Section;
use super::authentication::Authentication;
use super::authorization::Authorization;
use super::backends::Kind;
use super::context::{EmqxContext, Release, Since};
use super::jwt;

const FLAG: &str = "--allow-later-features";

/// What the migration has translated.
pub(super) struct Translation<'a> {
    pub(super) logins: &'a Authentication<'a>,
    pub(super) permissions: &'a Authorization,
    pub(super) has_base_file: bool,
}

struct Feature {
    since: Since,
    /// Completes "EMQX 5.4.1 ...".
    lack: &'static str,
    is_possible: fn(&Translation<'_>) -> bool,
}

/// The releases are from EMQX's changelogs.
const FEATURES: [Feature; 13] = [
    Feature {
        since: Since(&[Release([5, 1, 1])]),
        lack: "reads rules and the answers of backends differently in many details",
        is_possible: |it| it.backends().next().is_some() || it.has_login(jwt::NAME),
    },
    Feature {
        since: Since(&[Release([5, 5, 0])]),
        lack: "ignores a list in the claim `acl`",
        is_possible: |it| it.has_login(jwt::NAME),
    },
    Feature {
        since: Since(&[Release([5, 6, 0])]),
        lack: "may read the `eq ` before a topic in acl.conf as plain text",
        is_possible: |it| it.permissions.has_eq_prefix,
    },
    Feature {
        since: Since(&[Release([5, 7, 0])]),
        lack: "ignores `client_attrs` in a token or an HTTP answer",
        is_possible: |it| it.has_login(jwt::NAME) || it.has_login(Kind::Http.name()),
    },
    Feature {
        since: Since(&[Release([5, 7, 1])]),
        lack: "sends `${access}` as plain text",
        is_possible: |it| it.sends("${access}"),
    },
    Feature {
        since: Since(&[Release([5, 8, 0])]),
        lack: "ignores `acl` in the answer of an HTTP authenticator",
        is_possible: |it| it.has_login(Kind::Http.name()),
    },
    Feature {
        since: Since(&[Release([5, 8, 0])]),
        lack: "refuses a token whose `iat` is in the future",
        is_possible: |it| it.has_login(jwt::NAME),
    },
    Feature {
        since: Since(&[Release([5, 8, 2])]),
        lack: "may not know `pub`, `sub`, `${zone}` and `${cert_common_name}` in the rules of a database",
        is_possible: |it| it.permissions.backends.iter().any(|backend| backend.name != Kind::Http.name()),
    },
    Feature {
        since: Since(&[Release([5, 8, 2])]),
        lack: "sends `${zone}` as plain text",
        is_possible: |it| it.sends("${zone}"),
    },
    Feature {
        since: Since(&[Release([5, 8, 4])]),
        lack: "does not read base.hocon",
        is_possible: |it| it.has_base_file,
    },
    Feature {
        since: Since(&[Release([5, 8, 5])]),
        lack: "sends the placeholders in HTTP headers as plain text",
        is_possible: |it| it.backends().any(|backend| backend.key_uses("headers", "${")),
    },
    Feature {
        since: Since(&[
            Release([5, 8, 10]),
            Release([5, 10, 4]),
            Release([6, 0, 3]),
            Release([6, 1, 2]),
            Release([6, 2, 1]),
        ]),
        lack: "refuses a client without a password at a database, and does not ask the HTTP service after it",
        is_possible: |it| it.logins.has_http_after_database(),
    },
    Feature {
        since: Since(&[Release([6, 0, 4]), Release([6, 1, 5]), Release([6, 2, 4])]),
        lack: "sends no value for `${peername}` and `${peerport}`",
        is_possible: |it| it.sends("${peername}") || it.sends("${peerport}"),
    },
];

impl Translation<'_> {
    fn backends(&self) -> impl Iterator<Item = &Section> {
        self.logins.backends().iter().chain(&self.permissions.backends)
    }

    fn has_login(&self, source: &str) -> bool {
        self.logins.has_source(source)
    }

    fn sends(&self, placeholder: &str) -> bool {
        self.backends().any(|backend| backend.uses(placeholder))
    }
}

/// Returns the reasons to close all listeners.
pub(super) fn check(
    translation: &Translation<'_>,
    context: &EmqxContext<'_>,
    top: &Location,
    report: &mut Report,
) -> Vec<Remark> {
    let mut lacking = FEATURES.iter().filter(|it| !it.since.includes(context.release) && (it.is_possible)(translation));
    let Some(release) = context.exact_release else {
        if let Some(Feature { since, lack, .. }) = lacking.next_back() {
            let why = format!(
                "the release of EMQX is not known, and brokerd behaves like the latest. EMQX before {since} {lack}. To \
                 check all such differences, name the archive, or pass the release in --emqx-version"
            );
            report.note(top, why);
        }
        return Vec::new();
    };
    let differences = lacking.map(|it| format!("unlike brokerd, EMQX {release} {}", it.lack));
    if context.allows_later_features {
        differences.for_each(|why| report.note(top, why));
        return Vec::new();
    }
    differences
        .map(|why| Remark::at(top, format!("{why}. If no client gains a permission by this, pass {FLAG}")))
        .collect()
}
