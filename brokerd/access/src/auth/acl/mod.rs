//! The rules of the ACL file. The first matching rule decides. If none matches, access is denied.

mod display;
mod index;
mod list;
mod name_regex;
mod parse;
mod pattern;
mod rule_action;
mod shadowed;
#[cfg(test)]
mod tests;
mod words;

use std::net::IpAddr;
use std::sync::OnceLock;

use brokerd_config::Network;
use hashbrown::HashMap;
pub(super) use index::Index;
use list::RuleList;
use name_regex::NameRegex;
pub(super) use pattern::Pattern;
use rule_action::RuleAction;
pub(super) use words::{quoted, split_words};

use super::digests::{Digest, digest_of};
use super::{Action, Identity, split_client_id};
use crate::identities::split_tenant;

#[derive(Clone, Copy, Debug)]
pub(super) struct Subject<'a> {
    pub(super) client_id: &'a str,
    /// `None` if the client is anonymous.
    pub(super) user: Option<&'a str>,
    /// An IPv4 address is not mapped into IPv6.
    pub(super) ip: IpAddr,
    /// For the tenant and the attributes.
    pub(super) identity: Option<&'a Identity>,
}

#[derive(Debug)]
pub(super) struct Rule {
    line: u32,
    allows: bool,
    selector: ClientSelector,
    action: RuleAction,
    patterns: Box<[Pattern]>,
}

#[derive(Debug, PartialEq, Eq)]
enum ClientSelector {
    All,
    /// A name and its value.
    Attribute(Box<(String, String)>),
    Client(Box<str>),
    /// Client ids that contain one of these characters.
    ClientContaining(Box<str>),
    ClientMatching(NameRegex),
    Ip(Network),
    Tenant(Box<str>),
    User(Box<str>),
    UserContaining(Box<str>),
    UserMatching(NameRegex),
}

impl ClientSelector {
    /// Checks the conditions that the index of names has not checked.
    fn matches(&self, subject: &Subject<'_>, allows: bool) -> bool {
        match self {
            Self::All | Self::Client(_) | Self::User(_) => true,
            Self::ClientContaining(set) => set.chars().any(|c| subject.client_id.contains(c)),
            Self::Attribute(wanted) if subject.identity.is_some_and(|it| it.has_dropped(&wanted.0)) => !allows,
            Self::Attribute(wanted) => subject.identity.and_then(|it| it.attribute(&wanted.0)) == Some(&wanted.1),
            Self::Tenant(name) => subject.identity.is_some_and(|it| it.tenant() == &**name),
            Self::Ip(range) => range.contains(subject.ip),
            Self::UserContaining(set) => subject.user.is_some_and(|name| set.chars().any(|c| name.contains(c))),
            Self::ClientMatching(regex) => regex.is_match(subject.client_id),
            // Like `user NAME`, this grants nothing to a tenant, whose administrators choose their own names.
            Self::UserMatching(regex) if allows => {
                subject.user.map(split_tenant).is_some_and(|(tenant, name)| tenant.is_empty() && regex.is_match(name))
            }
            // An empty user name counts as none, and must not escape a denial that matches it.
            Self::UserMatching(regex) => regex.is_match(split_tenant(subject.user.unwrap_or_default()).1),
        }
    }
}

/// A parsed ACL file. Rules are indexed by user, client or network, and long lists also by topic. So a check costs no
/// more with a million users or topics than with ten lines.
#[derive(Debug, Default)]
pub(super) struct Acl {
    rules: Vec<Rule>,
    by_user: HashMap<Box<str>, RuleList>,
    by_client: HashMap<Box<str>, RuleList>,
    /// Whether a client id has the form `@TENANT:ID`.
    has_separate_ids: bool,
    by_network: HashMap<Network, RuleList>,
    /// The prefix lengths of these networks.
    prefixes: Vec<u8>,
    others: RuleList,
    /// Whether the text is empty, without even a comment.
    pub(super) is_blank: bool,
    pub(super) uses_attributes: bool,
    pub(super) uses_tenant: bool,
    /// Whether a rule denies something only to the clients with an attribute.
    pub(super) denies_by_attribute: bool,
    pub(super) denies_by_tenant: bool,
    pub(super) user_deny_line: Option<usize>,
    /// The first line that denies what an earlier line allows, and that earlier line.
    pub(super) shadowed_deny: Option<(usize, usize)>,
    digest: OnceLock<Digest>,
}

impl Acl {
    fn push(&mut self, rule: Rule) {
        let place = u32::try_from(self.rules.len()).unwrap_or(u32::MAX);
        let list = match &rule.selector {
            ClientSelector::User(name) => self.by_user.entry(name.clone()).or_default(),
            ClientSelector::Client(id) => {
                self.has_separate_ids |= split_client_id(id).is_some();
                self.by_client.entry(id.clone()).or_default()
            }
            ClientSelector::Ip(network) => {
                if !self.prefixes.contains(&network.length().1) {
                    self.prefixes.push(network.length().1);
                }
                self.by_network.entry(*network).or_default()
            }
            _ => &mut self.others,
        };
        self.uses_attributes |=
            matches!(rule.selector, ClientSelector::Attribute(_)) || rule.patterns.iter().any(Pattern::uses_attributes);
        self.uses_tenant |=
            matches!(rule.selector, ClientSelector::Tenant(_)) || rule.patterns.iter().any(Pattern::uses_tenant);
        self.denies_by_attribute |= !rule.allows() && matches!(rule.selector, ClientSelector::Attribute(_));
        self.denies_by_tenant |= !rule.allows() && matches!(rule.selector, ClientSelector::Tenant(_));
        self.rules.push(rule);
        list.push(place, &self.rules);
    }

    pub(super) fn len(&self) -> usize {
        self.rules.len()
    }

    /// Comments, spaces and needless quotes do not count.
    pub(super) fn digest(&self) -> Digest {
        *self.digest.get_or_init(|| digest_of(self.rules.iter().map(Rule::to_string)))
    }

    pub(super) fn users(&self) -> impl Iterator<Item = &str> {
        self.by_user.keys().map(|name| &**name)
    }

    /// Whether any rule has no effect for clients without a user name.
    pub(super) fn has_user_rules(&self) -> bool {
        self.rules.iter().any(Rule::needs_user_name)
    }

    pub(super) fn has_deny_rule(&self) -> bool {
        !self.rules.iter().all(Rule::allows)
    }

    pub(super) fn has_allow_rule(&self) -> bool {
        self.rules.iter().any(Rule::allows)
    }

    pub(super) fn allows(&self, subject: &Subject<'_>, action: Action<'_>) -> bool {
        self.first_match(subject, action).is_some_and(Rule::allows)
    }

    /// [`RuleAction`] defines when a rule matches.
    pub(super) fn first_match(&self, subject: &Subject<'_>, action: Action<'_>) -> Option<&Rule> {
        let named = [subject.user.and_then(|user| self.by_user.get(user)), self.by_client.get(subject.client_id)];
        let networks = self.prefixes.iter().map(|bits| self.by_network.get(&Network::around(subject.ip, *bits)));
        let mut best = None;
        named.into_iter().chain(networks).flatten().for_each(|list| list.find(&self.rules, subject, action, &mut best));
        if self.has_separate_ids
            && let Some(list) = subject.identity.and_then(|it| self.by_client.get(&*it.separate_id(subject.client_id)?))
        {
            list.find(&self.rules, subject, action, &mut best);
        }
        self.others.find(&self.rules, subject, action, &mut best);
        self.rules.get(best?.0 as usize)
    }
}

/// The topic of a publish, or the filter of a subscription without its shared group.
pub(super) fn topic_of<'a>(action: Action<'a>) -> &'a str {
    match action {
        Action::Publish(topic) => topic,
        Action::Subscribe(filter) | Action::Receive(filter) => {
            mqtt::topic::parse_share_or_queue(filter).map_or(filter, |(_, inner)| inner)
        }
    }
}

impl Rule {
    pub(super) const fn allows(&self) -> bool {
        self.allows
    }

    pub(super) const fn line(&self) -> u32 {
        self.line
    }

    fn needs_user_name(&self) -> bool {
        matches!(self.selector, ClientSelector::User(_) | ClientSelector::UserMatching(_))
            || self.allows && self.patterns.iter().all(Pattern::needs_user_name)
    }

    fn matches(&self, subject: &Subject<'_>, action: Action<'_>) -> bool {
        self.matches_any(&self.patterns, subject, action)
    }

    fn matches_any(&self, patterns: &[Pattern], subject: &Subject<'_>, action: Action<'_>) -> bool {
        let Some(fits) = self.action.matcher(self.allows, action) else { return false };
        let asked = topic_of(action);
        let matches = |pattern: &Pattern| {
            if !self.allows && pattern.has_gap(subject) {
                pattern.overlaps(subject, asked)
            } else {
                fits(pattern, subject, asked)
            }
        };
        self.selector.matches(subject, self.allows) && patterns.iter().any(matches)
    }
}
