//! Rechecks what a client was allowed earlier: a subscription, a queued message, a will or a delayed message. Only a
//! denial revokes it. Missing information never does.

use std::time::Duration;

use brokerd_config::NoMatch;

use super::acl::Acl;
use super::authorize::Decision;
use super::permissions::{AuthzReply, Source};
use super::user_db::LoginOrigin;
use super::user_permissions::UserPermissions;
use super::{Action, AuthzQuery, CacheView, Check, Identity, LoginStatus, Policy, Verdict};
use crate::identities::{Kind, full_name};

/// The number of groups that are searched for a permission when the login is unknown.
const MAX_GROUPS: usize = 64;
const UNCACHED_INTERVAL: Duration = Duration::from_secs(60);

pub enum RecheckVerdict {
    Allow,
    Deny,
    /// An external source has not answered. Nothing suggests that the permission has ended.
    Unavailable,
    /// The permission may have ended, but its source is unreadable or empty. It must not be used, and nothing is deleted.
    Suspended,
    /// An external source must be queried first.
    Ask(AuthzQuery),
}

impl Policy {
    #[must_use]
    pub fn recheck(&self, check: &Check<'_>, known: CacheView<'_>) -> RecheckVerdict {
        let identity = check.identity;
        self.decide(check, known, |decided| match decided {
            Decision::System => RecheckVerdict::Deny,
            Decision::Unknown(..) if !self.has_all_placeholders(identity) => RecheckVerdict::Allow,
            Decision::Unknown(source, topic) => RecheckVerdict::Ask(AuthzQuery::new(source, topic, identity)),
            Decision::External { answer: AuthzReply::Failed(_), .. } => RecheckVerdict::Unavailable,
            Decision::External { answer: AuthzReply::Unclear(_), .. } => RecheckVerdict::Suspended,
            _ if decided.verdict() == Verdict::Allow || self.unknown_login_may_allow(&decided, check) => {
                RecheckVerdict::Allow
            }
            _ if identity.context().is_none() && known.uses_certificate() => RecheckVerdict::Allow,
            _ if may_lack_tenant(check) && known.uses_tenant() => RecheckVerdict::Allow,
            _ if self.has_lost_acl || self.may_lack_changes(identity) => RecheckVerdict::Suspended,
            Decision::Unmatched { .. } if self.has_only_blank_acl(check) => RecheckVerdict::Suspended,
            _ => RecheckVerdict::Deny,
        })
    }

    /// Checks a will or a delayed message that is due. Call [`Self::with_current_rules`] first.
    #[must_use]
    pub fn recheck_publication(&self, check: &Check<'_>, known: CacheView<'_>) -> RecheckVerdict {
        let identity = check.identity;
        if self.may_be_in_emptied_file(identity) {
            return RecheckVerdict::Suspended;
        }
        match self.is_revoked(check.client_id, identity) {
            true if self.may_lack_changes(identity) => RecheckVerdict::Suspended,
            true => RecheckVerdict::Deny,
            false => self.recheck(check, known),
        }
    }

    /// Whether [`Self::recheck_publication`] can have another result than allow and deny.
    #[must_use]
    pub fn may_defer_recheck(&self, identity: &Identity) -> bool {
        self.has_authorizers()
            || self.acl.as_ref().is_some_and(|acl| acl.is_blank)
            || self.may_be_in_emptied_file(identity)
            || self.may_lack_changes(identity)
    }

    /// Whether the login is so recent that no cached reply about the client has expired.
    #[must_use]
    pub fn has_fresh_answers(&self, identity: &Identity) -> bool {
        self.is_will_confirmed(identity)
            && identity.context().is_some_and(|context| context.since.elapsed() < self.permissions.config.cache_for)
    }

    /// The shortest time between two routine reviews of a connected client. `None` without external sources.
    #[must_use]
    pub fn review_interval(&self) -> Option<Duration> {
        let cache_for = self.permissions.config.cache_for;
        self.has_authorizers().then_some(if cache_for.is_zero() { UNCACHED_INTERVAL } else { cache_for })
    }

    /// A copy of the identity with the current rules of its user, groups and client id.
    #[must_use]
    pub fn with_current_rules(&self, client_id: &str, identity: &Identity) -> Identity {
        let mut identity = identity.clone();
        self.renew(&mut identity);
        self.add_client_rules(client_id, &mut identity);
        identity
    }

    /// Whether an empty ACL file is the only source for this client, as after a start with that file.
    fn has_only_blank_acl(&self, check: &Check<'_>) -> bool {
        let (Check { client_id, identity, .. }, mut buffer) = (*check, String::new());
        let Some(action) = self.action_for_rules(identity, check.action, &mut buffer) else { return false };
        let (rights, subject) = (|| self.permissions_of(check), identity.subject(client_id));
        self.acl.as_ref().is_some_and(|acl| acl.is_blank)
            && !self.has_authorizers()
            && identity.login_acl_allows(check, action) != Some(false)
            && rights().is_none_or(|rights| rights.first_match(&subject, action).is_none())
    }

    fn permissions_of(&self, Check { client_id, identity, .. }: &Check<'_>) -> Option<UserPermissions> {
        if let Some(proof) = identity.known_login() {
            return proof.permissions.clone();
        }
        self.user_db.as_ref()?.client_permissions(client_id, identity, true)
    }

    /// Whether a rule may depend on attributes or a tenant that this node does not know.
    fn unknown_attribute_may_allow(&self, check: &Check<'_>) -> bool {
        let is_uncertain = |acl: &Acl| acl.uses_attributes || acl.uses_tenant && may_lack_tenant(check);
        may_lack_attributes(check) && self.has_acl_where(check, is_uncertain)
    }

    /// Searches the ACL file and the client's rules in the user database.
    fn has_acl_where(&self, check: &Check<'_>, is_wanted: impl Fn(&Acl) -> bool) -> bool {
        self.acl.as_deref().is_some_and(&is_wanted)
            || self.permissions_of(check).is_some_and(|rights| rights.acls().any(is_wanted))
    }

    /// Whether this node does not know the client's login, and the user's tokens from before `at` are revoked. `at` is in
    /// microseconds since 1970.
    #[must_use]
    pub fn had_revoked_token(&self, identity: &Identity, at: u64) -> bool {
        let of_user = self.user_db.as_ref().filter(|_| self.logins.jwt.is_some()).zip(identity.principal.full_name());
        identity.known_login().is_none()
            && of_user.is_some_and(|(table, name)| {
                let has_secret = || table.rows.identity(name).is_some_and(|row| !row.credentials.is_empty());
                at < table.rows.tokens_before(name) && !self.is_in_password_file(name) && !has_secret()
            })
    }

    /// Whether an operator has shut the client out. The expiry of its token or secret does not count.
    fn is_revoked(&self, client_id: &str, identity: &Identity) -> bool {
        !self.knows(&identity.principal)
            || self.is_removed_from_file(identity)
            || !identity.principal.is_bridge() && self.is_banned(client_id, identity)
            || self.is_permanently_revoked(client_id, identity)
    }

    /// Whether the password file has accepted this login, and no longer has the user. An external source may still know it.
    fn is_removed_from_file(&self, identity: &Identity) -> bool {
        identity.origin() == LoginOrigin::LOCAL
            && !self.logins.has_mechanisms
            && self.users.is_some()
            && !identity.principal.is_bridge()
            && identity.principal.full_name().is_some_and(|name| !self.is_local_user(name))
    }

    /// Whether the user of this login is deleted, or its secret, token or certificate is revoked.
    #[must_use]
    pub fn is_permanently_revoked(&self, client_id: &str, identity: &Identity) -> bool {
        let name = identity.principal.full_name().unwrap_or_default();
        self.standing(client_id, identity) == LoginStatus::Gone
            || self.has_revoked_certificate(identity)
            || identity.external_login().is_some_and(|statement| self.is_token_revoked(name, statement))
            || self.user_db.as_ref().is_some_and(|table| table.is_revoked(name, identity.origin()))
    }

    /// Whether a denial may be wrong, because this node does not know the `acl`, groups and attributes of the client's login.
    pub(super) fn unknown_login_may_allow(&self, decided: &Decision<'_>, check: &Check<'_>) -> bool {
        let mut first = self.permissions.order.iter().take_while(|source| !matches!(source, Source::External(_)));
        let mut may_be_granted = || match decided {
            Decision::System => false,
            _ if self.permissions.config.trust_login => true,
            Decision::Unmatched { .. } => {
                let has_sources = self.acl.is_some() || self.user_db.is_some() || self.has_authorizers();
                !has_sources && self.permissions.config.no_match != NoMatch::Deny || self.group_may_allow(check)
            }
            Decision::External { .. } => {
                first.any(|it| matches!(it, Source::Identities)) && self.group_may_allow(check)
            }
            _ => false,
        };
        self.may_lack_external_login(check) && may_be_granted()
            || !matches!(decided, Decision::System) && self.unknown_attribute_may_allow(check)
    }

    /// Whether a new subscription may be forbidden by the `acl`, groups, attributes or connection of a login that this node
    /// does not know.
    #[must_use]
    pub fn unknown_login_may_deny(&self, check: &Check<'_>) -> bool {
        if check.identity.principal.is_bridge() {
            return false;
        }
        let may_deny = |acl: &Acl| acl.denies_by_attribute || acl.denies_by_tenant && may_lack_tenant(check);
        let lacks_placeholder = self.has_authorizers() && !self.has_all_placeholders(check.identity);
        self.may_lack_external_login(check)
            || may_lack_attributes(check) && (lacks_placeholder || self.has_acl_where(check, may_deny))
    }

    fn may_lack_external_login(&self, check: &Check<'_>) -> bool {
        match check.action {
            // A local user may have logged in with a token too. Its subscriptions are checked when it returns.
            Action::Subscribe(_) if check.identity.principal.name().is_some() => {
                self.has_external_logins && check.identity.known_login().is_none()
            }
            _ => self.is_login_unknown(check.identity),
        }
    }

    fn group_may_allow(&self, check: &Check<'_>) -> bool {
        let (Some(table), identity) = (&self.user_db, check.identity) else { return false };
        // A subscription is checked with the login when its client returns.
        let Action::Publish(topic) = check.action else { return true };
        let action =
            Action::Publish(self.topic_for_rules(identity, mqtt::topic::parse_delayed(topic).map_or(topic, |it| it.1)));
        let subject = identity.subject(check.client_id);
        let (groups, next) = table.rows.page(Kind::Group, identity.tenant(), "", MAX_GROUPS);
        let of_tenant = full_name(identity.tenant(), "");
        let mut rights =
            groups.iter().filter_map(|(key, _)| table.group_permissions(&of_tenant, &[key.name.to_string()]));
        next.is_some()
            || rights.any(|it| it.first_match(&subject, action).flatten().is_some_and(|(_, rule)| rule.allows()))
    }
}

/// A restored session lacks its attributes. A will or a delayed message carries them.
fn may_lack_attributes(check: &Check<'_>) -> bool {
    !matches!(check.action, Action::Publish(_)) && check.identity.known_login().is_none()
}

/// The name of a user contains its tenant.
fn may_lack_tenant(check: &Check<'_>) -> bool {
    may_lack_attributes(check) && check.identity.principal.name().is_none() && check.identity.scope().is_none()
}
