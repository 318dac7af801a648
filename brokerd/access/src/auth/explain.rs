//! Explains to operators which rule or source decides an action of a given client.

use std::net::IpAddr;

use brokerd_config::NoMatch;

use super::authorize::Decision;
use super::permissions::AuthzReply;
use super::remedy::Remedy;
use super::user_permissions::RuleOwner;
use super::{Action, CacheView, Check, Identity, Policy, Principal, Verdict};
use crate::identities;

const NO_MATCH: &str = "no rule matches, so access is denied";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthzExplanation {
    pub is_allowed: bool,
    /// The rule that decided; `None` if none matched.
    pub rule: Option<DecidingRule>,
    /// The section of the external source that decided, and its URL or address.
    pub source: Option<(&'static str, String)>,
    pub why: &'static str,
    pub remedy: Option<Remedy>,
    /// Other reasons to refuse this client.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecidingRule {
    pub text: String,
    /// Its line in the ACL file, or its position in the list of its owner.
    pub number: u32,
    pub group: Option<String>,
    /// `client` for a rule of the client id, `user` of the user name, `all` for a rule for everybody, else empty.
    pub of: &'static str,
    pub is_in_file: bool,
}

fn identity(user: &str, address: IpAddr) -> Identity {
    Identity::new(if user.is_empty() { Principal::Anonymous } else { Principal::User(user.into()) }, address)
}

impl Policy {
    /// Explains the result of [`Self::authorize`]. An empty `user` stands for an anonymous client.
    #[must_use]
    pub fn explain(&self, client_id: &str, user: &str, address: IpAddr, action: Action<'_>) -> AuthzExplanation {
        self.explain_check(&Check::new(client_id, &identity(user, address), action), CacheView::default())
    }

    /// Decides as for a packet of this identity, but without the cache of its connection.
    pub async fn explain_request(&self, check: &Check<'_>) -> (Verdict, AuthzExplanation) {
        let client = self.credentials(check.client_id.into(), check.identity, None);
        let decisions = self.collect_replies(check, client, true).await;
        (self.check(check, CacheView::any(&decisions)), self.explain_check(check, CacheView::any(&decisions)))
    }

    /// The identity of a client that an operator describes. An empty `user` stands for an anonymous client.
    #[must_use]
    pub fn simulated_identity(&self, client_id: &str, tenant: &str, user: &str, address: IpAddr) -> Identity {
        let of_id = super::split_client_id(client_id).filter(|_| self.has_separate_ids() && tenant.is_empty());
        let tenant = of_id.map_or(tenant, |(tenant, _)| tenant);
        if tenant.is_empty() {
            return identity(user, address);
        }
        let mut simulated = match user {
            "" => Identity::proven(super::Authenticated::anonymous(&tenant.into()), address),
            _ => identity(&identities::full_name(tenant, user), address),
        };
        if self.has_separate_ids() {
            simulated.give_separate_id(tenant);
        }
        if user.is_empty() { self.with_current_rules(client_id, &simulated) } else { simulated }
    }

    /// Why a check fails, in one line.
    #[must_use]
    pub fn cause(&self, check: &Check<'_>, known: CacheView<'_>) -> String {
        let cause = match self.explain_decision(check, known) {
            AuthzExplanation { source: Some((section, _)), why, .. } => format!("`{section}` {why}"),
            AuthzExplanation { rule: Some(DecidingRule { is_in_file: true, number, .. }), .. } => {
                format!("line {number} of `auth.acl_file` denies it")
            }
            AuthzExplanation { rule: Some(_), .. } => "a rule of the user database denies it".into(),
            AuthzExplanation { why: NO_MATCH, .. } => format!("{NO_MATCH}: {}", self.missing_rule(check)),
            AuthzExplanation { why, .. } => why.into(),
        };
        self.note_about_original(check, known).map(|note| format!("{note}: {cause}")).unwrap_or(cause)
    }

    fn explain_decision(&self, check: &Check<'_>, known: CacheView<'_>) -> AuthzExplanation {
        self.decide(check, known, |decided| {
            let explained = explain(&decided, self.permissions.config.no_match);
            let why = match (decided, self.login_acl_verdict(check)) {
                (Decision::Unmatched { is_allowed: false }, Some(false)) => "the `acl` of its token or login denies it",
                (Decision::Unmatched { is_allowed: false }, Some(true)) => {
                    "no rule matches, and the `acl` of its token or login grants nothing without `authz.trust_login`"
                }
                (Decision::Unmatched { is_allowed: true }, Some(true)) => "the `acl` of its token or login allows it",
                (Decision::System, _) if self.forges_certificate(check) => super::sparkplug_certificates::RESERVED,
                _ => explained.why,
            };
            AuthzExplanation { why, ..explained }
        })
    }

    fn explain_check(&self, check: &Check<'_>, known: CacheView<'_>) -> AuthzExplanation {
        let Check { client_id, identity, .. } = *check;
        let mut explained = self.explain_decision(check, known);
        explained.remedy = (!explained.is_allowed).then(|| self.remedy_for(check, known));
        explained.notes.extend(self.note_about_original(check, known));
        if !self.knows(&identity.principal) {
            explained.notes.push("this user does not exist or is disabled, and cannot log in".into());
        }
        if !self.has_users() && identity.principal.name().is_some() {
            explained.notes.push("no source of logins verifies user names, so every real client is anonymous".into());
        }
        if self.is_login_unknown(identity) {
            let note =
                "the `acl` and groups of a token or login are left out: name a connected client with --client-id";
            explained.notes.push(note.into());
        }
        if !self.has_all_placeholders(identity) && self.has_authorizers() {
            let note =
                "the source was asked without the values of a connection: name a connected client with --client-id";
            explained.notes.push(note.into());
        }
        explained.notes.extend(self.ban_of_client(client_id, identity).map(|ban| format!("banned: {ban}")));
        explained
    }
}

fn explain(decided: &Decision<'_>, no_match: NoMatch) -> AuthzExplanation {
    let mut explained =
        AuthzExplanation { is_allowed: decided.verdict() == Verdict::Allow, ..AuthzExplanation::default() };
    if let Decision::External { source, .. } | Decision::Unknown(source, _) = decided {
        explained.source = Some((source.backend.section(), source.backend.settings.place()));
    }
    explained.why = match decided {
        Decision::System => "only nodes can publish below `$SYS` and `$presence`, or use `$rule`",
        Decision::NoRules => "no rules exist: `auth.acl_file` and `auth.identities` are not set",
        Decision::Login => "the login of the client allows it",
        Decision::Superuser => "the user is in `authz.superusers`",
        Decision::Unknown(..) => "was not asked",
        Decision::External { answer: AuthzReply::Failed(why) | AuthzReply::Unclear(why), .. } => {
            explained.notes.push(format!("that is because of an error: {why}"));
            "has not decided"
        }
        Decision::External { answer: AuthzReply::Unsendable, .. } => {
            "was not asked, because a value cannot be sent to it"
        }
        Decision::External { is_allowed: true, .. } => "allows it",
        Decision::External { is_allowed: false, .. } => "denies it",
        Decision::Unmatched { is_allowed: false } => NO_MATCH,
        Decision::Unmatched { .. } if no_match == NoMatch::Allow => "no rule matches, and `authz.no_match` is allow",
        Decision::Unmatched { .. } => "no rule applies to this user, and `auth.unrestricted_users` is on",
        Decision::Matched(whose, rule) => {
            let group = if let Some(RuleOwner::Group(name)) = whose { Some(name.to_string()) } else { None };
            let of = match whose {
                Some(RuleOwner::Client) => "client",
                Some(RuleOwner::UserName) => "user",
                Some(RuleOwner::Everybody) => identities::EVERYBODY,
                Some(RuleOwner::Group(_) | RuleOwner::User) | None => "",
            };
            let (text, number) = (rule.to_string(), rule.line());
            explained.rule = Some(DecidingRule { text, number, group, of, is_in_file: whose.is_none() });
            ""
        }
    };
    explained
}
