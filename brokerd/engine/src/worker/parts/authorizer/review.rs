//! Finds the subscriptions and queued messages that a session may no longer have.

use brokerd_access::auth::{Question, Recheck};
use mqtt::session::Granted;
use mqtt::topic;
use mqtt::trie::Trie;
use platform::hash::HashSet;

use crate::worker::shard::authorize::MAX_FILTERS;

#[derive(Default)]
pub(crate) struct Findings {
    /// What was ended or dropped.
    pub(crate) subscriptions: u64,
    pub(crate) messages: u64,
    pub(crate) questions: HashSet<Question>,
    pub(crate) is_unavailable: bool,
    pub(crate) is_suspended: bool,
}

impl Findings {
    /// Notes an open decision. Returns whether the result is a denial.
    pub(crate) fn note(&mut self, result: Recheck) -> bool {
        match result {
            Recheck::Deny => return true,
            Recheck::Ask(question) if self.questions.len() < MAX_FILTERS => drop(self.questions.insert(question)),
            Recheck::Allow | Recheck::Ask(_) => {}
            Recheck::Unavailable => self.is_unavailable = true,
            _ => self.is_suspended = true,
        }
        false
    }

    pub(crate) fn are_final(&self) -> bool {
        self.questions.is_empty() && !self.is_unavailable && !self.is_suspended
    }
}

pub(crate) struct Filters(Trie<()>);

impl Filters {
    pub(crate) fn of<'a>(subscriptions: impl Iterator<Item = &'a Granted>) -> Self {
        let mut trie = Trie::default();
        for filter in subscriptions.map(Granted::plain) {
            trie.insert(&topic::parse_share(filter).map_or(filter, |(_, inner)| inner).into(), ());
        }
        Self(trie)
    }

    pub(crate) fn bring(&self, topic: &str) -> bool {
        let mut has_match = false;
        self.0.matches(topic, |()| has_match = true);
        has_match
    }
}
