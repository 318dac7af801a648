//! Tells operators which rule or source decides about a client that they describe.

use std::net::IpAddr;

use super::authorize::Decided;
use super::permissions::Answer;
use super::remedy::Remedy;
use super::rights::Whose;
use super::{Action, Check, Identity, Known, Principal, Rules, Verdict};
use crate::config::NoMatch;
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
    /// Other reasons that keep this client out.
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
    /// Explains the answer of [`Self::authorize`]. An empty `user` stands for an anonymous client.
    #[must_use]
    pub fn explain(&self, client_id: &str, user: &str, address: IpAddr, action: Action<'_>) -> Explained {
        self.explain_check(&Check::new(client_id, &identity(user, address), action), Known::default())
    }

    /// Like [`Self::explain`], but asks the external sources.
    pub async fn explain_all(&self, client_id: &str, user: &str, address: IpAddr, action: Action<'_>) -> Explained {
        let identity = identity(user, address);
        let check = Check::new(client_id, &identity, action);
        let decisions = self.ask_about(&check, self.credentials(client_id.into(), &identity, None)).await;
        self.explain_check(&check, Known::any(&decisions))
    }

    fn explain_check(&self, check: &Check<'_>, known: Known<'_>) -> Explained {
        let Check { client_id, identity, .. } = *check;
        let mut explained = self.decide(check, known, |decided| explain(&decided, self.permissions.config.no_match));
        explained.remedy = (!explained.is_allowed).then(|| self.remedy_for(check, known));
        if !self.knows(&identity.principal) {
            explained.notes.push("this user does not exist or is disabled, and cannot log in".into());
        }
        let ban = self.ban_of(identity.ip(), client_id, identity.principal.full_name());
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
        Decided::External { answer: Answer::Failed(why), .. } => {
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
