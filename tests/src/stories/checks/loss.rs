//! `Guarantee::NoLoss`, for sessions that are connected at the end. Only those show what they have.

use std::collections::HashSet;

use guarantees::{Exception, matches, shared_filter};

use super::super::facts::{Facts, Publication, Session, Subscription};
use super::super::record::{Event, EventIndex};

pub(super) fn missing_messages(facts: &Facts) -> Vec<String> {
    let mut found = vec![];
    for session in facts.sessions.iter().filter(|session| session.ended.is_none() && is_connected(facts, session)) {
        let received = messages_of(facts, session);
        for publication in facts.publications.iter().filter(|one| !one.is_empty && !received.contains(&one.number)) {
            if must_receive(facts, session, publication) {
                let (Publication { number, topic, qos, node, .. }, client, home) =
                    (publication, session.client, session.node);
                found.push(format!(
                    "message {number} to {topic} at QoS {qos} from n{node} never reached c{client} on n{home}"
                ));
            }
        }
    }
    found
}

pub(super) fn unanswered_publishes(facts: &Facts) -> Vec<String> {
    let gone = ended_connections(facts);
    let unanswered = facts.publications.iter().filter(|one| {
        let conn = &facts.record.conns[one.conn];
        let is_dead = facts.deaths.iter().any(|(at, node)| *node == conn.node && *at > one.sent);
        one.qos > 0 && one.acknowledged.is_none() && !gone.contains(&one.conn) && !is_dead
    });
    unanswered
        .map(|one| format!("message {} to {} on n{} was never answered", one.number, one.topic, one.node))
        .collect()
}

/// The connections that have ended.
pub(super) fn ended_connections(facts: &Facts) -> HashSet<usize> {
    let conns = facts.record.events.iter().filter_map(|(_, event)| match event {
        Event::Leaving(conn) | Event::Closed { conn, .. } => Some(*conn),
        _ => None,
    });
    conns.collect()
}

pub(super) fn is_connected(facts: &Facts, session: &Session) -> bool {
    session.conns.last().is_some_and(|last| !ended_connections(facts).contains(last))
}

pub(super) fn messages_of(facts: &Facts, session: &Session) -> HashSet<usize> {
    let received = facts.record.events.iter().filter_map(|(_, event)| match event {
        Event::Received { conn, number, .. } if session.conns.contains(conn) => Some(*number),
        _ => None,
    });
    received.collect()
}

fn must_receive(facts: &Facts, session: &Session, publication: &Publication) -> bool {
    let Some((at, code)) = publication.acknowledged else { return false };
    let subscribed = session.subs.iter().any(|sub| {
        // A session that unsubscribes after the acknowledgement already has the message.
        let is_active =
            sub.begun.is_some_and(|begun| begun < publication.sent) && sub.left.is_none_or(|left| left > at);
        let is_reached =
            was_reachable(facts, session, publication, at) || !may_miss(facts, session, sub, publication, at);
        let is_match = shared_filter(&sub.filter).is_none() && matches(&sub.filter, &publication.topic);
        is_active && is_reached && is_match && sub.qos > 0
    });
    code < 0x80 && publication.qos > 0 && subscribed
}

/// Whether the session may miss a message from the other side of a long partition.
fn may_miss(
    facts: &Facts,
    session: &Session,
    sub: &Subscription,
    publication: &Publication,
    until: EventIndex,
) -> bool {
    let nodes = || session.conns.iter().map(|conn| facts.record.conns[*conn].node);
    if facts.has_replicas {
        let had_second_fault = nodes().any(|node| facts.had_second_fault(node, publication.sent, until));
        return Exception::IsolatedCleanSession.applies_if(!session.is_persistent)
            || Exception::FencedWithoutReplica.applies_if(facts.has_replicas_in_memory && had_second_fault);
    }
    let is_on_one_side =
        nodes().all(|one| nodes().all(|other| facts.were_linked(one, other, sub.asked, EventIndex::MAX)));
    let was_announced = |until| nodes().all(|node| facts.were_linked(node, publication.node, sub.asked, until));
    Exception::SessionOnBothSides.applies_if(!is_on_one_side)
        || Exception::SubscribedInPartition.applies_if(!sub.begun.is_some_and(was_announced))
        || Exception::Unsubscribed.applies_if(sub.left.is_some())
        || Exception::UncoveredFailure.applies_if(!facts.deaths.is_empty())
}

fn was_reachable(facts: &Facts, session: &Session, publication: &Publication, until: EventIndex) -> bool {
    // Also excuse messages on their way to a node where the session was before.
    let mut nodes = session.conns.iter().map(|conn| facts.record.conns[*conn].node);
    session.begun < publication.sent
        && nodes.all(|node| facts.were_linked(node, publication.node, publication.sent, until))
}
