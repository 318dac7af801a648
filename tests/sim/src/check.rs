//! Checks a history against the guarantees of `docs/delivery.md`.

use std::collections::BTreeMap;

use crate::clock::{Millis, seconds};
use crate::history::{Form, GROUP, History, Kind, Message, Subscription, Violation};

/// "Messages published shortly before a failure, or between a failure and the recovery, may arrive out of order."
const SHORTLY_BEFORE: Millis = 1000;
const LONGEST_DELAY: Millis = 5000;

pub(crate) fn all(history: &History) -> Vec<Violation> {
    let mut found = missing(history);
    for (name, subscription) in &history.subscriptions {
        duplicates(history, name, subscription, &mut found);
        if name != GROUP {
            order(history, name, subscription, &mut found);
        }
    }
    retained(history, &mut found);
    found.extend(history.violations.iter().cloned());
    found.sort_by_key(|violation| violation.kind);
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
            let kind = match message.form {
                Form::Delayed | Form::Will if name == GROUP => continue,
                Form::Will if !history.due_wills.contains(&number) => continue,
                Form::Will if is_replaced(history, subscription, message) => continue,
                Form::Will => Kind::WillLost,
                Form::Plain | Form::Retained | Form::Delayed => Kind::Lost,
            };
            found.push(Violation { kind, text: format!("{} never reached {name}", describe(history, number)) });
        }
    }
    found
}

/// A CONNECT that its client had given up may still take the session over. Its will then replaces the last one.
fn is_replaced(history: &History, subscription: &Subscription, will: &Message) -> bool {
    subscription.arrivals.iter().any(|arrival| {
        let other = &history.messages[arrival.message];
        other.publisher == will.publisher && other.acknowledged_at.is_none() && Some(arrival.at) > will.acknowledged_at
    })
}

fn duplicates(history: &History, name: &str, subscription: &Subscription, found: &mut Vec<Violation>) {
    let mut first = BTreeMap::new();
    for arrival in &subscription.arrivals {
        let message = &history.messages[arrival.message];
        if let Some(earlier) = first.insert(arrival.message, arrival)
            && arrival.qos == 2
            && message.is_publisher_persistent
            && !meets_double_fault(history, message)
            // "A client gets a delayed message or a will, and changes nodes before that message has reached its new node."
            && !(history.lacks_replicas && message.form == Form::Delayed && earlier.moves != arrival.moves)
        {
            let (message, earlier, later) =
                (describe(history, arrival.message), seconds(earlier.at), seconds(arrival.at));
            found.push(Violation {
                kind: Kind::Duplicate,
                text: format!("{message} reached {name} at {earlier} and {later}"),
            });
        }
    }
}

/// "If a second node fails before the failover has ended, a message in flight may arrive twice."
fn meets_double_fault(history: &History, message: &Message) -> bool {
    let in_flight = if message.form == Form::Delayed { LONGEST_DELAY } else { 0 } + SHORTLY_BEFORE;
    let until = message.acknowledged_at.map_or(Millis::MAX, |at| at + in_flight);
    history.double_faults.iter().any(|fault| until >= fault.start && message.sent_at <= fault.end)
}

/// Each publisher has one topic. A message with the DUP flag is a redelivery, which may be late.
fn order(history: &History, name: &str, subscription: &Subscription, found: &mut Vec<Violation>) {
    let (mut newest, mut has_arrived) = (BTreeMap::new(), vec![false; history.messages.len()]);
    for arrival in &subscription.arrivals {
        let message = &history.messages[arrival.message];
        if std::mem::replace(&mut has_arrived[arrival.message], true)
            || matches!(message.form, Form::Delayed | Form::Will)
        {
            continue;
        }
        let newest = newest.entry((&message.publisher, arrival.qos)).or_insert(arrival.message);
        if *newest > arrival.message && !arrival.has_dup_flag && !is_near_fault(history, message) {
            let text = format!("{} reached {name} after message {newest}", describe(history, arrival.message));
            found.push(Violation { kind: Kind::Order, text });
        }
        *newest = arrival.message.max(*newest);
    }
}

/// Also true without an acknowledgement, because such a message may count as never published.
fn is_near_fault(history: &History, message: &Message) -> bool {
    let Some(acknowledged_at) = message.acknowledged_at else { return true };
    history.faults.iter().any(|fault| acknowledged_at + SHORTLY_BEFORE >= fault.start && message.sent_at <= fault.end)
}

/// One client publishes all retained messages, to one topic.
fn retained(history: &History, found: &mut Vec<Violation>) {
    let is_acknowledged = |message: &Message| message.form == Form::Retained && message.acknowledged_at.is_some();
    let Some(last) = history.messages.iter().rposition(is_acknowledged) else { return };
    for (node, retained) in history.retained.iter().filter(|(_, retained)| **retained < Some(last)) {
        let text = format!("n{} retains {retained:?} and not {}", node + 1, describe(history, last));
        found.push(Violation { kind: Kind::Retained, text });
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
    use crate::history::Arrival;

    /// Two acknowledged messages at QoS 2, and one subscriber.
    fn history(form: Form, arrivals: &[usize]) -> History {
        let message = Message {
            publisher: "p".into(),
            is_publisher_persistent: true,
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

    fn kinds(history: &History) -> Vec<Kind> {
        all(history).into_iter().map(|violation| violation.kind).collect()
    }

    #[test]
    fn each_broken_guarantee_is_found() {
        assert_eq!(kinds(&history(Form::Plain, &[0, 1])), []);
        assert_eq!(kinds(&history(Form::Plain, &[1])), [Kind::Lost]);
        assert_eq!(kinds(&history(Form::Delayed, &[0])), [Kind::Lost]);
        assert_eq!(kinds(&history(Form::Plain, &[0, 1, 0])), [Kind::Duplicate]);
        assert_eq!(kinds(&History { lacks_replicas: true, ..history(Form::Delayed, &[0, 1, 0]) }), [Kind::Duplicate]);
        assert_eq!(kinds(&history(Form::Plain, &[1, 0])), [Kind::Order]);
        assert_eq!(kinds(&History { due_wills: vec![1], ..history(Form::Will, &[0]) }), [Kind::WillLost]);
        let retained = [(0, Some(1)), (1, Some(0)), (2, None)].into();
        assert_eq!(kinds(&History { retained, ..history(Form::Retained, &[0, 1]) }), [Kind::Retained; 2]);
    }
}
