#![allow(clippy::unwrap_used, clippy::expect_used)]

use guarantees::Guarantee;

use super::*;

fn at(millis: u64) -> TimeSinceStart {
    TimeSinceStart::from_millis(millis)
}

const fn message(number: u32) -> Message {
    Message { publisher: 1, number }
}

/// One receiver is subscribed to `t/#` from 0 on. Message n is sent at 10 n and acknowledged 5 later.
fn history(count: u32) -> History {
    let subscription = Subscription { filter: "t/#".into(), asked: at(0), begun: Some(at(1)), left: None, ended: None };
    let receiver = Receiver { name: "r".into(), subscriptions: vec![subscription], deliveries: vec![] };
    let publications = (1..=count).map(|number| {
        let sent = at(10 * u64::from(number));
        let acknowledged = Some(sent + at(5));
        (message(number), Publication { topic: "t/a".into(), qos: 2, sent, is_resent: false, acknowledged })
    });
    History { publications: publications.collect(), receivers: vec![receiver], ..History::default() }
}

fn add_delivery(history: &mut History, at_millis: u64, number: u32) {
    let delivery =
        Delivery { at: at(at_millis), session: 1, message: message(number), topic: "t/a".into(), qos: 2, dup: false };
    history.receivers[0].deliveries.push(delivery);
}

fn add_kill(history: &mut History, millis: u64, mended: u64) {
    history.faults.push(Fault { struck: (at(millis), at(millis + 1)), mended: Some(at(mended)) });
}

fn violated(checker: Checker, history: &History) -> Vec<Guarantee> {
    checker.violations(history).into_iter().map(|one| one.guarantee).collect()
}

fn violated_on_one_and_many_nodes(history: &History) -> (Vec<Guarantee>, Vec<Guarantee>) {
    (violated(Checker::of_one_node(), history), violated(Checker::of_many_nodes(), history))
}

#[test]
fn correct_history_has_no_violation() {
    let mut history = history(3);
    (1..=3).for_each(|number| add_delivery(&mut history, 100, number));
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![], vec![]));
}

#[test]
fn lost_acked_message_is_a_violation() {
    let mut history = history(3);
    add_delivery(&mut history, 100, 1);
    add_delivery(&mut history, 100, 3);
    add_kill(&mut history, 22, 200);
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![Guarantee::NoLoss], vec![Guarantee::NoLoss]));
}

#[test]
fn partition_excuses_only_subscriptions_that_began_in_it() {
    let mut history = history(3);
    history.homes = 2;
    let mut partitioned = |pair, begun| {
        let pairs = BTreeSet::from([pair]);
        history.severances = vec![NetworkPartition { begun: at(begun), ended: Some(at(29)), pairs }];
        (violated(Checker::of_one_node(), &history).len(), history.missing().count())
    };
    assert_eq!(partitioned((1, 0), 0), (1, 1), "publisher 1 and receiver 0: of three messages only the last is due");
    assert_eq!(partitioned((1, 0), 20), (3, 3), "the publisher's node knew the subscription");
    assert_eq!(partitioned((0, 1), 0), (3, 3), "other nodes were partitioned");
}

#[test]
fn unacked_or_early_message_may_be_missing() {
    let mut history = history(2);
    history.publications.get_mut(&message(1)).unwrap().acknowledged = None;
    history.receivers[0].subscriptions[0].begun = Some(at(20)); // the second message was sent at that moment
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![], vec![]));
    history.receivers[0].subscriptions[0].begun = Some(at(19));
    assert_eq!(violated(Checker::of_one_node(), &history), [Guarantee::NoLoss]);
}

#[test]
fn loss_is_checked_per_receiver() {
    let mut history = history(1);
    let mut other = history.receivers[0].clone();
    other.name = "other".into();
    add_delivery(&mut history, 100, 1);
    history.receivers.push(other);
    let violated = Checker::of_many_nodes().violations(&history);
    assert!(violated.len() == 1 && violated[0].text.starts_with("other:"), "{violated:?}");
}

#[test]
fn qos_2_duplicate_needs_a_killed_node() {
    let mut history = history(2);
    [1, 2, 1].into_iter().for_each(|number| add_delivery(&mut history, 100, number));
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![Guarantee::NoDuplicate], vec![Guarantee::NoDuplicate]));
    add_kill(&mut history, 16, 200); // after its acknowledgement
    assert_eq!(violated_on_one_and_many_nodes(&history).1, [Guarantee::NoDuplicate]);
    add_kill(&mut history, 12, 200);
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![Guarantee::NoDuplicate], vec![]));
    history.faults = vec![];
    add_kill(&mut history, 5, 200); // before it was sent
    assert_eq!(violated_on_one_and_many_nodes(&history).1, [Guarantee::NoDuplicate]);
    history.publications.get_mut(&message(1)).unwrap().is_resent = true;
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![Guarantee::NoDuplicate], vec![]));
}

#[test]
fn qos_1_duplicate_is_allowed() {
    let mut history = history(1);
    [1, 1].into_iter().for_each(|number| add_delivery(&mut history, 100, number));
    history.receivers[0].deliveries.iter_mut().for_each(|delivery| delivery.qos = 1);
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![], vec![]));
}

#[test]
fn reordering_is_a_violation() {
    let mut history = history(2);
    [2, 1].into_iter().for_each(|number| add_delivery(&mut history, 100, number));
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![Guarantee::Order], vec![Guarantee::Order]));
    add_kill(&mut history, 12, 200); // but the first was acknowledged before the second was sent
    assert_eq!(violated_on_one_and_many_nodes(&history).1, [Guarantee::Order]);
    history.publications.get_mut(&message(1)).unwrap().acknowledged = Some(at(30));
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![Guarantee::Order], vec![]));
    history.faults[0] = Fault { struck: (at(31), at(32)), mended: Some(at(200)) };
    assert_eq!(
        violated_on_one_and_many_nodes(&history).1,
        [Guarantee::Order],
        "nothing was wrong while it was in flight"
    );
}

#[test]
fn order_is_checked_per_publisher_and_topic() {
    let mut history = history(3);
    history.publications.get_mut(&message(2)).unwrap().topic = "t/b".into();
    [1, 3, 2].into_iter().for_each(|number| add_delivery(&mut history, 100, number));
    history.receivers[0].deliveries[2].topic = "t/b".into();
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![], vec![]));
    add_delivery(&mut history, 110, 1);
    history.receivers[0].deliveries.iter_mut().for_each(|delivery| delivery.qos = 1);
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![], vec![]));
}

#[test]
fn delivery_after_unsuback_is_a_violation() {
    let mut history = history(1); // sent at 10
    add_delivery(&mut history, 100, 1);
    let subscription = &mut history.receivers[0].subscriptions[0];
    (subscription.left, subscription.ended) = (Some(at(8)), None);
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![], vec![]), "UNSUBACK has not come");
    history.receivers[0].subscriptions[0].ended = Some(at(11));
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![], vec![]), "it may have been queued");
    history.receivers[0].subscriptions[0].ended = Some(at(9));
    assert_eq!(violated_on_one_and_many_nodes(&history).0, [Guarantee::OnlySubscribed]);
    let again = Subscription { asked: at(99), ended: None, ..history.receivers[0].subscriptions[0].clone() };
    history.receivers[0].subscriptions.push(again);
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![], vec![]), "it has subscribed again");
}

#[test]
fn late_subscription_excuses_the_order() {
    let mut history = history(2);
    [2, 1].into_iter().for_each(|number| add_delivery(&mut history, 100, number));
    history.receivers[0].subscriptions[0].begun = Some(at(15));
    assert_eq!(violated_on_one_and_many_nodes(&history).0, [Guarantee::Order], "it was not repeated");
    history.publications.get_mut(&message(1)).unwrap().is_resent = true;
    assert_eq!(violated_on_one_and_many_nodes(&history).0, []);
    history.receivers[0].subscriptions[0].begun = Some(at(5));
    assert_eq!(violated_on_one_and_many_nodes(&history).0, [Guarantee::Order], "it was subscribed all the time");
}

#[test]
fn delivery_without_subscription_is_a_violation() {
    let mut history = history(1);
    add_delivery(&mut history, 100, 1);
    history.receivers[0].subscriptions[0].filter = "t/+/x".into();
    assert_eq!(violated_on_one_and_many_nodes(&history).0, [Guarantee::OnlySubscribed]);
    for filter in ["#", "t/#", "t/a/#", "+/+", "t/a"] {
        history.receivers[0].subscriptions[0].filter = filter.into();
        assert_eq!(violated_on_one_and_many_nodes(&history).0, [], "{filter}");
    }
    for filter in ["t", "+", "t/a/+", "t/b", "u/#"] {
        history.receivers[0].subscriptions[0].filter = filter.into();
        assert_eq!(violated_on_one_and_many_nodes(&history).0, [Guarantee::OnlySubscribed], "{filter}");
    }
}

#[test]
fn wrong_session_present_is_a_violation() {
    let connection = |is_present, expected| Connection { client: "c".into(), node: 1, at: at(1), is_present, expected };
    let mut history = history(0);
    history.connections = vec![connection(true, Some(true)), connection(false, Some(false)), connection(true, None)];
    assert_eq!(violated_on_one_and_many_nodes(&history), (vec![], vec![]));
    history.connections = vec![connection(false, Some(true)), connection(true, Some(false))];
    assert_eq!(violated_on_one_and_many_nodes(&history).1, [Guarantee::SessionPresent; 2]);
}

#[test]
fn payload_round_trips() {
    let message = Message { publisher: 513, number: 70_000 };
    assert_eq!(Message::decode(&[&message.encode()[..], b"more"].concat()), Some(message));
    assert_eq!(Message::decode(b"short"), None);
}

#[test]
fn one_kill_with_replicas_permits_no_violation() {
    let (mut history, checker) = (history(2), Checker::of_many_nodes().with_replicas());
    history.publications.get_mut(&message(1)).unwrap().acknowledged = Some(at(30));
    [2, 1, 1].into_iter().for_each(|number| add_delivery(&mut history, 100, number));
    add_kill(&mut history, 12, 14);
    assert_eq!(violated(checker, &history), [Guarantee::NoDuplicate, Guarantee::Order]);
    add_kill(&mut history, 16, 200); // after the recovery
    assert_eq!(violated(checker, &history), [Guarantee::NoDuplicate, Guarantee::Order]);
    add_kill(&mut history, 18, 200);
    assert_eq!(violated(checker, &history), [Guarantee::Order]);
}

#[test]
fn move_during_a_fault_excuses_a_duplicate_only_with_a_database() {
    let mut history = history(1);
    [20, 100].into_iter().for_each(|millis| add_delivery(&mut history, millis, 1));
    let connection =
        |node, millis| Connection { client: "r".into(), node, at: at(millis), is_present: true, expected: None };
    history.connections = vec![connection(1, 0), connection(2, 50)];
    assert_eq!(violated_on_one_and_many_nodes(&history).1, [Guarantee::NoDuplicate]);
    add_kill(&mut history, 5, 200);
    assert_eq!(violated_on_one_and_many_nodes(&history).1, []);
    assert_eq!(violated(Checker::of_many_nodes().with_replicas(), &history), [Guarantee::NoDuplicate]);
}

#[test]
fn replay_may_begin_before_a_new_subscription() {
    let verdict = |change: fn(&mut History)| {
        let mut history = history(2);
        history.publications.values_mut().for_each(|one| (one.qos, one.acknowledged) = (1, Some(at(90))));
        history.receivers[0].subscriptions[0].begun = Some(at(15));
        [(21, 2), (100, 1), (100, 2)]
            .into_iter()
            .for_each(|(millis, number)| add_delivery(&mut history, millis, number));
        history.receivers[0].deliveries.iter_mut().for_each(|delivery| delivery.qos = 1);
        add_kill(&mut history, 22, 200);
        change(&mut history);
        violated(Checker::of_many_nodes().with_replicas(), &history)
    };
    assert_eq!(verdict(|_| ()), []);
    assert_eq!(verdict(|it| it.faults.clear()), [Guarantee::Order]);
    assert_eq!(verdict(|it| it.receivers[0].deliveries.truncate(2)), [Guarantee::Order], "the older one is last");
    assert_eq!(verdict(|it| it.receivers[0].subscriptions[0].begun = Some(at(5))), [Guarantee::Order]);
    assert_eq!(verdict(|it| it.publications.values_mut().for_each(|one| one.qos = 2)), [Guarantee::Order]);
}
