//! The only place that decides what a client may do. It can also name the rule that decided.

use std::net::Ipv4Addr;

use brokerd_config::NoMatch;

use super::acl::{Rule, Subject};
use super::backend::Topic;
use super::permissions::{Answer, External, Known, Question, Source};
use super::rights::Whose;
use super::{Action, Identity, Principal, Rules};
use crate::identities::plain;

/// What a client wants to do. Only external sources look at `qos` and `retain`.
#[derive(Clone, Copy)]
pub struct Check<'a> {
    pub client_id: &'a str,
    pub identity: &'a Identity,
    pub action: Action<'a>,
    pub qos: u8,
    pub retain: bool,
}

impl<'a> Check<'a> {
    #[must_use]
    pub const fn new(client_id: &'a str, identity: &'a Identity, action: Action<'a>) -> Self {
        Self { client_id, identity, action, qos: 0, retain: false }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    Allow,
    #[default]
    Deny,
    /// An external source has not answered.
    Failed,
    /// An external source must be queried first: see [`Policy::question`].
    Unknown,
}

pub(super) enum Decided<'r> {
    /// Only nodes publish to `$SYS` and `$rule`, and to `$presence` if `mqtt.presence` is on. Only bridges read `$rule`.
    System,
    Free,
    /// The client's login grants access, with `authz.trust_login`.
    Login,
    /// This rule decided. Without an owner, it belongs to the ACL file.
    By(Option<&'r Whose>, &'r Rule),
    External {
        source: &'r External,
        answer: &'r Answer,
        is_allowed: bool,
    },
    Unknown(&'r External, Topic<'r>),
    Unmatched {
        is_allowed: bool,
    },
}

impl Decided<'_> {
    pub(super) const fn verdict(&self) -> Verdict {
        let is_allowed = match self {
            Self::External { answer: Answer::Failed(_) | Answer::Unclear(_), .. } => return Verdict::Failed,
            Self::Unknown(..) => return Verdict::Unknown,
            Self::System => false,
            Self::Free | Self::Login => true,
            Self::By(_, rule) => rule.allows(),
            Self::External { is_allowed, .. } | Self::Unmatched { is_allowed } => *is_allowed,
        };
        if is_allowed { Verdict::Allow } else { Verdict::Deny }
    }
}

impl Rules {
    /// Denies an action that only an external source could allow.
    #[must_use]
    pub fn authorize(&self, client_id: &str, identity: &Identity, action: Action<'_>) -> bool {
        self.check(&Check::new(client_id, identity, action), Known::default()) == Verdict::Allow
    }

    #[inline]
    #[must_use]
    pub fn check(&self, check: &Check<'_>, known: Known<'_>) -> Verdict {
        self.decide(check, known, |decided| decided.verdict())
    }

    /// The next query for an external source; `None` unless the verdict is [`Verdict::Unknown`].
    #[must_use]
    pub fn question(&self, check: &Check<'_>, known: Known<'_>) -> Option<Question> {
        self.decide(check, known, |decided| match decided {
            Decided::Unknown(source, topic) => Some(Question::new(source, topic)),
            _ => None,
        })
    }

    /// Rechecks an action that was allowed earlier, such as a subscription or a will. The action is not revoked if a
    /// source's response is missing, or if the client logged in before a restart or on another node.
    #[must_use]
    pub fn check_again(&self, check: &Check<'_>, known: Known<'_>) -> Verdict {
        self.decide(check, known, |decided| match decided.verdict() {
            Verdict::Deny if self.login_may_overrule(&decided, check) => Verdict::Unknown,
            verdict => verdict,
        })
    }

    /// Whether an external source may have accepted the client, but this node has no record of that login.
    pub(super) fn lacks_login(&self, identity: &Identity) -> bool {
        let is_external = match identity.principal.full_name() {
            Some(name) => self.has_outsiders && !self.is_here(name),
            None => self.has_login_backends(),
        };
        identity.proof.is_none() && is_external
    }

    /// Whether clients that log in by token or backend get every topic, only because no restriction is configured.
    #[must_use]
    pub fn leaves_external_clients_unrestricted(&self) -> bool {
        // No user has this name, and no rule has a reason to name this topic.
        let identity = Identity::new(Principal::User("\u{1}".into()), Ipv4Addr::UNSPECIFIED.into());
        let is_open = |decided: Decided<'_>| matches!(decided, Decided::Free | Decided::Unmatched { is_allowed: true });
        self.has_outsiders
            && self.permissions.config.no_match == NoMatch::Auto
            && self.decide(&Check::new("", &identity, Action::Publish("\u{1}")), Known::default(), is_open)
    }

    pub(super) fn decide<T>(&self, check: &Check<'_>, known: Known<'_>, say: impl Fn(Decided<'_>) -> T + Copy) -> T {
        if let Action::Subscribe(filter) = check.action {
            let plain = mqtt::topic::parse_share_or_queue(filter).map_or(filter, |(_, inner)| inner);
            if plain.split('/').next() == Some("$rule") && !check.identity.principal.is_bridge() {
                return say(Decided::System);
            }
            let refused = |decided: Decided<'_>| match decided {
                Decided::By(_, rule) if !rule.allows() => Some(say(decided)),
                _ => None, // no rule forbids receiving these topics
            };
            if let Some(said) = self.look_up(check, Action::Receive(filter), known, refused) {
                return said;
            }
        }
        self.look_up(check, check.action, known, say)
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

    #[inline]
    fn look_up<'a, T>(
        &self,
        check: &Check<'a>,
        action: Action<'a>,
        known: Known<'_>,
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
        if !self.restricts_subscribers() || check.identity.principal.is_bridge() {
            return say(Decided::Free);
        }
        self.ask_sources(check, action, known, say)
    }

    fn ask_sources<'a, T>(
        &self,
        check: &Check<'a>,
        action: Action<'a>,
        known: Known<'_>,
        say: impl FnOnce(Decided<'_>) -> T,
    ) -> T {
        let (Check { client_id, identity, .. }, config) = (*check, &self.permissions.config);
        let claim = if self.has_outsiders { identity.claim(client_id, action) } else { None };
        if config.trust_login && (claim == Some(true) || identity.statement().is_some_and(|it| it.is_superuser)) {
            return say(Decided::Login);
        }
        if claim == Some(false) {
            return say(Decided::Unmatched { is_allowed: false });
        }
        let user = identity.principal.full_name();
        let subject = Subject { client_id, user, ip: identity.ip() };
        let mut has_rules = self.acl.is_some() || self.permissions.has_backends;
        for source in &self.permissions.order {
            match (source, &self.acl, &self.table) {
                (Source::File, Some(acl), _) => {
                    if let Some(rule) = acl.deciding(&subject, action) {
                        return say(Decided::By(None, rule));
                    }
                }
                (Source::Identities, _, Some(table)) => {
                    let looked_up;
                    let rights = if let Some(proof) = &identity.proof {
                        &proof.rights
                    } else {
                        looked_up = table.rights_as(client_id, user, user.is_some_and(|name| !self.is_in_file(name)));
                        &looked_up
                    };
                    // The ACL file is checked with the full name, so it never matches users of a tenant. Rules of the
                    // table belong to a tenant, and contain plain names.
                    let subject = Subject { user: user.map(plain), ..subject };
                    match rights.as_ref().and_then(|rights| rights.deciding(&subject, action)) {
                        Some(Some((whose, rule))) => return say(Decided::By(Some(whose), rule)),
                        found => has_rules |= found.is_some(),
                    }
                }
                (Source::External(source), ..) => {
                    let Some(topic) = check.topic(action) else { continue };
                    let Some(answer) = known.answer(source, topic) else { return say(Decided::Unknown(source, topic)) };
                    if let Some(is_allowed) = answer.allows(topic) {
                        return say(Decided::External { source, answer, is_allowed });
                    }
                }
                (Source::File | Source::Identities, ..) => {}
            }
        }
        let is_external = || identity.statement().is_some() || self.lacks_login(identity);
        let is_allowed = match config.no_match {
            NoMatch::Auto if !has_rules && self.table.is_none() => return say(Decided::Free),
            NoMatch::Auto => !has_rules,
            NoMatch::DenyExternal => !has_rules && (claim == Some(true) || !is_external()),
            NoMatch::Deny => false,
            NoMatch::Allow => true,
        };
        say(Decided::Unmatched { is_allowed })
    }
}

#[cfg(test)]
mod tests;
