//! `Guarantee::Retained`. The latest message is certain if it was acknowledged, and no other one was in flight.

use std::collections::BTreeMap;

use guarantees::Exception;

use super::super::facts::{Facts, Publication};

/// The messages that a node gave to a new subscriber: numbers by topic.
pub(in super::super) type RetainedSet = BTreeMap<String, usize>;

pub(super) fn wrong_retained_messages(facts: &Facts, retained_sets: &[RetainedSet]) -> Vec<String> {
    let mut found = vec![];
    for (node, retained_set) in retained_sets.iter().enumerate().skip(1) {
        if *retained_set != retained_sets[0] {
            found.push(format!("n{node} retains {retained_set:?}, n0 {:?}", retained_sets[0]));
        }
    }
    let mut topics: BTreeMap<&str, Vec<&Publication>> = BTreeMap::new();
    for publication in facts.publications.iter().filter(|one| one.is_retained) {
        topics.entry(&publication.topic).or_default().push(publication);
    }
    for (topic, writes) in topics {
        let Some(expected) = last_write_if_certain(facts, &writes) else { continue };
        let actual = retained_sets[0].get(topic).copied();
        if actual != expected {
            found.push(format!("n0 retains {actual:?} for {topic}, the last write left {expected:?}"));
        }
    }
    found
}

fn last_write_if_certain(facts: &Facts, writes: &[&Publication]) -> Option<Option<usize>> {
    let (last, before) = writes.split_last()?;
    let is_settled = |one: &&Publication| one.acknowledged.is_some_and(|(at, _)| at < last.sent);
    let is_sure = before.iter().all(is_settled) && last.acknowledged.is_some_and(|(_, code)| code < 0x80);
    // A partition may have left the message only on a node that died.
    let has_died = facts.deaths.iter().any(|(at, _)| *at > last.sent && !facts.had_all_links(last.sent, *at));
    (is_sure && !Exception::RetainedOnDeadNode.applies_if(has_died)).then(|| (!last.is_empty).then_some(last.number))
}
