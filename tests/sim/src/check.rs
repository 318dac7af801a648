//! Checks a history against the guarantees of `docs/delivery.md`.

use std::collections::BTreeMap;

use guarantees::{Arrivals, Exception, Guarantee, Violation};

use crate::clock::{Millis, seconds};
use crate::observations::{Arrival, Form, GROUP, History, Message, Subscription};

/// A message is still in flight between nodes for this time after its acknowledgement.
const FORWARDING_TIME: Millis = 1000;
const LONGEST_DELAY: Millis = 5000;

pub(crate) fn all(history: &History) -> Vec<Violation> {
    let mut found = missing(history);
    for (name, subscription) in &history.subscriptions {
        duplicates(history, name, subscription, &mut found);
        if !Exception::SharedOrder.when(name == GROUP) {
            order(history, name, subscription, &mut found);
        }
    }
    retained(history, &mut found);
    found.extend(history.violations.iter().cloned());
    found.sort_by_key(|violation| violation.guarantee);
    found
}

/// The messages and wills that have yet to arrive.
pub(crate) fn missing(history: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    for (name, subscription) in &history.subscriptions {
        let Some(confirmed_at) = subscription.confirmed_at else { continue };
        let mut has_arrived = vec![false; history.messages.len()];
        subscription.arrivals.iter().for_each(|arrival| has_arrived[arrival.message] = true);
        for (number, message) in history.messages.iter().enumerate() {
            if has_arrived[number] || message.acknowledged_at.is_none() || message.sent_at < confirmed_at {
                continue;
            }
            let guarantee = match message.form {
                Form::Delayed | Form::Will if name == GROUP => continue,
                Form::Delayed if Exception::DelayedInMemory.when(history.stops_node_in_memory) => continue,
                Form::Will if !history.due_wills.contains(&number) => continue,
                Form::Will if history.excused_wills.contains(&(number, name.clone())) => continue,
                Form::Will => Guarantee::Will,
                Form::Plain | Form::Retained | Form::Delayed => Guarantee::NoLoss,
            };
            found.push(Violation { guarantee, text: format!("{} never reached {name}", describe(history, number)) });
        }
    }
    found
}

fn duplicates(history: &History, name: &str, subscription: &Subscription, found: &mut Vec<Violation>) {
    let mut first = BTreeMap::new();
    for arrival in &subscription.arrivals {
        let message = &history.messages[arrival.message];
        if let Some(earlier) = first.insert(arrival.message, arrival)
            && arrival.qos == 2
            && !may_arrive_twice(history, message, earlier, arrival)
            && !(name == GROUP && may_be_redelivered(history, message))
        {
            let (message, earlier, later) =
                (describe(history, arrival.message), seconds(earlier.at), seconds(arrival.at));
            let text = format!("{message} reached {name} at {earlier} and {later}");
            found.push(Violation { guarantee: Guarantee::NoDuplicate, text });
        }
    }
}

fn may_be_redelivered(history: &History, message: &Message) -> bool {
    let until = message.acknowledged_at.unwrap_or(Millis::MAX);
    let mut partitions = history.partitions_before_stops.iter();
    Exception::MemberNodeFailed.when(partitions.any(|at| (message.sent_at..=until).contains(at)))
}

fn may_arrive_twice(history: &History, message: &Message, first: &Arrival, second: &Arrival) -> bool {
    match message.form {
        Form::Will if Exception::CleanWillRepeated.when(!message.is_publisher_persistent) => true,
        Form::Delayed | Form::Will if history.lacks_replicas => {
            Exception::MovedAfterDelayedOrWill.when(first.moves != second.moves)
        }
        _ => Exception::SecondFailure.when(meets_double_fault(history, message, first)),
    }
}

fn meets_double_fault(history: &History, message: &Message, first: &Arrival) -> bool {
    let published_at = match message.form {
        Form::Will => Some(first.at),
        Form::Delayed => message.acknowledged_at.map(|at| at + LONGEST_DELAY),
        Form::Plain | Form::Retained => message.acknowledged_at,
    };
    let until = published_at.map_or(Millis::MAX, |at| at + FORWARDING_TIME);
    history.double_faults.iter().any(|fault| until >= fault.start && message.sent_at <= fault.end)
}

/// Each publisher has one topic.
fn order(history: &History, name: &str, subscription: &Subscription, found: &mut Vec<Violation>) {
    let mut arrivals = Arrivals::default();
    for arrival in &subscription.arrivals {
        let message = &history.messages[arrival.message];
        // A new subscription may miss a message, and still get it when its publisher resends it.
        let is_early = subscription.confirmed_at.is_none_or(|at| message.sent_at < at);
        if matches!(message.form, Form::Plain | Form::Retained)
            && let Some(newest) = arrivals.record(0, (message.publisher.as_str(), arrival.qos), arrival.message)
            && !Exception::UnconfirmedSubscription.when(is_early)
            && !Exception::Redelivered.when(arrival.has_dup_flag && arrival.moves > 0)
            && !Exception::PublisherMoved.when(may_overtake(&history.messages[newest], message))
        {
            let text =
                format!("{} reached {name} after {}", describe(history, arrival.message), describe(history, newest));
            found.push(Violation { guarantee: Guarantee::Order, text });
        }
    }
}

fn may_overtake(later: &Message, earlier: &Message) -> bool {
    later.publisher_moves != earlier.publisher_moves && earlier.acknowledged_at.is_none_or(|at| at > later.sent_at)
}

/// One client publishes all retained messages, to one topic.
fn retained(history: &History, found: &mut Vec<Violation>) {
    let is_acknowledged = |message: &Message| message.form == Form::Retained && message.acknowledged_at.is_some();
    let Some(last) = history.messages.iter().rposition(is_acknowledged) else { return };
    for (node, retained) in history.retained.iter().filter(|(_, retained)| **retained < Some(last)) {
        let text = format!("n{} retains {retained:?} and not {}", node + 1, describe(history, last));
        found.push(Violation { guarantee: Guarantee::Retained, text });
    }
}

fn describe(history: &History, number: usize) -> String {
    let Message { publisher, form, qos, sent_at, acknowledged_at, .. } = &history.messages[number];
    let (sent, acknowledged) = (seconds(*sent_at), acknowledged_at.map_or("never".to_owned(), seconds));
    format!("message {number} ({form:?}, QoS {qos}, from {publisher}, sent {sent}, acknowledged {acknowledged})")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two acknowledged messages at QoS 2, and one subscriber.
    fn history(form: Form, arrivals: &[usize]) -> History {
        let message = Message {
            publisher: "p".into(),
            is_publisher_persistent: true,
            publisher_moves: 0,
            form,
            qos: 2,
            sent_at: 10,
            acknowledged_at: Some(20),
        };
        let arrivals = arrivals
            .iter()
            .map(|&message| Arrival { message, qos: 2, at: 30, moves: 0, has_dup_flag: false })
            .collect();
        let subscriptions = [("s".into(), Subscription { confirmed_at: Some(0), arrivals })].into();
        History { messages: vec![message; 2], subscriptions, ..History::default() }
    }

    fn violated(history: &History) -> Vec<Guarantee> {
        all(history).into_iter().map(|violation| violation.guarantee).collect()
    }

    #[test]
    fn publisher_that_moves_keeps_its_order_if_it_waits() {
        let mut history = history(Form::Plain, &[1, 0]);
        history.double_faults.push(0..100);
        assert_eq!(violated(&history), [Guarantee::Order]);
        history.messages[1].publisher_moves = 1;
        assert_eq!(violated(&history), []);
        history.messages[1].sent_at = 20;
        assert_eq!(violated(&history), [Guarantee::Order]);
    }

    #[test]
    fn will_of_a_persistent_session_arrives_once() {
        assert_eq!(violated(&history(Form::Will, &[0, 0])), [Guarantee::NoDuplicate]);
    }

    #[test]
    fn each_broken_guarantee_is_found() {
        assert_eq!(violated(&history(Form::Plain, &[0, 1])), []);
        assert_eq!(violated(&history(Form::Plain, &[1])), [Guarantee::NoLoss]);
        assert_eq!(violated(&history(Form::Delayed, &[0])), [Guarantee::NoLoss]);
        assert_eq!(violated(&history(Form::Plain, &[0, 1, 0])), [Guarantee::NoDuplicate]);
        let delayed = history(Form::Delayed, &[0, 1, 0]);
        assert_eq!(violated(&History { lacks_replicas: true, ..delayed }), [Guarantee::NoDuplicate]);
        assert_eq!(violated(&history(Form::Plain, &[1, 0])), [Guarantee::Order]);
        assert_eq!(violated(&History { due_wills: vec![1], ..history(Form::Will, &[0]) }), [Guarantee::Will]);
        let retained = [(0, Some(1)), (1, Some(0)), (2, None)].into();
        assert_eq!(violated(&History { retained, ..history(Form::Retained, &[0, 1]) }), [Guarantee::Retained; 2]);
    }
}
