//! Finds `deny` rules that have no effect, because an earlier rule already allows the same.

use super::{Acl, ClientSelector, Rule};

/// The number of earlier rules to compare with. Broad rules usually come first.
const MAX_CANDIDATES: usize = 64;

impl Acl {
    /// An earlier rule that allows what this rule denies, for all clients that this rule applies to.
    pub(super) fn shadowing_rule(&self, rule: &Rule) -> Option<&Rule> {
        if rule.allows {
            return None;
        }
        let named = match &rule.selector {
            ClientSelector::User(name) => self.by_user.get(name),
            ClientSelector::Client(id) => self.by_client.get(id),
            ClientSelector::Ip(network) => self.by_network.get(network),
            _ => None,
        };
        let candidates =
            named.into_iter().chain([&self.others]).flat_map(|list| list.rules.iter().take(MAX_CANDIDATES));
        candidates.filter_map(|place| self.rules.get(*place as usize)).find(|earlier| earlier.shadows(rule))
    }
}

impl Rule {
    fn shadows(&self, denial: &Self) -> bool {
        let is_for_them = self.selector == ClientSelector::All || self.selector == denial.selector;
        let covers = || denial.patterns.iter().any(|denied| self.patterns.iter().any(|it| it.includes(denied)));
        self.allows && is_for_them && self.action.includes(denial.action) && covers()
    }
}
