//! Explains to operators which rule or source decides an action of a given client.

use std::net::IpAddr;

use brokerd_config::NoMatch;

use super::authorize::Decided;
use super::permissions::Answer;
use super::remedy::Remedy;
use super::rights::Whose;
use super::{Action, Check, Identity, Known, Principal, Rules, Verdict};
use crate::identities;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explained {
    pub is_allowed: bool,
    /// The rule that decided; `None` if none matched.
    pub rule: Option<Deciding>,
    /// The section of the external source that decided, and its URL or address.
    pub source: Option<(&'static str, String)>,
    pub why: &'static str,
    pub remedy: Option<Remedy>,
    /// Other reasons to refuse this client.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deciding {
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

impl Rules {
    /// Explains the result of [`Self::authorize`]. An empty `user` stands for an anonymous client.
    #[must_use]
    pub fn explain(&self, client_id: &str, user: &str, address: IpAddr, action: Action<'_>) -> Explained {
        self.explain_check(&Check::new(client_id, &identity(user, address), action), Known::default())
    }

    /// Like [`Self::explain`], but queries the external sources.
    pub async fn explain_all(&self, client_id: &str, user: &str, address: IpAddr, action: Action<'_>) -> Explained {
        let identity = identity(user, address);
        self.explain_request(&Check::new(client_id, &identity, action)).await.1
    }

    /// Decides as for a packet of this identity, but without the cache of its connection.
    pub async fn explain_request(&self, check: &Check<'_>) -> (Verdict, Explained) {
        let client = self.credentials(check.client_id.into(), check.identity, None);
        let decisions = self.collect_answers(check, client, true).await;
        (self.check(check, Known::any(&decisions)), self.explain_check(check, Known::any(&decisions)))
    }

    /// The identity of a client that an operator describes. An empty `user` stands for an anonymous client.
    #[must_use]
    pub fn described(&self, client_id: &str, tenant: &str, user: &str, address: IpAddr) -> Identity {
        if user.is_empty() && !tenant.is_empty() {
            return self.renewed(client_id, &Identity::proven(super::Proven::anonymous(&tenant.into()), address));
        }
        identity(&identities::known_as(tenant, user), address)
    }

    /// Why a check fails, in one line.
    #[must_use]
    pub fn cause(&self, check: &Check<'_>, known: Known<'_>) -> String {
        match self.explain_decision(check, known) {
            Explained { source: Some((section, _)), why, .. } => format!("`{section}` {why}"),
            Explained { rule: Some(Deciding { is_in_file: true, number, .. }), .. } => {
                format!("line {number} of `auth.acl_file` denies it")
            }
            Explained { rule: Some(_), .. } => "a rule of the user database denies it".into(),
            Explained { why, .. } => why.into(),
        }
    }

    fn explain_decision(&self, check: &Check<'_>, known: Known<'_>) -> Explained {
        self.decide(check, known, |decided| {
            let explained = explain(&decided, self.permissions.config.no_match);
            let why = match (decided, check.identity.claim(check.client_id, check.action)) {
                (Decided::Unmatched { is_allowed: false }, Some(false)) => "the `acl` of its token or login denies it",
                (Decided::Unmatched { is_allowed: false }, Some(true)) => {
                    "no rule matches, and the `acl` of its token or login grants nothing without `authz.trust_login`"
                }
                _ => explained.why,
            };
            Explained { why, ..explained }
        })
    }

    fn explain_check(&self, check: &Check<'_>, known: Known<'_>) -> Explained {
        let Check { client_id, identity, .. } = *check;
        let mut explained = self.explain_decision(check, known);
        explained.remedy = (!explained.is_allowed).then(|| self.remedy_for(check, known));
        if !self.knows(&identity.principal) {
            explained.notes.push("this user does not exist or is disabled, and cannot log in".into());
        }
        if self.lacks_login(identity) {
            let note =
                "the `acl` and groups of a token or login are left out: name a connected client with --client-id";
            explained.notes.push(note.into());
        }
        if !self.can_describe(identity) && self.has_authorizers() {
            let note =
                "the source was asked without the values of a connection: name a connected client with --client-id";
            explained.notes.push(note.into());
        }
        let user = identity.principal.name();
        let ban = self.ban_of(identity.ip(), client_id, user);
        let ban = ban.or_else(|| self.ban_of_tenant(identity.tenant(), client_id, user));
        explained.notes.extend(ban.map(|ban| format!("banned: {ban}")));
        explained
    }
}

fn explain(decided: &Decided<'_>, no_match: NoMatch) -> Explained {
    let mut explained = Explained { is_allowed: decided.verdict() == Verdict::Allow, ..Explained::default() };
    if let Decided::External { source, .. } | Decided::Unknown(source, _) = decided {
        explained.source = Some((source.backend.section(), source.backend.settings.place()));
    }
    explained.why = match decided {
        Decided::System => "only nodes can publish below `$SYS` and `$presence`, or use `$rule`",
        Decided::Free => "no rules exist: `auth.acl_file` and `auth.identities` are not set",
        Decided::Login => "the login of the client allows it",
        Decided::Unknown(..) => "was not asked",
        Decided::External { answer: Answer::Failed(why) | Answer::Unclear(why), .. } => {
            explained.notes.push(format!("that is because of an error: {why}"));
            "has not decided"
        }
        Decided::External { answer: Answer::Unsendable, .. } => "was not asked, because a value cannot be sent to it",
        Decided::External { is_allowed: true, .. } => "allows it",
        Decided::External { is_allowed: false, .. } => "denies it",
        Decided::Unmatched { is_allowed: false } => "no rule matches, so access is denied",
        Decided::Unmatched { .. } if no_match == NoMatch::Allow => "no rule matches, and `authz.no_match` is allow",
        Decided::Unmatched { .. } => {
            "no rule applies to this client, its user or the user's groups, so access is allowed"
        }
        Decided::By(whose, rule) => {
            let group = if let Some(Whose::Group(name)) = whose { Some(name.to_string()) } else { None };
            let of = match whose {
                Some(Whose::Client) => "client",
                Some(Whose::UserName) => "user",
                Some(Whose::Everybody) => identities::EVERYBODY,
                Some(Whose::Group(_) | Whose::Own) | None => "",
            };
            let (text, number) = (rule.to_string(), rule.line());
            explained.rule = Some(Deciding { text, number, group, of, is_in_file: whose.is_none() });
            ""
        }
    };
    explained
}
