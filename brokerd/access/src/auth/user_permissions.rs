//! The permissions and rate limits of a client in the built-in user database. The order is: rules of the client id,
//! rules of the user name, rules and rates of the user, those of the user's groups in their order, rules for everybody.
//! Rules are compiled once for all users with the same groups, never while a message is handled.

use std::sync::Arc;

use brokerd_config::Rates;
use hashbrown::HashMap;
use parking_lot::Mutex;

use super::acl::{Acl, Rule, Subject};
use super::{Action, Identity};
use crate::identities::{About, EVERYBODY, Identities, Kind, plain_name};

/// The maximum number of group lists whose compiled rules are cached.
const MAX_CACHED_LISTS: usize = 4096;

/// Clients share the compiled rules if they have the same groups, and no rules of their own or of their client ids.
#[derive(Clone, Debug, Default)]
pub(super) struct UserPermissions {
    /// `None` if the user database has no rules about the client.
    rules: Option<Arc<[Arc<OwnedAcl>]>>,
    /// Per second; 0 is no limit.
    pub(super) rates: Rates,
}

#[derive(Debug)]
struct OwnedAcl {
    owner: RuleOwner,
    acl: Acl,
    /// Whether to deny if none of these rules matches. Rules for everybody that only deny leave the rest allowed.
    denies_unmatched: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RuleOwner {
    Client,
    Everybody,
    Group(Box<str>),
    User,
    UserName,
}

impl PartialEq for UserPermissions {
    fn eq(&self, other: &Self) -> bool {
        let is_same = match (&self.rules, &other.rules) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (one, other) => one.is_none() && other.is_none(),
        };
        is_same && self.rates == other.rates
    }
}

impl Eq for UserPermissions {}

impl UserPermissions {
    /// The first matching rule. `Some(None)` denies access, because no rule matches. `None` means that the user
    /// database has no rules about the client.
    pub(super) fn first_match(&self, subject: &Subject<'_>, action: Action<'_>) -> Option<Option<(&RuleOwner, &Rule)>> {
        let rules = self.rules.as_ref()?;
        let found = rules.iter().find_map(|rules| Some((&rules.owner, rules.acl.first_match(subject, action)?)));
        (found.is_some() || rules.iter().any(|rules| rules.denies_unmatched)).then_some(found)
    }

    pub(super) fn acls(&self) -> impl Iterator<Item = &Acl> {
        self.rules.iter().flat_map(|rules| rules.iter()).map(|rules| &rules.acl)
    }

    fn has_rules_or_rates(&self) -> bool {
        self.rules.is_some() || self.rates != Rates::default()
    }

    fn prepend(&mut self, whose: RuleOwner, rules: &[String]) {
        if rules.is_empty() {
            return;
        }
        let others = self.rules.iter().flat_map(|rules| rules.iter().cloned());
        self.rules = Some(std::iter::once(OwnedAcl::new(whose, rules)).chain(others).collect());
    }

    /// Puts the rules of the client id and of the user name before the others.
    pub(super) fn with_client_rules(
        table: &Identities,
        client_id: &str,
        identity: &Identity,
        others: Option<Self>,
    ) -> Option<Self> {
        let of_user = identity.principal.full_name().map(|name| (RuleOwner::UserName, Kind::UserName, name));
        let (mut rights, separate_id) = (others, identity.separate_id(client_id));
        let ids = [identity.own_client_id(client_id)].into_iter().chain(separate_id.as_deref());
        for (whose, kind, name) in of_user.into_iter().chain(ids.map(|id| (RuleOwner::Client, Kind::Client, id))) {
            let Some(about) = table.named(kind, name).and_then(|row| row.about) else { continue };
            rights.get_or_insert_default().prepend(whose, &about.rules);
        }
        rights.filter(Self::has_rules_or_rates)
    }
}

impl OwnedAcl {
    fn new(owner: RuleOwner, rules: &[String]) -> Arc<Self> {
        let acl = compile(rules);
        let denies_unmatched = owner != RuleOwner::Everybody || acl.has_allow_rule();
        Arc::new(Self { owner, acl, denies_unmatched })
    }
}

impl Identity {
    /// How much the client may send per second, besides the limits of its listener.
    #[must_use]
    pub fn rates(&self) -> Rates {
        let rights = self.login.as_ref().and_then(|proof| proof.permissions.as_ref());
        rights.map(|rights| rights.rates).unwrap_or_default()
    }
}

#[derive(Debug, Default)]
pub(super) struct PermissionCache(Mutex<CachedLists>);

#[derive(Debug, Default)]
struct CachedLists {
    version: u64,
    lists: HashMap<Box<[String]>, UserPermissions>,
}

impl PermissionCache {
    /// `None` if the user database has neither rules nor rates for the user.
    pub(super) fn for_user(&self, table: &Identities, about: &About) -> Option<UserPermissions> {
        let is_alone = about.groups.is_empty() && !table.has_client_rules();
        let mut rights = if is_alone { UserPermissions::default() } else { self.for_groups(table, &about.groups) };
        rights.prepend(RuleOwner::User, &about.rules);
        rights.rates = merge_rates(rates(about), rights.rates);
        Some(rights).filter(UserPermissions::has_rules_or_rates)
    }

    fn for_groups(&self, table: &Identities, groups: &[String]) -> UserPermissions {
        let mut compiled = self.0.lock();
        let version = table.version_of_groups(); // read this before the groups
        if compiled.version != version || compiled.lists.len() >= MAX_CACHED_LISTS {
            *compiled = CachedLists { version, lists: HashMap::new() };
        }
        if let Some(known) = compiled.lists.get(groups) {
            return known.clone();
        }
        let rights = compile_groups(table, groups);
        compiled.lists.insert(groups.into(), rights.clone());
        rights
    }
}

/// A group without rules restricts nothing. Members of a deleted group may do only what everybody may, because the
/// group may have denied something.
fn compile_groups(table: &Identities, groups: &[String]) -> UserPermissions {
    let about = |name: &String| Some(table.named(Kind::Group, name)?.about.unwrap_or_default());
    let groups: Vec<(&String, Option<About>)> = groups.iter().map(|name| (name, about(name))).collect();
    let says_nothing = groups.iter().all(|(_, about)| about.as_ref().is_some_and(|about| about.rules.is_empty()));
    let of_group = |(name, about): &(&String, Option<About>)| {
        let rules = about.as_ref().map_or(&[][..], |about| &about.rules);
        OwnedAcl::new(RuleOwner::Group(plain_name(name).into()), rules)
    };
    let mut rules: Vec<Arc<OwnedAcl>> = if says_nothing { Vec::new() } else { groups.iter().map(of_group).collect() };
    let everybody = table.named(Kind::Everybody, EVERYBODY).and_then(|row| row.about);
    let everybody = everybody.filter(|about| !about.rules.is_empty());
    rules.extend(everybody.map(|about| OwnedAcl::new(RuleOwner::Everybody, &about.rules)));
    let rates = groups.iter().filter_map(|(_, about)| about.as_ref().map(rates)).fold(Rates::default(), merge_rates);
    UserPermissions { rules: (!rules.is_empty()).then(|| rules.into()), rates }
}

fn rates(about: &About) -> Rates {
    Rates { messages: about.messages_rate, bytes: about.bytes_rate }
}

/// For each rate, the first one that is set.
const fn merge_rates(one: Rates, other: Rates) -> Rates {
    Rates {
        messages: if one.messages == 0 { other.messages } else { one.messages },
        bytes: if one.bytes == 0 { other.bytes } else { one.bytes },
    }
}

/// A rule that this version cannot read denies everything. It is from a later version, and may be a `deny`.
fn compile(rules: &[String]) -> Acl {
    Acl::parse_stored(&rules.join("\n")).or_else(|_| Acl::parse("deny all all #")).unwrap_or_default()
}
