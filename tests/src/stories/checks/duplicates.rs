//! `Guarantee::NoDuplicate`. Each shared subscription may deliver once more. Retained messages do not count.

use std::collections::{BTreeMap, BTreeSet};

use guarantees::{Exception, matches, shared_filter};

use super::super::facts::Facts;
use super::super::record::{Event, EventIndex};

pub(super) fn duplicate_deliveries(facts: &Facts) -> Vec<String> {
    let mut received: BTreeMap<(usize, usize), Vec<usize>> = BTreeMap::new();
    for (_, event) in &facts.record.events {
        if let Event::Received { conn, number, qos, is_dup, is_retained: false } = event
            && !Exception::AtLeastOnce.applies_if(*qos != 2 && *is_dup)
            && let Some(session) = facts.session_of.get(conn)
        {
            received.entry((*session, *number)).or_default().push(facts.record.conns[*conn].node);
        }
    }
    let mut found = vec![];
    for ((session, number), nodes) in received {
        let session = &facts.sessions[session];
        let Some(publication) = facts.publications.iter().find(|one| one.number == number) else { continue };
        let subs = facts.possible_subs(session);
        let matching = subs.filter(|sub| matches(&sub.filter, &publication.topic)).map(|sub| sub.filter.as_str());
        let (groups, plain): (BTreeSet<&str>, BTreeSet<&str>) =
            matching.partition(|filter| shared_filter(filter).is_some());
        let is_plain = !plain.is_empty();
        let acknowledged = publication.acknowledged.map_or(EventIndex::MAX, |(at, _)| at);
        let is_in_flight = |at: &EventIndex| (publication.sent..acknowledged).contains(at);
        let has_died = facts.deaths.iter().any(|(at, node)| nodes.contains(node) && is_in_flight(at));
        let was_partitioned = nodes.iter().any(|node| facts.was_partitioned(*node, publication.sent, acknowledged));
        let qos = facts
            .possible_subs(session)
            .filter(|sub| matches(&sub.filter, &publication.topic))
            .map(|sub| sub.qos)
            .fold(publication.qos, u8::min);
        let (count, allowed) = (nodes.len(), groups.len() + usize::from(is_plain));
        let excused = match facts.has_replicas {
            false if !groups.is_empty() && Exception::MemberNodeFailed.applies_if(was_partitioned) => groups.len(),
            false => usize::from(Exception::NodeFailedInFlight.applies_if(has_died)),
            true if qos == 2 => 0,
            true if Exception::AtLeastOnce
                .applies_if(has_died || !facts.had_all_links(publication.sent, acknowledged)) =>
            {
                allowed
            }
            true => groups.iter().filter(|group| has_lost_member(facts, group, publication.sent)).count(),
        };
        if count > allowed.max(1) + excused {
            found.push(format!("message {number} to {} came {count} times to c{}", publication.topic, session.client));
        }
    }
    found
}

/// Whether a node died or may have been fenced after `since` on which a client had joined this group.
fn has_lost_member(facts: &Facts, group: &str, since: EventIndex) -> bool {
    let has_died = |node| facts.deaths.iter().any(|(at, dead)| *dead == node && *at > since);
    let has_failed = |node| has_died(node) || facts.was_partitioned(node, since, EventIndex::MAX);
    Exception::AtLeastOnce.applies_if(facts.record.events.iter().any(|(_, event)| {
        matches!(event, Event::Subscribing { conn, filter, .. } if filter == group && has_failed(facts.record.conns[*conn].node))
    }))
}
