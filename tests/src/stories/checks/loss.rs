//! An acknowledged message of QoS 1 or 2 reaches every session that was subscribed before it was sent. This includes
//! sessions that unsubscribed after the acknowledgement. Only a session that is connected at the end shows what it has.
//!
//! Excused across a long partition without replicas:
//! - A session that was on both sides. delivery.md: "If a client has a session on both sides, the newer session wins."
//! - A new subscription. delivery.md: "Subscriptions from during the partition may miss the latter."
//! - A subscription that has ended. delivery.md: "the subscriber receives no further messages for that filter".
//! - Any session, if a node died too. delivery.md: "The guarantees for failures apply to persistent sessions with
//!   replicas, and to one failure at a time."
//!
//! Excused across a long partition with replicas:
//! - A clean session. delivery.md: "Its clean sessions miss the messages of the majority."
//! - A second fault. delivery.md: "With `memory`, a node is fenced while it has no replica".

use std::collections::HashSet;

use super::super::facts::{Facts, Publication, Session, Sub, matches, shared};
use super::super::record::{At, Event};

pub(super) fn missing(facts: &Facts) -> Vec<String> {
    let mut found = vec![];
    for session in facts.sessions.iter().filter(|session| session.ended.is_none() && is_connected(facts, session)) {
        let had = had(facts, session);
        for publication in facts.publications.iter().filter(|one| !one.is_empty && !had.contains(&one.number)) {
            if is_due(facts, session, publication) {
                found.push(format!(
                    "message {} to {} at QoS {}, acknowledged on n{}, never came to c{} on n{}",
                    publication.number,
                    publication.topic,
                    publication.qos,
                    publication.node,
                    session.client,
                    session.node
                ));
            }
        }
    }
    found
}

pub(super) fn unanswered(facts: &Facts) -> Vec<String> {
    let gone: HashSet<usize> = facts.record.events.iter().filter_map(|(_, event)| ended(event)).collect();
    let unanswered = facts.publications.iter().filter(|one| {
        let conn = &facts.record.conns[one.conn];
        let is_dead = facts.deaths.iter().any(|(at, node)| *node == conn.node && *at > one.sent);
        one.qos > 0 && one.acknowledged.is_none() && !gone.contains(&one.conn) && !is_dead
    });
    unanswered
        .map(|one| format!("message {} to {} on n{} was never answered", one.number, one.topic, one.node))
        .collect()
}

pub(super) const fn ended(event: &Event) -> Option<usize> {
    match event {
        Event::Leaving(conn) | Event::Closed { conn, .. } => Some(*conn),
        _ => None,
    }
}

pub(super) fn is_connected(facts: &Facts, session: &Session) -> bool {
    let Some(last) = session.conns.last() else { return false };
    !facts.record.events.iter().any(|(_, event)| ended(event) == Some(*last))
}

pub(super) fn had(facts: &Facts, session: &Session) -> HashSet<usize> {
    let came = facts.record.events.iter().filter_map(|(_, event)| match event {
        Event::Came { conn, number, .. } if session.conns.contains(conn) => Some(*number),
        _ => None,
    });
    came.collect()
}

fn is_due(facts: &Facts, session: &Session, publication: &Publication) -> bool {
    let Some((at, code)) = publication.acknowledged else { return false };
    let subscribed = session.subs.iter().any(|sub| {
        // A session that unsubscribes after the acknowledgement already has the message.
        let stands = sub.begun.is_some_and(|begun| begun < publication.sent) && sub.left.is_none_or(|left| left > at);
        let is_reached = is_near(facts, session, publication, at)
            || match facts.has_replicas {
                true => session.is_kept && !may_lack_replica(facts, session, publication, at),
                false => is_kept_for(facts, session, sub, publication),
            };
        stands && is_reached && sub.qos > 0 && shared(&sub.filter).is_none() && matches(&sub.filter, &publication.topic)
    });
    code < 0x80 && publication.qos > 0 && subscribed
}

fn may_lack_replica(facts: &Facts, session: &Session, publication: &Publication, until: At) -> bool {
    let mut nodes = session.conns.iter().map(|conn| facts.record.conns[*conn].node);
    facts.has_replicas_in_memory && nodes.any(|node| facts.was_separated_by_second_fault(node, publication.sent, until))
}

/// Whether the publisher's node keeps the message until a partition ends.
fn is_kept_for(facts: &Facts, session: &Session, sub: &Sub, publication: &Publication) -> bool {
    let nodes = || session.conns.iter().map(|conn| facts.record.conns[*conn].node);
    let is_on_one_side = nodes().all(|one| nodes().all(|other| facts.were_together(one, other, sub.asked, At::MAX)));
    let is_known = sub
        .begun
        .is_some_and(|begun| nodes().all(|node| facts.were_together(node, publication.node, sub.asked, begun)));
    is_on_one_side && is_known && sub.left.is_none() && facts.deaths.is_empty()
}

fn is_near(facts: &Facts, session: &Session, publication: &Publication, until: At) -> bool {
    // Also excuse messages on their way to a node where the session was before.
    let mut nodes = session.conns.iter().map(|conn| facts.record.conns[*conn].node);
    session.begun < publication.sent
        && nodes.all(|node| facts.were_together(node, publication.node, publication.sent, until))
}
