//! The only place that decides what a client may do. It can also name the rule that decided.

use std::net::IpAddr;

use super::acl::{Rule, Subject};
use super::remedy::Remedy;
use super::rights::{Rights, Whose};
use super::{Action, Identity, Principal, Rules};
use crate::identities::{self, plain};

pub(super) enum Decided<'r> {
    /// Only nodes publish to `$SYS` and `$rule`, and to `$presence` if `mqtt.presence` is on. Only bridges read `$rule`.
    System,
    /// There are no rules.
    Free,
    /// This rule decided. Without an owner, it belongs to the ACL file.
    By(Option<&'r Whose>, &'r Rule),
    Unmatched {
        is_allowed: bool,
    },
}

impl Decided<'_> {
    const fn is_allowed(&self) -> bool {
        match self {
            Self::System => false,
            Self::Free => true,
            Self::By(_, rule) => rule.allows(),
            Self::Unmatched { is_allowed } => *is_allowed,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explained {
    pub is_allowed: bool,
    /// The rule that decided; `None` if none matched.
    pub rule: Option<Deciding>,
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

impl Rules {
    #[must_use]
    pub fn authorize(&self, client_id: &str, identity: &Identity, action: Action<'_>) -> bool {
        self.decide(client_id, identity, action, |decided| decided.is_allowed())
    }

    /// Explains the answer of [`Self::authorize`]. An empty `user` stands for an anonymous client.
    #[must_use]
    pub fn explain(&self, client_id: &str, user: &str, address: IpAddr, action: Action<'_>) -> Explained {
        let principal = if user.is_empty() { Principal::Anonymous } else { Principal::User(user.into()) };
        let identity = Identity::new(principal, address);
        let mut explained = self.decide(client_id, &identity, action, explain);
        explained.remedy = (!explained.is_allowed).then(|| self.remedy(client_id, &identity, action));
        if !self.knows(&identity.principal) {
            explained.notes.push("this user does not exist or is disabled, and cannot log in".into());
        }
        let ban = self.ban_of(address, client_id, (!user.is_empty()).then_some(user));
        explained.notes.extend(ban.map(|ban| format!("banned: {ban}")));
        explained
    }

    pub(super) fn decide<T>(
        &self,
        client_id: &str,
        identity: &Identity,
        action: Action<'_>,
        say: impl Fn(Decided<'_>) -> T + Copy,
    ) -> T {
        if let Action::Subscribe(filter) = action {
            let plain = mqtt::topic::parse_share_or_queue(filter).map_or(filter, |(_, inner)| inner);
            if plain.split('/').next() == Some("$rule") && !identity.principal.is_bridge() {
                return say(Decided::System);
            }
            let refused = |decided: Decided<'_>| match decided {
                Decided::By(_, rule) if !rule.allows() => Some(say(decided)),
                _ => None, // no rule forbids receiving any of it
            };
            if let Some(said) = self.look_up(client_id, identity, Action::Receive(filter), refused) {
                return said;
            }
        }
        self.look_up(client_id, identity, action, say)
    }

    /// Whether only nodes publish to this topic.
    #[inline]
    fn is_of_nodes(&self, topic: &str) -> bool {
        topic.starts_with('$')
            && match topic.split('/').next() {
                Some("$SYS" | "$rule") => true,
                Some("$presence") => self.has_presence,
                _ => false,
            }
    }

    fn look_up<T>(
        &self,
        client_id: &str,
        identity: &Identity,
        action: Action<'_>,
        say: impl FnOnce(Decided<'_>) -> T,
    ) -> T {
        let action = match action {
            // The rules for the final topic apply to a delayed message.
            Action::Publish(topic) => Action::Publish(mqtt::topic::parse_delayed(topic).map_or(topic, |it| it.1)),
            Action::Subscribe(_) | Action::Receive(_) => action,
        };
        if matches!(action, Action::Publish(topic) if self.is_of_nodes(topic)) {
            return say(Decided::System);
        }
        if self.has_outsiders && identity.exceeds_claim(client_id, action) {
            return say(Decided::Unmatched { is_allowed: false });
        }
        if self.acl.is_none() && self.table.is_none() || identity.principal.is_bridge() {
            return say(Decided::Free);
        }
        let user = identity.principal.full_name();
        let subject = Subject { client_id, user, ip: identity.ip() };
        if let Some(rule) = self.acl.as_ref().and_then(|acl| acl.deciding(&subject, action)) {
            return say(Decided::By(None, rule));
        }
        let Some(table) = &self.table else { return say(Decided::Unmatched { is_allowed: false }) };
        // The ACL file was checked with the full name, so it never matches users of a tenant. Rules of the table belong
        // to a tenant, and contain plain names.
        let subject = Subject { user: user.map(plain), ..subject };
        let by = |rights: Option<&Rights>| match rights.and_then(|rights| rights.deciding(&subject, action)) {
            Some(Some((whose, rule))) => say(Decided::By(Some(whose), rule)),
            Some(None) => say(Decided::Unmatched { is_allowed: false }),
            None => say(Decided::Unmatched { is_allowed: self.acl.is_none() }),
        };
        match &identity.proof {
            Some(proof) => by(proof.rights.as_ref()),
            None => {
                let is_here = user.is_some_and(|name| !self.is_in_file(name));
                by(table.rights_as(client_id, user, is_here).as_ref())
            }
        }
    }
}

fn explain(decided: Decided<'_>) -> Explained {
    let is_allowed = decided.is_allowed();
    let (rule, why) = match decided {
        Decided::System => (None, "only nodes can publish below `$SYS` and `$presence`, or use `$rule`"),
        Decided::Free => (None, "no rules exist: `auth.acl_file` and `auth.identities` are not set"),
        Decided::Unmatched { is_allowed: false } => (None, "no rule matches, so access is denied"),
        Decided::Unmatched { is_allowed: true } => {
            (None, "no rule applies to this client, its user or the user's groups, so access is allowed")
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
            (Some(Deciding { text, number, group, of, is_in_file: whose.is_none() }), "")
        }
    };
    Explained { is_allowed, rule, why, ..Explained::default() }
}

#[cfg(test)]
mod tests;
