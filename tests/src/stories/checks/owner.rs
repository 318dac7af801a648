//! `Guarantee::SingleOwner` and `Guarantee::SessionPresent`.

use std::collections::{BTreeSet, HashMap, HashSet};

use guarantees::Exception;

use super::super::facts::{Facts, SHORT_FAULT};
use super::super::record::{Conn, Event};
use super::loss::ended_connections;

/// Open connections that a later connection of the same client should have closed.
pub(super) fn stale_open_connections(facts: &Facts) -> Vec<String> {
    let gone = ended_connections(facts);
    let open = facts.session_of.keys().filter(|conn| !gone.contains(conn)).filter(|conn| {
        let conn = &facts.record.conns[**conn];
        !is_dead(facts, conn.node, conn.restarts)
    });
    let has_moved = |conn: &&usize| {
        let client = facts.record.conns[**conn].client;
        let later =
            facts.session_of.keys().filter(|later| *later > *conn && facts.record.conns[**later].client == client);
        later.into_iter().any(|later| !died_unannounced(facts, **conn, *later))
    };
    let stale = open.filter(has_moved);
    let stale = stale.map(|conn| {
        let conn = &facts.record.conns[*conn];
        format!("c{} has two connections, the older one to n{}", conn.client, conn.node)
    });
    stale.collect()
}

/// Connections that were closed although they were their client's last.
pub(super) fn wrongly_closed(facts: &Facts) -> Vec<String> {
    let (mut last, mut left, mut dead) = (HashMap::new(), HashSet::new(), HashSet::new());
    let mut found = vec![];
    for (at, (_, event)) in facts.record.events.iter().enumerate() {
        match event {
            Event::Connecting(conn) => drop(last.insert(facts.record.conns[*conn].client, *conn)),
            Event::Leaving(conn) | Event::Refused(conn) => drop(left.insert(*conn)),
            Event::Killed(node) => {
                let conns = facts.record.conns.iter().enumerate();
                dead.extend(conns.filter(|(_, conn)| conn.node == *node).map(|(number, _)| number));
            }
            Event::Closed { conn, code } => {
                let (client, node) = (facts.record.conns[*conn].client, facts.record.conns[*conn].node);
                let is_excused = facts.has_replicas
                    && matches!(code, None | Some(0x89))
                    && Exception::FencedNode.applies_if(facts.was_partitioned(
                        node,
                        connect_position(facts, *conn),
                        at,
                    ));
                if last.get(&client) == Some(conn) && !left.contains(conn) && !dead.contains(conn) && !is_excused {
                    found
                        .push(format!("c{client} was closed on n{node} (reason {code:02x?}), and no other has its id"));
                }
            }
            _ => {}
        }
    }
    found
}

pub(super) fn wrong_session_present(facts: &Facts) -> Vec<String> {
    let wrong = facts.connacks.iter().filter(|(_, is_present, expected)| *expected == Some(!is_present));
    let wrong = wrong.map(|(conn, is_present, _)| (&facts.record.conns[*conn], is_present));
    wrong
        .map(|(conn, is_present)| format!("c{} on n{}: Session Present is {is_present}", conn.client, conn.node))
        .collect()
}

/// Clients whose session may remain on a node: every node that could report the takeover is dead, or the new owner died before it
/// had the session. With replicas, a node may also have stored a session and been fenced before its CONNACK.
pub(in super::super) fn stale_sessions(facts: &Facts, node: usize) -> BTreeSet<usize> {
    let here = facts.record.conns.iter().enumerate().filter(|(_, conn)| conn.node == node);
    let is_stale = |(number, conn): &(usize, &Conn)| {
        facts.session_of.keys().any(|later| {
            let successor = &facts.record.conns[*later];
            let was_sudden =
                || successor.node != node && node_death_after(facts, *later).is_some_and(|(_, is_sudden)| is_sudden);
            *later > *number
                && successor.client == conn.client
                && (was_sudden() || died_unannounced(facts, *number, *later))
        })
    };
    let is_alone = |(number, conn): &(usize, &Conn)| {
        let at = connect_position(facts, *number);
        // A fenced node is still alone after its links have healed.
        let is_partitioned = facts.had_link_failure(conn.node, at, at) || facts.was_partitioned(conn.node, at, at);
        Exception::IsolatedCleanStart.applies_if(facts.has_replicas && !conn.is_persistent && is_partitioned)
    };
    let is_unanswered = |(number, conn): &(usize, &Conn)| {
        let is_accepted = |later: &usize| later >= number && facts.record.conns[*later].client == conn.client;
        let is_refused = facts.record.events.iter().any(|(_, event)| *event == Event::Refused(*number));
        let is_answered = is_refused || facts.session_of.keys().any(is_accepted);
        Exception::UnansweredConnect.applies_if(facts.has_replicas && conn.is_persistent && !is_answered)
    };
    let anywhere = facts.record.conns.iter().enumerate().filter(|one| is_alone(one) || is_unanswered(one));
    here.filter(is_stale).chain(anywhere).map(|(_, conn)| conn.client).collect()
}

/// Whether the node of the later connection died before it could notify the previous node. Either both were partitioned
/// for long. Or the node accepted the client while it could not reach another node, perhaps the registrar, and died a
/// moment later.
fn died_unannounced(facts: &Facts, before: usize, later: usize) -> bool {
    let (one, other) = (&facts.record.conns[before], &facts.record.conns[later]);
    let Some((at, is_sudden)) = node_death_after(facts, later) else { return false };
    let begun = connect_position(facts, later);
    let was_alone = is_sudden && facts.had_link_failure(other.node, begun, at);
    one.node != other.node
        && Exception::UncoveredFailure.applies_if(was_alone || !facts.were_linked(one.node, other.node, begun, at))
}

pub(super) fn connect_position(facts: &Facts, conn: usize) -> usize {
    facts.record.events.iter().position(|(_, event)| *event == Event::Connecting(conn)).unwrap_or_default()
}

/// When the node of a connection died, and whether that was within a moment after CONNACK, or before it.
fn node_death_after(facts: &Facts, conn: usize) -> Option<(usize, bool)> {
    let (events, begun) = (&facts.record.events, connect_position(facts, conn));
    let (at, _) = facts.deaths.iter().find(|(at, node)| *node == facts.record.conns[conn].node && *at > begun)?;
    let is_answer = |event: &Event| matches!(event, Event::Connected { conn: one, .. } if *one == conn);
    let answered = events[begun..*at].iter().find(|(_, event)| is_answer(event)).map(|(time, _)| *time);
    Some((*at, answered.is_none_or(|answered| events[*at].0 - answered < SHORT_FAULT)))
}

fn is_dead(facts: &Facts, node: usize, restarts: usize) -> bool {
    facts.deaths.iter().filter(|(_, dead)| *dead == node).count() > restarts
}
