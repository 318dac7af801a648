//! The actions of rules, and when a rule matches.

use super::pattern::Pattern;
use super::{Action, Subject};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RuleAction {
    Publish,
    /// All topics that a subscription matches. An `allow` must cover all of them. A `deny` that overlaps any of them
    /// refuses the subscription, because deliveries are not checked.
    Subscribe,
    All,
    /// Like `Subscribe`, but checked in addition to the rules for subscribing. It hides topics from a client.
    Receive,
    /// A subscription within the filter, for `allow` and `deny`. Broader subscriptions do not match.
    Within,
    /// A subscription with exactly this filter.
    Exactly,
    Wildcards,
    /// A shared subscription, whatever its group.
    Shared,
}

pub(super) type Matcher = fn(&Pattern, &Subject<'_>, &str) -> bool;

impl RuleAction {
    const ALL: [(&'static str, Self); 8] = [
        ("publish", Self::Publish),
        ("subscribe", Self::Subscribe),
        ("all", Self::All),
        ("receive", Self::Receive),
        ("subscribe-within", Self::Within),
        ("subscribe-exactly", Self::Exactly),
        ("subscribe-wildcards", Self::Wildcards),
        ("subscribe-shared", Self::Shared),
    ];

    pub(super) fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(name, _)| *name == word).map(|(_, what)| what)
    }

    pub(super) fn keyword(self) -> &'static str {
        Self::ALL.into_iter().find(|(_, what)| *what == self).map_or("", |(name, _)| name)
    }

    /// How to compare a pattern with an action; `None` if the rule is not about this action.
    pub(super) fn matcher(self, allows: bool, action: Action<'_>) -> Option<Matcher> {
        let all_of_it: Matcher = if allows { Pattern::covers } else { Pattern::overlaps };
        match (self, action) {
            (Self::Publish | Self::All, Action::Publish(_)) | (Self::Within, Action::Subscribe(_)) => {
                Some(Pattern::covers)
            }
            (Self::Subscribe | Self::All, Action::Subscribe(_)) | (Self::Receive, Action::Receive(_)) => {
                Some(all_of_it)
            }
            (Self::Exactly, Action::Subscribe(_)) => Some(Pattern::is_exactly),
            (Self::Wildcards, Action::Subscribe(filter)) => filter.contains(['+', '#']).then_some(all_of_it),
            (Self::Shared, Action::Subscribe(filter)) => mqtt::topic::parse_share_or_queue(filter).map(|_| all_of_it),
            _ => None,
        }
    }

    /// Whether a rule with this action also applies to the other action.
    pub(super) fn includes(self, other: Self) -> bool {
        self == other || self == Self::All && matches!(other, Self::Publish | Self::Subscribe)
    }
}
