//! A session receives a message once, and once more for each of its shared subscriptions. At QoS 1, repetitions with
//! DUP are allowed, because the receiver can recognize them. Excused: copies of retained messages, and one more copy if the
//! receiver's node died before the publisher had its acknowledgement. With replicas, also one more for a
//! client that changed nodes during a partition, and one more for each group if a partition caught the message on its way.

use std::collections::{BTreeMap, BTreeSet};

use super::super::facts::{Facts, Session, matches, shared};
use super::super::record::{At, Event};
use super::owner::begin;

pub(super) fn twice(facts: &Facts) -> Vec<String> {
    let mut came: BTreeMap<(usize, usize), Vec<usize>> = BTreeMap::new();
    for (_, event) in &facts.record.events {
        if let Event::Came { conn, number, qos, is_dup, is_retained: false } = event
            && (*qos == 2 || !is_dup)
            && let Some(session) = facts.session_of.get(conn)
        {
            came.entry((*session, *number)).or_default().push(facts.record.conns[*conn].node);
        }
    }
    let mut found = vec![];
    for ((session, number), nodes) in came {
        let session = &facts.sessions[session];
        let Some(publication) = facts.publications.iter().find(|one| one.number == number) else { continue };
        let subs = facts.possible_subs(session);
        let matching = subs.filter(|sub| matches(&sub.filter, &publication.topic)).map(|sub| sub.filter.as_str());
        let (groups, plain): (BTreeSet<&str>, BTreeSet<&str>) = matching.partition(|filter| shared(filter).is_some());
        let is_plain = !plain.is_empty();
        let acknowledged = publication.acknowledged.map_or(At::MAX, |(at, _)| at);
        let is_in_flight = |at: &At| (publication.sent..acknowledged).contains(at);
        let has_died = facts.deaths.iter().any(|(at, node)| nodes.contains(node) && is_in_flight(at));
        let (count, allowed) = (nodes.len(), groups.len() + usize::from(is_plain));
        let has_roamed = facts.has_replicas && (session.is_murky || has_moved_in_partition(facts, session));
        let is_unconfirmed = facts.has_replicas && facts.has_waited_for_partition(publication);
        let offered_again = if is_unconfirmed { groups.len() } else { 0 };
        if count > allowed.max(1) + usize::from(has_died || has_roamed) + offered_again {
            found.push(format!("message {number} to {} came {count} times to c{}", publication.topic, session.client));
        }
    }
    found
}

pub(super) fn has_moved_in_partition(facts: &Facts, session: &Session) -> bool {
    let moves =
        session.conns.windows(2).filter(|two| facts.record.conns[two[0]].node != facts.record.conns[two[1]].node);
    moves.map(|two| begin(facts, two[1])).any(|at| !facts.was_whole(at, at))
}
