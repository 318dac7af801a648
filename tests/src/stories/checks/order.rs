//! `Guarantee::Order`, for each connection of a publisher. Retained messages for a new subscription do not count.

use std::collections::HashMap;

use guarantees::{Exception, OrderChecker, matches, shared_filter};

use super::super::facts::Facts;
use super::super::record::Event;

pub(super) fn reordered_messages(facts: &Facts) -> Vec<String> {
    let published: HashMap<usize, _> = facts.publications.iter().map(|one| (one.number, one)).collect();
    let (mut arrivals, mut found) = (OrderChecker::default(), vec![]);
    for (_, event) in &facts.record.events {
        let Event::Received { conn, number, qos, is_retained: false, .. } = event else { continue };
        let (Some(session), Some(publication)) = (facts.session_of.get(conn), published.get(number)) else { continue };
        let topic = publication.topic.as_str();
        let mut subs = facts.possible_subs(&facts.sessions[*session]);
        let is_shared = subs.any(|sub| shared_filter(&sub.filter).is_some() && matches(&sub.filter, topic));
        // A message that is published at QoS 0 does not wait for the outbox.
        let may_overtake = Exception::OtherQos.applies_if(facts.has_replicas && publication.qos == 0);
        if !Exception::SharedOrder.applies_if(is_shared)
            && let Some(before) = arrivals.record(*session, (publication.conn, topic, *qos, may_overtake), *number)
        {
            let client = facts.sessions[*session].client;
            found.push(format!("message {number} to {topic} came to c{client} after {before} of the same publisher"));
        }
    }
    found
}
