//! `Guarantee::Shared`, for groups that did not change, and whose members were all connected and reachable.

use std::collections::{BTreeMap, HashSet};

use guarantees::{Exception, matches, shared_filter};

use super::super::facts::{Facts, Publication, SHORT_FAULT, Session, Subscription};
use super::loss::{is_connected, messages_of};

/// Acknowledged messages that no member received.
pub(super) fn lost_group_messages(facts: &Facts) -> Vec<String> {
    check_each_group(facts, |publication, filter, count| {
        let is_acknowledged = publication.qos > 0 && publication.acknowledged.is_some_and(|(_, code)| code < 0x80);
        let is_lost = is_acknowledged && count == 0;
        is_lost
            .then(|| format!("message {} to {}: no member of {filter} got it", publication.number, publication.topic))
    })
}

/// Messages that more than one member received.
pub(super) fn duplicated_group_messages(facts: &Facts) -> Vec<String> {
    check_each_group(facts, |publication, filter, count| {
        let what =
            || format!("message {} to {}: {count} members of {filter} got it", publication.number, publication.topic);
        (count > 1).then(what)
    })
}

fn check_each_group(facts: &Facts, check: impl Fn(&Publication, &str, usize) -> Option<String>) -> Vec<String> {
    let mut groups: BTreeMap<&str, Vec<(&Session, &Subscription)>> = BTreeMap::new();
    for session in &facts.sessions {
        for sub in session.subs.iter().filter(|sub| shared_filter(&sub.filter).is_some()) {
            groups.entry(&sub.filter).or_default().push((session, sub));
        }
    }
    let mut found = vec![];
    for (filter, members) in groups {
        for publication in facts.publications.iter().filter(|one| !one.is_empty && matches(filter, &one.topic)) {
            if let Some(live) = stable_members(facts, &members, publication).filter(|live| !live.is_empty()) {
                let count =
                    live.iter().filter(|session| messages_of(facts, session).contains(&publication.number)).count();
                found.extend(check(publication, filter, count));
            }
        }
    }
    found
}

/// The members, if they are known for certain, all connected and all reachable.
fn stable_members<'a>(
    facts: &Facts,
    members: &[(&'a Session, &Subscription)],
    publication: &Publication,
) -> Option<Vec<&'a Session>> {
    let (at, _) = publication.acknowledged?;
    let mut live = vec![];
    let mut seen = HashSet::new();
    for (session, sub) in members {
        let time = |at: usize| facts.record.events[at].0;
        // A node may send a message to a member before it notices the end of the connection (MQTT 5.0, section 4.8.2).
        let is_qos_2 = publication.qos.min(sub.qos) == 2;
        let may_have = |ended| {
            Exception::SentToEndedMember.applies_if(is_qos_2 && time(publication.sent) - time(ended) <= SHORT_FAULT)
        };
        let has_ended_before = session
            .ended
            .is_some_and(|ended| ended < publication.sent && !may_have(ended) && facts.had_all_links(ended, at));
        if has_ended_before || sub.ended.is_some_and(|ended| ended < publication.sent) {
            continue;
        }
        let is_active =
            session.ended.is_none() && sub.left.is_none() && sub.begun.is_some_and(|begun| begun < publication.sent);
        let is_there = is_active && sub.qos > 0 && is_connected(facts, session) && session.conns.len() == 1;
        if !is_there || !facts.were_linked(session.node, publication.node, publication.sent, at) {
            return None;
        }
        // A member may also receive the message through a plain subscription or another group.
        if !is_only_matching_filter(session, &sub.filter, publication) {
            return None;
        }
        if seen.insert(session.begun) {
            live.push(*session);
        }
    }
    facts.had_all_links(publication.sent, at).then_some(live)
}

fn is_only_matching_filter(session: &Session, filter: &str, publication: &Publication) -> bool {
    !session.subs.iter().any(|sub| sub.filter != filter && matches(&sub.filter, &publication.topic))
}
