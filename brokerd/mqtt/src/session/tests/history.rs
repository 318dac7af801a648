use std::sync::Arc;

use crate::session::{Change, Delivery, Outputs, Priorities, Session, SessionLimits, Tally};
use crate::{Message, Qos, Tags, Time, Version};

fn history(max_bytes: u64) -> Session {
    let mut session = Session::new("h".into(), Version::V5, 1, Time(0));
    session.make_history(max_bytes);
    session.number();
    session
}

/// A message of 1 KiB, which its publisher lets expire at once.
fn record(session: &mut Session, topic: &str, number: u64, now: u64) -> Outputs {
    let mut message = Message::new(topic, &[], &vec![0; 1024 - Message::OVERHEAD - topic.len()]);
    (message.id.sequence, message.expires_at) = (number, Some(Time(now + 1)));
    let (message, tags) = (Arc::new(message), Tags::default());
    let delivery = Delivery { message, qos: Qos::AtMostOnce, retain: false, tags, shared: None };
    let (mut limits, mut out) = (SessionLimits::default(), Outputs::default());
    limits.queue.priorities = Priorities::new([("high".into(), 9)], false);
    session.deliver(&delivery, &limits, Time(now), &mut out);
    out
}

/// The number and the time of each message.
fn contents(session: &mut Session) -> Vec<(u64, u64)> {
    let queue = session.history();
    queue.range(&(0..u64::MAX)).map(|(one, _)| (one.body.unwrap().message.id.sequence, one.arrived_at.0)).collect()
}

#[test]
fn qos_expiry_and_priorities_do_not_affect_a_history() {
    let mut session = history(1 << 20);
    session.rest();
    for (number, topic) in (1..).zip(["low", "high", "low"]) {
        record(&mut session, topic, number, number * 10);
    }
    session.drop_expired(Time(1000), &mut Outputs::default());
    session.unnumber();
    assert_eq!(contents(&mut session), [(1, 10), (2, 20), (3, 30)]);
    assert_eq!([0, 10, 11, 30, 31].map(|at| session.history().seq_at(Time(at))), [1, 1, 2, 3, 4]);
}

#[test]
fn full_history_removes_its_oldest_message_from_the_store_too() {
    let mut session = history(2048);
    let out = (1..=3).map(|number| record(&mut session, "t", number, 0)).collect::<Vec<_>>().remove(2);
    assert!(matches!(out.changes[..], [Change::Queued { seq: 3, .. }, Change::Gone { seq: 1 }]), "{out:?}");
    assert_eq!(out.tally, Tally::default());
    assert_eq!(contents(&mut session), [(2, 0), (3, 0)]);
}

#[test]
fn lowered_limit_is_reached_in_bounded_steps() {
    let mut session = history(1 << 20);
    (1..=100).for_each(|number| drop(record(&mut session, "t", number, 0)));
    session.make_history(10 << 10);
    record(&mut session, "t", 101, 0);
    assert_eq!([(); 3].map(|()| session.history().trim(0, 50, &mut Outputs::default())), [50, 40, 0]);
}

#[test]
fn late_messages_are_sorted_and_times_still_ascend() {
    let mut session = history(1 << 20);
    for (now, number) in (10..).zip([1, 3, 1, 2]) {
        record(&mut session, "t", number, now);
    }
    session.arrange(1, &SessionLimits::default(), &mut Outputs::default());
    assert_eq!(contents(&mut session), [(1, 10), (2, 13), (3, 13)]);
    assert_eq!(session.depths().3, 3 << 10);
}
