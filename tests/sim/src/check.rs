//! Checks the observations of a run against the guarantees of `docs/delivery.md`.

use std::collections::BTreeMap;

use guarantees::{Exception, Guarantee, OrderChecker, Violation};

use crate::clock::{Millis, seconds};
use crate::observations::{Arrival, GROUP, Kind, Message, Observations, Subscription};

/// A message is still in flight between nodes for this time after its acknowledgement.
const FORWARDING_TIME: Millis = 1000;
const MAX_DELAY: Millis = 5000;

pub(crate) fn all_violations(observed: &Observations) -> Vec<Violation> {
    let mut found = missing_messages(observed);
    for (name, subscription) in &observed.subscriptions {
        check_duplicates(observed, name, subscription, &mut found);
        if !Exception::SharedOrder.applies_if(name == GROUP) {
            check_order(observed, name, subscription, &mut found);
        }
    }
    check_retained(observed, &mut found);
    found.extend(observed.violations.iter().cloned());
    found.sort_by_key(|violation| violation.guarantee);
    found
}

/// The messages and wills that have yet to arrive.
pub(crate) fn missing_messages(observed: &Observations) -> Vec<Violation> {
    let mut found = Vec::new();
    for (name, subscription) in &observed.subscriptions {
        let Some(confirmed_at) = subscription.confirmed_at else { continue };
        let mut has_arrived = vec![false; observed.messages.len()];
        subscription.arrivals.iter().for_each(|arrival| has_arrived[arrival.message] = true);
        for (number, message) in observed.messages.iter().enumerate() {
            if has_arrived[number] || message.acknowledged_at.is_none() || message.sent_at < confirmed_at {
                continue;
            }
            let guarantee = match message.kind {
                Kind::Delayed | Kind::Will if name == GROUP => continue,
                Kind::Will if !observed.due_wills.contains(&number) => continue,
                _ if observed.excused.contains(&(number, name.clone())) => continue,
                Kind::Will => Guarantee::Will,
                Kind::Plain | Kind::Retained | Kind::Delayed => Guarantee::NoLoss,
            };
            found.push(Violation { guarantee, text: format!("{} never reached {name}", describe(observed, number)) });
        }
    }
    found
}

fn check_duplicates(observed: &Observations, name: &str, subscription: &Subscription, found: &mut Vec<Violation>) {
    let mut first = BTreeMap::new();
    for arrival in &subscription.arrivals {
        let message = &observed.messages[arrival.message];
        if let Some(earlier) = first.insert(arrival.message, arrival)
            && arrival.qos == 2
            && !may_arrive_twice(observed, message, earlier, arrival)
            && !(name == GROUP && may_be_redelivered(observed, message))
        {
            let (message, earlier, later) =
                (describe(observed, arrival.message), seconds(earlier.at), seconds(arrival.at));
            let text = format!("{message} reached {name} at {earlier} and {later}");
            found.push(Violation { guarantee: Guarantee::NoDuplicate, text });
        }
    }
}

fn may_be_redelivered(observed: &Observations, message: &Message) -> bool {
    let until = message.acknowledged_at.unwrap_or(Millis::MAX);
    let mut partitions = observed.partitions_before_stops.iter();
    Exception::MemberNodeFailed.applies_if(partitions.any(|time| (message.sent_at..=until).contains(&time.start)))
}

fn may_arrive_twice(observed: &Observations, message: &Message, first: &Arrival, second: &Arrival) -> bool {
    match message.kind {
        Kind::Will if Exception::CleanWillRepeated.applies_if(!message.is_publisher_persistent) => true,
        Kind::Delayed | Kind::Will if observed.lacks_replicas => {
            Exception::MovedAfterDelayedOrWill.applies_if(first.moves != second.moves)
        }
        _ => Exception::SecondFailure.applies_if(meets_double_fault(observed, message, first)),
    }
}

fn meets_double_fault(observed: &Observations, message: &Message, first: &Arrival) -> bool {
    let published_at = match message.kind {
        Kind::Will => Some(first.at),
        Kind::Delayed => message.acknowledged_at.map(|at| at + MAX_DELAY),
        Kind::Plain | Kind::Retained => message.acknowledged_at,
    };
    let until = published_at.map_or(Millis::MAX, |at| at + FORWARDING_TIME);
    observed.double_faults.iter().any(|fault| until >= fault.start && message.sent_at <= fault.end)
}

/// Each publisher has one topic.
fn check_order(observed: &Observations, name: &str, subscription: &Subscription, found: &mut Vec<Violation>) {
    let mut arrivals = OrderChecker::default();
    for arrival in &subscription.arrivals {
        let message = &observed.messages[arrival.message];
        // A new subscription may miss a message, and still get it when its publisher resends it.
        let is_early = subscription.confirmed_at.is_none_or(|at| message.sent_at < at);
        if matches!(message.kind, Kind::Plain | Kind::Retained)
            && let Some(newest) = arrivals.record(0, (message.publisher.as_str(), arrival.qos), arrival.message)
            && !Exception::UnconfirmedSubscription.applies_if(is_early)
            && !Exception::Redelivered.applies_if(arrival.has_dup_flag && arrival.moves > 0)
            && !Exception::PublisherMoved.applies_if(may_overtake(&observed.messages[newest], message))
            && !Exception::QueuedOnTwoNodes.applies_if(may_be_queued_apart(observed, name, newest, message))
        {
            let text =
                format!("{} reached {name} after {}", describe(observed, arrival.message), describe(observed, newest));
            found.push(Violation { guarantee: Guarantee::Order, text });
        }
    }
}

fn may_overtake(later: &Message, earlier: &Message) -> bool {
    later.publisher_moves != earlier.publisher_moves && earlier.acknowledged_at.is_none_or(|at| at > later.sent_at)
}

/// Only the history can be behind a partition from a publisher that changes nodes.
fn may_be_queued_apart(observed: &Observations, name: &str, later: usize, earlier: &Message) -> bool {
    let later = &observed.messages[later];
    let covers_both = |time: &std::ops::Range<Millis>| {
        earlier.acknowledged_at.is_some_and(|at| time.contains(&at)) && time.contains(&later.sent_at)
    };
    name == crate::history::NAME
        && later.moves_at_acknowledgement != earlier.publisher_moves
        && observed.partitions.iter().any(covers_both)
}

/// One client publishes all retained messages, to one topic.
fn check_retained(observed: &Observations, found: &mut Vec<Violation>) {
    let is_acknowledged = |message: &Message| message.kind == Kind::Retained && message.acknowledged_at.is_some();
    let Some(last) = observed.messages.iter().rposition(is_acknowledged) else { return };
    for (node, retained) in observed.retained.iter().filter(|(_, retained)| **retained < Some(last)) {
        let text = format!("n{} retains {retained:?} and not {}", node + 1, describe(observed, last));
        found.push(Violation { guarantee: Guarantee::Retained, text });
    }
}

fn describe(observed: &Observations, number: usize) -> String {
    let Message { publisher, kind, qos, sent_at, acknowledged_at, .. } = &observed.messages[number];
    let (sent, acknowledged) = (seconds(*sent_at), acknowledged_at.map_or("never".to_owned(), seconds));
    format!("message {number} ({kind:?}, QoS {qos}, from {publisher}, sent {sent}, acknowledged {acknowledged})")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two acknowledged messages at QoS 2, and one subscriber.
    fn sample_observations(kind: Kind, arrivals: &[usize]) -> Observations {
        let message = Message {
            publisher: "p".into(),
            is_publisher_persistent: true,
            publisher_moves: 0,
            moves_at_acknowledgement: 0,
            kind,
            qos: 2,
            sent_at: 10,
            acknowledged_at: Some(20),
        };
        let arrivals = arrivals
            .iter()
            .map(|&message| Arrival { message, qos: 2, at: 30, moves: 0, has_dup_flag: false })
            .collect();
        let subscriptions = [("s".into(), Subscription { confirmed_at: Some(0), arrivals })].into();
        Observations { messages: vec![message; 2], subscriptions, ..Observations::default() }
    }

    fn violated_guarantees(observed: &Observations) -> Vec<Guarantee> {
        all_violations(observed).into_iter().map(|violation| violation.guarantee).collect()
    }

    #[test]
    fn publisher_that_moves_keeps_its_order_if_it_waits() {
        let mut observed = sample_observations(Kind::Plain, &[1, 0]);
        observed.double_faults.push(0..100);
        assert_eq!(violated_guarantees(&observed), [Guarantee::Order]);
        observed.messages[1].publisher_moves = 1;
        assert_eq!(violated_guarantees(&observed), []);
        observed.messages[1].sent_at = 20;
        assert_eq!(violated_guarantees(&observed), [Guarantee::Order]);
    }

    #[test]
    fn will_of_a_persistent_session_arrives_once() {
        assert_eq!(violated_guarantees(&sample_observations(Kind::Will, &[0, 0])), [Guarantee::NoDuplicate]);
    }

    #[test]
    fn each_violation_is_found() {
        assert_eq!(violated_guarantees(&sample_observations(Kind::Plain, &[0, 1])), []);
        assert_eq!(violated_guarantees(&sample_observations(Kind::Plain, &[1])), [Guarantee::NoLoss]);
        assert_eq!(violated_guarantees(&sample_observations(Kind::Delayed, &[0])), [Guarantee::NoLoss]);
        assert_eq!(violated_guarantees(&sample_observations(Kind::Plain, &[0, 1, 0])), [Guarantee::NoDuplicate]);
        let delayed = sample_observations(Kind::Delayed, &[0, 1, 0]);
        assert_eq!(violated_guarantees(&Observations { lacks_replicas: true, ..delayed }), [Guarantee::NoDuplicate]);
        assert_eq!(violated_guarantees(&sample_observations(Kind::Plain, &[1, 0])), [Guarantee::Order]);
        assert_eq!(
            violated_guarantees(&Observations { due_wills: vec![1], ..sample_observations(Kind::Will, &[0]) }),
            [Guarantee::Will]
        );
        let retained = [(0, Some(1)), (1, Some(0)), (2, None)].into();
        assert_eq!(
            violated_guarantees(&Observations { retained, ..sample_observations(Kind::Retained, &[0, 1]) }),
            [Guarantee::Retained; 2]
        );
    }
}
