//! `Guarantee::OnlySubscribed`.

use guarantees::{Exception, matches};

use super::super::facts::Facts;
use super::super::record::{Event, EventIndex};

pub(super) fn deliveries_without_subscription(facts: &Facts) -> Vec<String> {
    let mut found = vec![];
    for (at, (_, event)) in facts.record.events.iter().enumerate() {
        let Event::Received { conn, number, is_dup, .. } = event else { continue };
        let Some(session) = facts.session_of.get(conn).map(|session| &facts.sessions[*session]) else { continue };
        let Some(publication) = facts.publications.iter().find(|one| one.number == *number) else { continue };
        let is_subscribed = session.subs.iter().any(|sub| {
            sub.asked < at && sub.ended.unwrap_or(EventIndex::MAX) > at && matches(&sub.filter, &publication.topic)
        });
        if !is_subscribed && !session.is_uncertain && !Exception::RestoredInFlight.applies_if(*is_dup) {
            found.push(format!("message {number} to {} reached unsubscribed c{}", publication.topic, session.client));
        }
    }
    found
}
