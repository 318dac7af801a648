//! All rules of a node: finds those that match a message, and runs them for it and for what they republish.

use std::sync::Arc;

use mqtt::trie::Trie;

use crate::budget::{Budget, Limits};
use crate::error::Failure;
use crate::input::{Fields, Input, Publication};
use crate::rule::{Destination, Made, Output, Rule};
use crate::source::Source;

pub const MAX_RULES: usize = 1000;
/// The most rules that can follow each other through `republish`.
const MAX_CHAIN: usize = 8;

#[derive(Debug, Default)]
pub struct RuleSet {
    rules: Vec<Arc<Rule>>,
    /// The positions of the enabled rules with this filter.
    by_topic: Trie<Vec<usize>>,
    /// Those of the enabled rules with other sources.
    others: Vec<usize>,
    ends: Ends,
}

/// The first and last bytes that a topic can have if it matches a filter. It rules out most topics without a look-up.
/// The first byte chooses the word, and the last byte the bit.
#[derive(Debug)]
struct Ends([u64; 256]);

impl Default for Ends {
    fn default() -> Self {
        Self([0; 256])
    }
}

impl Ends {
    fn add(&mut self, filter: &str) {
        let literal = |byte: Option<u8>| byte.filter(|byte| !b"+#".contains(byte));
        let bits = literal(filter.bytes().next_back()).map_or(u64::MAX, |last| 1 << (last % 64));
        match literal(filter.bytes().next()) {
            Some(first) => self.0[usize::from(first)] |= bits,
            None => self.0.iter_mut().for_each(|word| *word |= bits),
        }
    }

    #[inline]
    fn allow(&self, topic: &str) -> bool {
        let ends = topic.as_bytes().first().zip(topic.as_bytes().last());
        ends.is_some_and(|(first, last)| self.0[usize::from(*first)] & 1 << (last % 64) != 0)
    }
}

/// What one rule has made of one input.
#[derive(Clone, Copy, Debug)]
pub enum Verdict<'v> {
    /// It has at least one row.
    Passed {
        actions: usize,
    },
    NoResult,
    Failed(&'v Failure),
}

#[derive(Debug, Default)]
pub struct Outcome {
    /// In the order in which they are to be routed.
    pub outputs: Vec<Output>,
    /// The rule that refuses the message. Only its own outputs are left then.
    pub rejected_by: Option<usize>,
    pub steps: usize,
}

struct Run<'r> {
    set: &'r RuleSet,
    budget: Budget,
    /// For the outputs of `on_error`, because the rules may have used up their budget.
    reserve: Budget,
    /// The rules that have led to the present input.
    chain: Vec<usize>,
    node: &'r str,
    observe: &'r mut dyn FnMut(usize, Verdict<'_>),
}

impl RuleSet {
    /// Rules that reject come first, so that the others cannot use up their steps. Otherwise, rules run by their ids.
    #[must_use]
    pub fn new(mut rules: Vec<Arc<Rule>>) -> Self {
        rules.sort_by(|one, other| (!one.rejects(), one.id()).cmp(&(!other.rejects(), other.id())));
        let mut set = Self::default();
        for (place, rule) in rules.iter().enumerate().filter(|(_, rule)| rule.definition().enable) {
            for source in rule.sources() {
                match source {
                    Source::Topic(filter) => {
                        set.ends.add(filter);
                        set.by_topic.get_or_insert_with(&filter.as_str().into(), Vec::new).push(place)
                    }
                    Source::Bridge(_) | Source::Event(_) => set.others.push(place),
                }
            }
        }
        Self { rules, ..set }
    }

    /// Positions in verdicts and outputs refer to this list.
    #[must_use]
    pub fn rules(&self) -> &[Arc<Rule>] {
        &self.rules
    }

    /// Whether an enabled rule has events as a source.
    #[must_use]
    pub fn has_events(&self) -> bool {
        self.others.iter().any(|place| self.rules[*place].has_events())
    }

    /// Whether a rule may run for a message. False costs at most one look-up.
    #[inline]
    #[must_use]
    pub fn may_match(&self, topic: &str, is_of_bridge: impl FnOnce() -> bool) -> bool {
        (self.ends.allow(topic) && self.has_filter_for(topic)) || (!self.others.is_empty() && is_of_bridge())
    }

    fn has_filter_for(&self, topic: &str) -> bool {
        let mut is_found = false;
        self.by_topic.matches(topic, |_| is_found = true);
        is_found
    }

    fn matching(&self, input: Input<'_>) -> Vec<usize> {
        let mut places = Vec::new();
        if input.event().is_none() {
            self.by_topic.matches(input.topic(), |found| places.extend(found));
        }
        if input.event().is_some() || input.bridge().is_some() {
            places.extend(self.others.iter().filter(|place| self.rules[**place].matches(input)));
        }
        places.sort_unstable();
        places.dedup();
        places
    }

    /// Computes all outputs, and has no effect but to call `observe` for each rule that has run. `node` is the name of this node.
    pub fn run(
        &self,
        input: Input<'_>,
        node: &str,
        limits: Limits,
        observe: &mut dyn FnMut(usize, Verdict<'_>),
    ) -> Outcome {
        let mut run = Run {
            set: self,
            budget: Budget::new(limits),
            reserve: Budget::new(limits),
            chain: Vec::new(),
            node,
            observe,
        };
        let (outputs, rejected_by) = run.all(input);
        Outcome { outputs, rejected_by, steps: run.budget.used_steps() }
    }
}

impl Run<'_> {
    /// Returns the outputs, and the rule that rejects the input.
    fn all(&mut self, input: Input<'_>) -> (Vec<Output>, Option<usize>) {
        let (set, mut outputs) = (self.set, Vec::new());
        let fields = Fields::new(input, self.chain.last().map(|place| set.rules[*place].id()));
        for place in set.matching(input) {
            let (rule, mut made) = (&set.rules[place], Made::default());
            if self.chain.contains(&place) {
                continue;
            }
            let rows = match self.chain.len() {
                MAX_CHAIN.. => Err(Failure::new(format!("{MAX_CHAIN} rules have already republished this message"))),
                _ => rule.run(place, &fields, &mut self.budget, &mut made),
            };
            match rows {
                Ok(0) => (self.observe)(place, Verdict::NoResult),
                Ok(_) if rule.rejects() => {
                    (self.observe)(place, Verdict::Passed { actions: made.outputs.len() + 1 });
                    return (self.with_followers(place, input, made.outputs), Some(place));
                }
                Ok(_) => {
                    (self.observe)(place, Verdict::Passed { actions: made.outputs.len() });
                    let own = self.with_followers(place, input, made.outputs);
                    if outputs.is_empty() { outputs = own } else { outputs.extend(own) }
                }
                Err(failure) => {
                    (self.observe)(place, Verdict::Failed(&failure));
                    let size = input.payload().map_or(0, <[u8]>::len);
                    if rule.definition().on_error.is_some()
                        && self.reserve.output().and_then(|()| self.reserve.keep(size)).is_ok()
                    {
                        outputs.extend(rule.failed(place, input, &failure, self.budget.limits));
                    }
                }
            }
        }
        (outputs, None)
    }

    /// Adds the outputs of the rules that a republished message meets. One that they reject is left out.
    fn with_followers(&mut self, place: usize, input: Input<'_>, outputs: Vec<Output>) -> Vec<Output> {
        let set = self.set;
        let has_followers = |output: &Output| {
            output.destination == Destination::Subscribers { is_direct: false }
                && set.may_match(output.message.topic(), || false)
        };
        if !outputs.iter().any(has_followers) {
            return outputs;
        }
        let mut all = Vec::new();
        self.chain.push(place);
        for output in outputs {
            let (mut followers, mut rejected_by) = (Vec::new(), None);
            if has_followers(&output) {
                let Output { message, expires_in, .. } = &output;
                let publication = Publication {
                    message,
                    topic: message.topic(),
                    id: input.seed().wrapping_add(u128::from(self.budget.draw()) << 48),
                    publisher: input.publisher(),
                    ip: None,
                    port: None,
                    bridge: None,
                    at: input.now(),
                    expires_in: *expires_in,
                    node: self.node,
                };
                (followers, rejected_by) = self.all(Input::Message(&publication));
            }
            all.extend(rejected_by.is_none().then_some(output).into_iter().chain(followers));
        }
        self.chain.pop();
        all
    }
}
