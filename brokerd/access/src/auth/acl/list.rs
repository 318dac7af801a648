//! The rules for one user, client or network, or for everybody.

use super::index::{Index, PatternPosition};
use super::pattern::Placeholder;
use super::rule_action::RuleAction;
use super::{Action, Rule, Subject, topic_of};

/// Up to this many patterns are checked in order, because that is faster than the index.
pub(super) const MAX_UNINDEXED: usize = 16;

#[derive(Debug, Default)]
pub(super) struct RuleList {
    /// In file order.
    pub(super) rules: Vec<u32>,
    indexes: Option<Box<Indexes>>,
}

/// A wildcard filter overlaps many patterns, so only the rules that need an overlap search get one.
#[derive(Debug)]
struct Indexes {
    covering: Index,
    deny_subscribe: Index,
    deny_receive: Index,
    /// The denials with each placeholder, in rule order. An index misses them if a gap stands for several levels.
    denials: Vec<(Placeholder, Vec<PatternPosition>)>,
}

impl Indexes {
    fn add(&mut self, number: u32, rule: &Rule) {
        let index = match (rule.allows, rule.action) {
            (false, RuleAction::Receive) => &mut self.deny_receive,
            (false, RuleAction::Subscribe | RuleAction::All | RuleAction::Wildcards | RuleAction::Shared) => {
                &mut self.deny_subscribe
            }
            (true, _) | (false, RuleAction::Publish | RuleAction::Within | RuleAction::Exactly) => &mut self.covering,
        };
        (0..).zip(&rule.patterns).for_each(|(at, pattern)| index.add((number, at), pattern));
        if rule.allows {
            return;
        }
        for (at, pattern) in (0..).zip(&rule.patterns) {
            for placeholder in pattern.placeholders() {
                match self.denials.iter_mut().find(|(known, _)| *known == placeholder) {
                    Some((_, positions)) => positions.push((number, at)),
                    None => self.denials.push((placeholder, vec![(number, at)])),
                }
            }
        }
    }
}

impl RuleList {
    pub(super) fn push(&mut self, number: u32, all: &[Rule]) {
        self.rules.push(number);
        if let Some(indexes) = &mut self.indexes {
            indexes.add(number, &all[number as usize]);
        } else if self.rules.iter().map(|number| all[*number as usize].patterns.len()).sum::<usize>() > MAX_UNINDEXED {
            let [covering, deny_subscribe, deny_receive] = [false, true, true].map(Index::new);
            let indexes =
                self.indexes.insert(Box::new(Indexes { covering, deny_subscribe, deny_receive, denials: Vec::new() }));
            self.rules.iter().for_each(|number| indexes.add(*number, &all[*number as usize]));
        }
    }

    /// Updates `best` if an earlier rule of this list matches.
    pub(super) fn find(
        &self,
        all: &[Rule],
        subject: &Subject<'_>,
        action: Action<'_>,
        best: &mut Option<PatternPosition>,
    ) {
        let Some(indexes) = &self.indexes else {
            let mut earlier = self.rules.iter().take_while(|number| best.is_none_or(|best| **number < best.0));
            let found = earlier.find(|number| all[**number as usize].matches(subject, action));
            *best = found.map(|number| (*number, 0)).or(*best);
            return;
        };
        let fits = |(number, at): PatternPosition| {
            let rule = &all[number as usize];
            rule.matches_any(std::slice::from_ref(&rule.patterns[at as usize]), subject, action)
        };
        indexes.covering.find(topic_of(action), best, &fits);
        let denying =
            if matches!(action, Action::Receive(_)) { &indexes.deny_receive } else { &indexes.deny_subscribe };
        denying.find(topic_of(action), best, &fits);
        for (_, positions) in indexes.denials.iter().filter(|(placeholder, _)| placeholder.is_gap(subject)) {
            let mut earlier = positions.iter().copied().take_while(|place| best.is_none_or(|best| *place < best));
            *best = earlier.find(|place| fits(*place)).or(*best);
        }
    }
}
