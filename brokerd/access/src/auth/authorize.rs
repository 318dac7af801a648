//! The only place that decides what a client may do. It can also name the rule that decided.

use brokerd_config::NoMatch;
use mqtt::mountpoint::unmount_filter;

use super::acl::{Rule, Subject, topic_of};
use super::backend::TopicAccess;
use super::permissions::{AuthzQuery, AuthzReply, CacheView, ExternalSource, Source};
use super::user_permissions::RuleOwner;
use super::{Action, Identity, Policy};
use crate::identities::plain_name;

/// What a client wants to do. Only external sources and the rules of a login look at `qos` and `retain`.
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

pub(super) enum Decision<'r> {
    /// Only nodes publish to `$SYS` and `$rule`, and to `$presence` if `mqtt.presence` is on. Only bridges read `$rule`.
    /// With `sparkplug.aware`, only nodes publish certificates.
    System,
    NoRules,
    /// The client's login grants access, with `authz.trust_login`.
    Login,
    /// The user is in `authz.superusers`.
    Superuser,
    /// This rule decided. Without an owner, it belongs to the ACL file.
    Matched(Option<&'r RuleOwner>, &'r Rule),
    External {
        source: &'r ExternalSource,
        answer: &'r AuthzReply,
        is_allowed: bool,
    },
    Unknown(&'r ExternalSource, TopicAccess<'r>),
    Unmatched {
        is_allowed: bool,
    },
}

impl Decision<'_> {
    pub(super) const fn verdict(&self) -> Verdict {
        let is_allowed = match self {
            Self::External { answer: AuthzReply::Failed(_) | AuthzReply::Unclear(_), .. } => return Verdict::Failed,
            Self::Unknown(..) => return Verdict::Unknown,
            Self::System => false,
            Self::NoRules | Self::Login | Self::Superuser => true,
            Self::Matched(_, rule) => rule.allows(),
            Self::External { is_allowed, .. } | Self::Unmatched { is_allowed } => *is_allowed,
        };
        if is_allowed { Verdict::Allow } else { Verdict::Deny }
    }
}

impl Identity {
    pub(super) fn subject<'a>(&'a self, client_id: &'a str) -> Subject<'a> {
        let client_id = self.own_client_id(client_id);
        Subject { client_id, user: self.principal.name(), ip: self.ip(), identity: Some(self) }
    }
}

impl Policy {
    /// The prefix that access rules do not see.
    #[inline]
    pub(super) fn hidden_prefix<'a>(&self, identity: &'a Identity) -> Option<&'a str> {
        identity.mountpoint().filter(|_| !self.auth().authz.include_mountpoint).map(|prefix| &**prefix)
    }

    pub(super) fn topic_for_rules<'a>(&self, identity: &Identity, topic: &'a str) -> &'a str {
        self.hidden_prefix(identity).and_then(|prefix| topic.strip_prefix(prefix)).unwrap_or(topic)
    }

    /// The action as access rules see it. `None` if it is outside the client's mountpoint.
    #[inline]
    pub(super) fn action_for_rules<'a>(
        &self,
        identity: &Identity,
        action: Action<'a>,
        buffer: &'a mut String,
    ) -> Option<Action<'a>> {
        let Some(prefix) = self.hidden_prefix(identity) else { return Some(action) };
        Some(match action {
            Action::Publish(topic) => Action::Publish(topic.strip_prefix(prefix)?),
            Action::Subscribe(filter) => Action::Subscribe(unmount_filter(prefix, filter, buffer)?),
            Action::Receive(filter) => Action::Receive(unmount_filter(prefix, filter, buffer)?),
        })
    }

    /// Like [`Identity::login_acl_allows`], for the action of a [`Check`].
    pub(super) fn login_acl_verdict(&self, check: &Check<'_>) -> Option<bool> {
        check.identity.login_acl_allows(check, self.action_for_rules(check.identity, check.action, &mut String::new())?)
    }

    /// Denies an action that only an external source could allow.
    #[must_use]
    pub fn authorize(&self, client_id: &str, identity: &Identity, action: Action<'_>) -> bool {
        self.check(&Check::new(client_id, identity, action), CacheView::default()) == Verdict::Allow
    }

    #[inline]
    #[must_use]
    pub fn check(&self, check: &Check<'_>, known: CacheView<'_>) -> Verdict {
        self.decide(check, known, |decided| decided.verdict())
    }

    /// The next query for an external source; `None` unless the verdict is [`Verdict::Unknown`].
    #[must_use]
    pub fn question(&self, check: &Check<'_>, known: CacheView<'_>) -> Option<AuthzQuery> {
        self.decide(check, known, |decided| match decided {
            Decision::Unknown(source, topic) => Some(AuthzQuery::new(source, topic, check.identity)),
            _ => None,
        })
    }

    /// Whether an external source may have accepted the client, but this node has no record of that login.
    pub(super) fn is_login_unknown(&self, identity: &Identity) -> bool {
        let is_external = match identity.principal.full_name() {
            Some(name) => self.has_external_logins && !self.is_local_user(name),
            None => self.has_login_backends() || self.accepts_tokens_without_user(),
        };
        identity.known_login().is_none() && is_external
    }

    /// Whether `auth.unrestricted_users` applies, which is only about users of the user database.
    fn may_be_unrestricted(&self, identity: &Identity) -> bool {
        let is_built_in = || match (identity.known_login(), identity.principal.full_name()) {
            (Some(login), _) => login.origin.is_user_db(),
            (None, name) => name.is_some_and(|name| self.user_row(name).is_some() && !self.is_in_password_file(name)),
        };
        self.logins.config.unrestricted_users && is_built_in()
    }

    #[inline]
    pub(super) fn decide<T>(
        &self,
        check: &Check<'_>,
        known: CacheView<'_>,
        say: impl Fn(Decision<'_>) -> T + Copy,
    ) -> T {
        if matches!(check.action, Action::Subscribe(_))
            && let Some(original) = self.blocking_original(check, known)
        {
            return self.decide_alone(&Check { action: Action::Subscribe(&original), ..*check }, known, say);
        }
        self.decide_alone(check, known, say)
    }

    /// Decides without the original topics of Sparkplug certificates.
    pub(super) fn decide_alone<T>(
        &self,
        check: &Check<'_>,
        known: CacheView<'_>,
        say: impl Fn(Decision<'_>) -> T + Copy,
    ) -> T {
        if let Action::Subscribe(filter) = check.action {
            if topic_of(check.action).split('/').next() == Some("$rule") && !check.identity.principal.is_bridge() {
                return say(Decision::System);
            }
            let refused = |decided: Decision<'_>| match decided {
                Decision::Matched(_, rule) if !rule.allows() => Some(say(decided)),
                _ => None, // no rule forbids receiving these topics
            };
            if let Some(said) = self.decide_action(check, Action::Receive(filter), known, refused) {
                return said;
            }
        }
        self.decide_action(check, check.action, known, say)
    }

    /// Whether only nodes publish to this topic.
    #[inline]
    fn is_system_topic(&self, topic: &str) -> bool {
        topic.starts_with('$')
            && match topic.split('/').next() {
                Some("$SYS" | "$rule") => true,
                Some("$presence") => self.has_presence,
                _ => false,
            }
    }

    #[inline]
    fn decide_action<'a, T>(
        &self,
        check: &Check<'a>,
        action: Action<'a>,
        known: CacheView<'_>,
        say: impl FnOnce(Decision<'_>) -> T,
    ) -> T {
        let action = match action {
            // The rules for the final topic apply to a delayed message.
            Action::Publish(topic) => Action::Publish(mqtt::topic::parse_delayed(topic).map_or(topic, |it| it.1)),
            Action::Subscribe(_) | Action::Receive(_) => action,
        };
        if matches!(action, Action::Publish(topic) if self.is_system_topic(topic) || self.is_certificate_topic(topic)) {
            return say(Decision::System);
        }
        if !self.restricts_subscribers() || check.identity.principal.is_bridge() {
            return say(Decision::NoRules);
        }
        let mut buffer = String::new();
        // A topic outside the mountpoint is not the client's.
        let Some(action) = self.action_for_rules(check.identity, action, &mut buffer) else {
            return say(Decision::System);
        };
        self.check_sources(check, action, known, say)
    }

    fn check_sources<'a, T>(
        &self,
        check: &Check<'a>,
        action: Action<'a>,
        known: CacheView<'_>,
        say: impl FnOnce(Decision<'_>) -> T,
    ) -> T {
        let (identity, config) = (check.identity, &self.permissions.config);
        let client_id = identity.own_client_id(check.client_id);
        let claim = if self.has_external_logins { identity.login_acl_allows(check, action) } else { None };
        if config.trust_login && (claim == Some(true) || identity.external_login().is_some_and(|it| it.is_superuser)) {
            return say(Decision::Login);
        }
        if claim == Some(false) {
            return say(Decision::Unmatched { is_allowed: false });
        }
        let user = identity.principal.full_name();
        if user.is_some_and(|name| self.auth().authz.superusers.contains(name)) {
            return say(Decision::Superuser);
        }
        let subject = Subject { client_id, user, ip: identity.ip(), identity: Some(identity) };
        let mut has_rules = self.acl.is_some() || self.permissions.has_backends;
        for source in &self.permissions.order {
            match (source, &self.acl, &self.user_db) {
                (Source::File, Some(acl), _) => {
                    if let Some(rule) = acl.first_match(&subject, action) {
                        return say(Decision::Matched(None, rule));
                    }
                }
                (Source::Identities, _, Some(table)) => {
                    let looked_up;
                    let rights = if let Some(proof) = identity.known_login() {
                        &proof.permissions
                    } else {
                        looked_up = table.client_permissions(
                            client_id,
                            identity,
                            user.is_some_and(|name| !self.is_in_password_file(name)),
                        );
                        &looked_up
                    };
                    // The ACL file is checked with the full name, so it never matches users of a tenant. Rules of the
                    // table belong to a tenant, and contain plain names.
                    let subject = Subject { user: user.map(plain_name), ..subject };
                    match rights.as_ref().and_then(|rights| rights.first_match(&subject, action)) {
                        Some(Some((whose, rule))) => return say(Decision::Matched(Some(whose), rule)),
                        found => has_rules |= found.is_some(),
                    }
                }
                (Source::External(source), ..) => {
                    let Some(topic) = check.topic(action) else { continue };
                    let Some(answer) = known.get(source, topic) else { return say(Decision::Unknown(source, topic)) };
                    if let Some(is_allowed) = answer.allows(topic) {
                        return say(Decision::External { source, answer, is_allowed });
                    }
                }
                (Source::File | Source::Identities, ..) => {}
            }
        }
        // The sources that are configured decide this, and not their rules. Otherwise removing a rule could grant access.
        let is_allowed = match config.no_match {
            NoMatch::Auto | NoMatch::DenyExternal => match self.user_db {
                _ if has_rules => false,
                Some(_) => self.may_be_unrestricted(identity),
                None if identity.is_external() || self.is_login_unknown(identity) => claim == Some(true),
                None => return say(Decision::NoRules),
            },
            NoMatch::Deny => false,
            NoMatch::Allow => true,
        };
        say(Decision::Unmatched { is_allowed })
    }
}

#[cfg(test)]
mod tests;
