//! The rules of the ACL file. The first matching rule decides. If none matches, access is denied.

mod beginnings;
mod late;
mod parse;
mod pattern;
#[cfg(test)]
mod tests;
mod text;
mod what;
mod words;

use std::net::IpAddr;

use hashbrown::HashMap;

use super::Action;
use crate::config::Network;
use beginnings::Beginnings;
pub(super) use pattern::Pattern;
use what::What;

/// The words of a rule that was accepted before.
pub(super) fn words(line: &str) -> Vec<String> {
    words::words(line).unwrap_or_default()
}

pub(super) fn quoted(word: &str) -> String {
    words::quoted(word)
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Subject<'a> {
    pub(super) client_id: &'a str,
    /// `None` if the client is anonymous.
    pub(super) user: Option<&'a str>,
    /// An IPv4 address is not mapped into IPv6.
    pub(super) ip: IpAddr,
}

#[derive(Debug)]
pub(super) struct Rule {
    line: u32,
    allows: bool,
    who: Who,
    what: What,
    patterns: Box<[Pattern]>,
}

#[derive(Debug, PartialEq, Eq)]
enum Who {
    All,
    Client(Box<str>),
    /// Client ids that contain one of these characters.
    ClientContaining(Box<str>),
    Ip(Network),
    User(Box<str>),
    UserContaining(Box<str>),
}

impl Who {
    /// Checks the conditions that the index of names has not checked.
    fn admits(&self, subject: &Subject<'_>) -> bool {
        match self {
            Self::All | Self::Client(_) | Self::User(_) => true,
            Self::ClientContaining(set) => set.chars().any(|c| subject.client_id.contains(c)),
            Self::Ip(range) => range.contains(subject.ip),
            Self::UserContaining(set) => subject.user.is_some_and(|name| set.chars().any(|c| name.contains(c))),
        }
    }
}

/// Up to this many rules for everybody are checked in order, because that is faster than the index.
const FEW: usize = 16;

/// The whole file. Rules for a user or client are indexed by its name, and many rules for everybody by their topic. So
/// a file with a million users or topics costs a message no more than a file with ten lines.
#[derive(Debug, Default)]
pub(super) struct Acl {
    rules: Vec<Rule>,
    by_user: HashMap<Box<str>, Vec<u32>>,
    by_client: HashMap<Box<str>, Vec<u32>>,
    /// Rules without a name.
    others: Vec<u32>,
    by_topic: Beginnings,
    denies_user: Option<usize>,
    /// The first line that denies what an earlier line allows, and that earlier line.
    too_late: Option<(usize, usize)>,
}

impl Acl {
    fn push(&mut self, rule: Rule) {
        let place = u32::try_from(self.rules.len()).unwrap_or(u32::MAX);
        match &rule.who {
            Who::User(name) => self.by_user.entry(name.clone()).or_default().push(place),
            Who::Client(id) => self.by_client.entry(id.clone()).or_default().push(place),
            Who::All | Who::ClientContaining(_) | Who::Ip(_) | Who::UserContaining(_) => {
                self.others.push(place);
                rule.patterns.iter().for_each(|pattern| self.by_topic.add(place, pattern));
            }
        }
        self.rules.push(rule);
    }

    pub(super) fn len(&self) -> usize {
        self.rules.len()
    }

    pub(super) fn users(&self) -> impl Iterator<Item = &str> {
        self.by_user.keys().map(|name| &**name)
    }

    /// Whether any rule has no effect for clients without a user name.
    pub(super) fn is_for_users(&self) -> bool {
        self.rules.iter().any(Rule::is_for_users)
    }

    pub(super) const fn denies_user(&self) -> Option<usize> {
        self.denies_user
    }

    pub(super) const fn too_late(&self) -> Option<(usize, usize)> {
        self.too_late
    }

    pub(super) fn allows_something(&self) -> bool {
        self.rules.iter().any(Rule::allows)
    }

    pub(super) fn allows(&self, subject: &Subject<'_>, action: Action<'_>) -> bool {
        self.deciding(subject, action).is_some_and(Rule::allows)
    }

    /// The first matching rule. [`What`] defines when a rule matches.
    pub(super) fn deciding(&self, subject: &Subject<'_>, action: Action<'_>) -> Option<&Rule> {
        let found;
        let others = if self.others.len() <= FEW {
            self.others.as_slice()
        } else {
            found = self.by_topic.of(about(action));
            &found
        };
        self.concerning(subject, others).find(|rule| rule.who.admits(subject) && rule.decides(subject, action))
    }

    /// The rules with the names of this subject, and `others`, in file order.
    fn concerning<'a, 'o>(
        &'a self,
        subject: &Subject<'_>,
        others: &'o [u32],
    ) -> impl Iterator<Item = &'a Rule> + use<'a, 'o>
    where
        'a: 'o,
    {
        let of_user = subject.user.and_then(|user| self.by_user.get(user));
        let of_client = self.by_client.get(subject.client_id);
        let named = |list: Option<&'o Vec<u32>>| list.map_or(&[][..], Vec::as_slice);
        let mut lists = [named(of_user), named(of_client), others];
        std::iter::from_fn(move || {
            let next = lists.iter_mut().filter(|list| !list.is_empty()).min_by_key(|list| list[0])?;
            let (first, rest) = next.split_first()?;
            *next = rest;
            self.rules.get(*first as usize)
        })
    }
}

/// The topic of a publish, or the filter of a subscription without its shared group.
fn about<'a>(action: Action<'a>) -> &'a str {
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

    fn is_for_users(&self) -> bool {
        matches!(self.who, Who::User(_)) || self.patterns.iter().all(Pattern::is_of_user)
    }

    fn decides(&self, subject: &Subject<'_>, action: Action<'_>) -> bool {
        let Some(fits) = self.what.fitting(self.allows, action) else { return false };
        let asked = about(action);
        self.patterns.iter().any(|pattern| fits(pattern, subject, asked))
    }
}
