//! Features that brokerd applies, but that early releases of EMQX ignore. A client could gain a permission by them. Most
//! are in tokens, answers and rows, which the migration cannot see, so only the operator can rule them out.

use super::super::report::{Location, Remark, Report};
use super::super::section::Section;
use super::authentication::Authentication;
use super::authorization::Authorization;
use super::backends::Kind;
use super::context::EmqxContext;
use super::jwt;
use super::releases::{Release, Releases, Since};

const CONFIRM: &str = "If no client gains a permission by this, pass --allow-later-features";
const NAME_THE_RELEASE: &str = "To check your release, name the archive, or pass it in --emqx-version";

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
    trigger: Trigger,
}

/// Who brings a difference about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    /// A setting, token, answer or row of the operator asks for the feature, which suggests a release that has it.
    Operator,
    /// Any client, so the release must be sure to have the feature.
    Client,
}

/// The releases are from EMQX's changelogs.
const FEATURES: [Feature; 12] = [
    Feature {
        since: Since(&[Release([5, 1, 1])]),
        lack: "reads rules and the answers of backends differently in many details",
        is_possible: |it| it.permissions.has_file || it.backends().next().is_some() || it.has_login(jwt::NAME),
        trigger: Trigger::Operator,
    },
    Feature {
        since: Since(&[Release([5, 5, 0])]),
        lack: "ignores a list in the claim `acl`",
        is_possible: |it| it.has_login(jwt::NAME),
        trigger: Trigger::Operator,
    },
    Feature {
        since: Since(&[Release([5, 6, 0])]),
        lack: "may read the `eq ` before a topic in acl.conf as plain text",
        is_possible: |it| it.permissions.has_eq_prefix,
        trigger: Trigger::Operator,
    },
    Feature {
        since: Since(&[Release([5, 7, 0])]),
        lack: "ignores `client_attrs` in a token or an HTTP answer",
        is_possible: |it| it.has_login(jwt::NAME) || it.has_login(Kind::Http.name()),
        trigger: Trigger::Operator,
    },
    Feature {
        since: Since(&[Release([5, 7, 1])]),
        lack: "sends `${access}` as plain text",
        is_possible: |it| it.sends("${access}"),
        trigger: Trigger::Operator,
    },
    Feature {
        since: Since(&[Release([5, 8, 0])]),
        lack: "ignores `acl` in the answer of an HTTP authenticator",
        is_possible: |it| it.has_login(Kind::Http.name()),
        trigger: Trigger::Operator,
    },
    Feature {
        since: Since(&[Release([5, 8, 2])]),
        lack: "may not know `pub`, `sub`, `${zone}` and `${cert_common_name}` in the rules of a database",
        is_possible: |it| it.permissions.backends.iter().any(|backend| backend.name != Kind::Http.name()),
        trigger: Trigger::Operator,
    },
    Feature {
        since: Since(&[Release([5, 8, 2])]),
        lack: "sends `${zone}` as plain text",
        is_possible: |it| it.sends("${zone}"),
        trigger: Trigger::Operator,
    },
    Feature {
        since: Since(&[Release([5, 8, 4])]),
        lack: "does not read base.hocon",
        is_possible: |it| it.has_base_file,
        trigger: Trigger::Operator,
    },
    Feature {
        since: Since(&[Release([5, 8, 5])]),
        lack: "sends the placeholders in HTTP headers as plain text",
        is_possible: |it| it.backends().any(|backend| backend.key_uses("headers", "${")),
        trigger: Trigger::Operator,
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
        trigger: Trigger::Client,
    },
    Feature {
        since: Since(&[Release([6, 0, 4]), Release([6, 1, 5]), Release([6, 2, 4])]),
        lack: "sends no value for `${peername}` and `${peerport}`",
        is_possible: |it| it.sends("${peername}") || it.sends("${peerport}"),
        trigger: Trigger::Operator,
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
    let (mut reasons, mut assumed) = (Vec::new(), Vec::new());
    for feature in FEATURES.iter().filter(|feature| (feature.is_possible)(translation)) {
        let Feature { since, lack, trigger, .. } = feature;
        let find = |is_it: fn(Releases, &Since) -> bool| context.releases.iter().find(|it| is_it(**it, since));
        if let Some(releases) = find(Releases::none_has) {
            reasons.push(format!("unlike brokerd, EMQX {releases} {lack}"));
        } else if let Some(releases) = find(|releases, since| !releases.all_have(since)) {
            match trigger {
                Trigger::Client => reasons.push(format!("unlike brokerd, an early EMQX {releases} {lack}")),
                Trigger::Operator => assumed.push(feature),
            }
        }
    }
    // The first feature concerns nearly all installations, so alone it would be noise.
    if assumed.iter().any(|feature| feature.lack != FEATURES[0].lack) {
        let all: Vec<_> = assumed.iter().map(|it| format!("EMQX before {} {}", it.since, it.lack)).collect();
        let start = "the exact release of EMQX is not known, so brokerd applies what your settings, tokens and backends ask for";
        report.note(top, format!("{start}. {}. {NAME_THE_RELEASE}", all.join(". ")));
    }
    if context.allows_later_features {
        reasons.into_iter().for_each(|why| report.note(top, why));
        return Vec::new();
    }
    let is_exact = context.releases.iter().all(|releases| releases.is_exact());
    let remedy = if is_exact { CONFIRM.to_owned() } else { format!("{NAME_THE_RELEASE}. {CONFIRM}") };
    reasons.into_iter().map(|why| Remark::at(top, format!("{why}. {remedy}"))).collect()
}
