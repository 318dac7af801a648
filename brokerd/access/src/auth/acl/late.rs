//! Finds `deny` rules that have no effect, because an earlier rule already allows the same.

use super::{Acl, Rule, Who};

/// The number of earlier rules to compare with. Broad rules usually come first.
const LIMIT: usize = 64;

impl Acl {
    /// The index of an earlier rule that allows what this rule denies, for all clients that this rule applies to.
    pub(super) fn allowed_before(&self, rule: &Rule) -> Option<usize> {
        if rule.allows {
            return None;
        }
        let named = match &rule.who {
            Who::User(name) => self.by_user.get(name),
            Who::Client(id) => self.by_client.get(id),
            Who::Ip(network) => self.by_network.get(network),
            Who::All | Who::ClientContaining(_) | Who::UserContaining(_) => None,
        };
        let candidates = named.into_iter().chain([&self.others]).flat_map(|list| list.rules.iter().take(LIMIT));
        let mut places = candidates.filter_map(|place| usize::try_from(*place).ok());
        places.find(|place| self.rules.get(*place).is_some_and(|earlier| earlier.leaves_nothing_of(rule)))
    }
}

impl Rule {
    fn leaves_nothing_of(&self, denial: &Self) -> bool {
        let is_for_them = self.who == Who::All || self.who == denial.who;
        let covers = || denial.patterns.iter().any(|denied| self.patterns.iter().any(|it| it.includes(denied)));
        self.allows && is_for_them && self.what.includes(denial.what) && covers()
    }
}
