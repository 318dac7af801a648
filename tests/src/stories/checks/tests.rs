//! Invented records. Each violates one guarantee, or almost does.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::BTreeMap;
use std::time::Duration;

use guarantees::Guarantee;

use super::super::ClusterSetup;
use super::super::facts::Facts;
use super::super::record::{Conn, Event, EventLog};
use super::super::views::NodeSnapshot;
use super::{
    ExpectedNodeState, RetainedSet, describe_mismatch, liveness_violations, retained_violations, safety_violations,
    stale_sessions,
};

/// A record in which each event happens a millisecond after the previous one.
#[derive(Default)]
struct Trace(EventLog, Duration);

impl Trace {
    /// Connects clients 0, 1, ... to these nodes.
    fn of(nodes: &[usize]) -> Self {
        let trace =
            nodes.iter().enumerate().fold(Self::default(), |trace, (client, node)| trace.connects(client, *node));
        assert!(violated(&trace).is_empty());
        trace
    }

    fn connects(mut self, client: usize, node: usize) -> Self {
        let conn = self.0.conns.len();
        self.0.conns.push(Conn { client, node, restarts: 0, is_persistent: false });
        self.then(Event::Connecting(conn)).then(Event::Connected { conn, is_present: false })
    }

    fn then(mut self, event: Event) -> Self {
        self.1 += Duration::from_millis(1);
        self.0.events.push((self.1, event));
        self
    }

    fn advance_millis(mut self, millis: u64) -> Self {
        self.1 += Duration::from_millis(millis);
        self
    }

    fn subscribes(self, conn: usize, filter: &str) -> Self {
        let filter = filter.to_owned();
        let asked = Event::Subscribing { conn, filter: filter.clone(), qos: 2 };
        self.then(asked).then(Event::Subscribed { conn, filter, code: 2 })
    }

    fn publishes(self, conn: usize, number: usize, qos: u8) -> Self {
        self.then(Event::Publishing { conn, number, topic: "a".into(), qos, is_retained: false })
    }

    fn acknowledged(self, number: usize) -> Self {
        self.then(Event::Acknowledged { number, code: 0 })
    }

    fn gets(self, conn: usize, number: usize, qos: u8, is_dup: bool) -> Self {
        self.then(Event::Received { conn, number, qos, is_dup, is_retained: false })
    }
}

fn facts(trace: &Trace) -> Facts {
    Facts::of(&trace.0, ClusterSetup::DEFAULT)
}

fn violated(trace: &Trace) -> Vec<Guarantee> {
    let facts = facts(trace);
    liveness_violations(&facts).into_iter().chain(safety_violations(&facts)).map(|one| one.guarantee).collect()
}

#[test]
fn lost_acked_message_is_a_violation() {
    let trace = || Trace::of(&[0, 1]).subscribes(0, "#").publishes(1, 1, 1).acknowledged(1);
    assert_eq!(violated(&trace()), [Guarantee::NoLoss]);
    assert_eq!(violated(&trace().gets(0, 1, 1, false)), []);
}

#[test]
fn resubscription_at_qos_0_excuses_a_loss() {
    let again = |qos| {
        let asked = Event::Subscribing { conn: 0, filter: "#".into(), qos };
        Trace::of(&[0, 1]).subscribes(0, "#").then(asked).publishes(1, 1, 1).acknowledged(1)
    };
    assert_eq!(violated(&again(0)), []);
    assert_eq!(violated(&again(1)), [Guarantee::NoLoss]);
}

#[test]
fn unanswered_publish_is_a_violation() {
    assert_eq!(violated(&Trace::of(&[0]).publishes(0, 1, 1)), [Guarantee::Response]);
}

#[test]
fn unsubscribe_before_the_ack_excuses_a_loss() {
    let leaves = |trace: Trace| {
        let filter = "a".to_owned();
        let asked = Event::Unsubscribing { conn: 0, filter: filter.clone() };
        trace.then(asked).then(Event::Unsubscribed { conn: 0, filter })
    };
    let trace = || Trace::of(&[0, 1]).subscribes(0, "a").publishes(1, 1, 1);
    assert_eq!(violated(&leaves(trace().acknowledged(1))), [Guarantee::NoLoss]);
    assert_eq!(violated(&leaves(trace()).acknowledged(1)), []);
}

#[test]
fn long_fault_excuses_only_subscriptions_that_began_in_it() {
    let lost = |trace: Trace| trace.publishes(1, 1, 1).acknowledged(1);
    let partition = |millis| Trace::of(&[0, 1]).then(Event::LinkDown(0, 1)).subscribes(0, "#").advance_millis(millis);
    let known = Trace::of(&[0, 1]).subscribes(0, "#").then(Event::LinkDown(0, 1)).advance_millis(2_000);
    assert_eq!(violated(&lost(known)), [Guarantee::NoLoss]);
    assert_eq!(violated(&lost(partition(2_000))), []);
    assert_eq!(violated(&lost(partition(2_000)).then(Event::Healed).then(Event::Settled)), []);
    assert_eq!(violated(&lost(partition(2_000).then(Event::Healed).then(Event::Settled))), [Guarantee::NoLoss]);
    assert_eq!(violated(&lost(partition(100)).then(Event::Healed)), [Guarantee::NoLoss]);
    let elsewhere = Trace::of(&[0, 1]).subscribes(0, "#").then(Event::LinkDown(1, 2)).advance_millis(2_000);
    assert_eq!(violated(&lost(elsewhere)), [Guarantee::NoLoss]);
}

#[test]
fn only_qos_1_with_dup_may_repeat() {
    let trace = |qos| Trace::of(&[0]).subscribes(0, "#").publishes(0, 1, qos).acknowledged(1).gets(0, 1, qos, false);
    assert_eq!(violated(&trace(2).gets(0, 1, 2, true)), [Guarantee::NoDuplicate]);
    assert_eq!(violated(&trace(1).gets(0, 1, 1, false)), [Guarantee::NoDuplicate]);
    assert_eq!(violated(&trace(1).gets(0, 1, 1, true)), []);
}

/// `docs/delivery.md` names this exception.
#[test]
fn node_failure_excuses_a_qos_1_duplicate() {
    let trace = |dead, qos| {
        let trace = Trace::of(&[0, 1]).subscribes(0, "#").publishes(1, 1, qos).gets(0, 1, qos, false);
        let mut trace = trace.then(Event::Killed(dead)).acknowledged(1);
        trace.0.conns.push(Conn { client: 0, node: 2, restarts: 0, is_persistent: true });
        trace.0.conns[0].is_persistent = true;
        trace.then(Event::Connecting(2)).then(Event::Connected { conn: 2, is_present: true }).gets(2, 1, qos, false)
    };
    let with_replicas = |trace: &Trace| safety_violations(&Facts::of(&trace.0, ClusterSetup::with_replicas("disk")));
    assert_eq!(with_replicas(&trace(0, 1)), []);
    assert_eq!(with_replicas(&trace(1, 1)).len(), 1);
    assert_eq!(with_replicas(&trace(0, 2)).len(), 1, "QoS 2 is exactly once");
}

#[test]
fn reordering_is_a_violation() {
    let trace = |first, second| {
        let trace = Trace::of(&[0, 1]).subscribes(0, "#").publishes(1, 1, 1).publishes(1, 2, 1);
        trace.acknowledged(1).acknowledged(2).gets(0, first, 1, false).gets(0, second, 1, false)
    };
    assert_eq!(violated(&trace(2, 1)), [Guarantee::Order]);
    assert_eq!(violated(&trace(1, 2)), []);
}

#[test]
fn second_connection_is_a_violation() {
    let closed = |conn| Event::Closed { conn, code: Some(0x8e) };
    assert_eq!(violated(&Trace::of(&[0]).connects(0, 1)), [Guarantee::SingleOwner]);
    assert_eq!(violated(&Trace::of(&[0]).connects(0, 1).then(closed(0))), []);
    assert_eq!(violated(&Trace::of(&[0]).connects(0, 1).then(closed(0)).then(closed(1))), [Guarantee::SingleOwner]);
    let killed = |trace: Trace| trace.connects(0, 1).advance_millis(2_000).then(Event::Killed(1));
    assert_eq!(violated(&killed(Trace::of(&[0]))), [Guarantee::SingleOwner]);
    assert_eq!(violated(&killed(Trace::of(&[0]).then(Event::LinkDown(0, 1)))), [], "no survivor knew of it");
    let partition = |trace: Trace| trace.then(Event::LinkDown(1, 2));
    assert_eq!(violated(&killed(partition(Trace::of(&[0])))), [Guarantee::SingleOwner], "it had time to notify");
    let sudden = |trace: Trace| trace.connects(0, 1).then(Event::Killed(1));
    assert_eq!(violated(&sudden(partition(Trace::of(&[0])))), [], "the registrar may not have heard of it");
    assert_eq!(violated(&sudden(Trace::of(&[0]))), [Guarantee::SingleOwner]);
}

#[test]
fn unexpected_session_present_is_a_violation() {
    let mut trace = Trace::of(&[0]);
    trace.0.events[1].1 = Event::Connected { conn: 0, is_present: true };
    assert_eq!(violated(&trace), [Guarantee::SessionPresent]);
}

#[test]
fn exactly_one_group_member_gets_a_message() {
    let trace = || Trace::of(&[0, 1]).subscribes(0, "$share/g/a").subscribes(1, "$share/g/a").publishes(1, 1, 1);
    assert_eq!(violated(&trace().acknowledged(1)), [Guarantee::Shared]);
    assert_eq!(violated(&trace().acknowledged(1).gets(0, 1, 1, false)), []);
    assert_eq!(violated(&trace().acknowledged(1).gets(0, 1, 1, false).gets(1, 1, 1, false)), [Guarantee::Shared]);
}

#[test]
fn qos_2_may_end_with_a_member_that_has_just_left() {
    let members = || Trace::of(&[0, 1, 1]).subscribes(0, "$share/g/a").subscribes(1, "$share/g/a");
    let lost = |millis, qos| {
        violated(&members().then(Event::Leaving(1)).advance_millis(millis).publishes(2, 1, qos).acknowledged(1))
    };
    assert_eq!(lost(0, 2), []);
    assert_eq!(lost(0, 1), [Guarantee::Shared]);
    assert_eq!(lost(1_000, 2), [Guarantee::Shared]);
}

#[test]
fn delivery_without_subscription_is_a_violation() {
    let trace = Trace::of(&[0, 1]).publishes(1, 1, 0).gets(0, 1, 0, false);
    assert_eq!(violated(&trace), [Guarantee::OnlySubscribed]);
}

#[test]
fn stale_retained_message_is_a_violation() {
    let write = |trace: Trace, number| {
        let write = Event::Publishing { conn: 0, number, topic: "a".into(), qos: 1, is_retained: true };
        trace.then(write).acknowledged(number)
    };
    let facts = facts(&write(write(Trace::of(&[0]), 1), 2));
    let retained_set = |number| -> RetainedSet { BTreeMap::from([("a".to_owned(), number)]) };
    assert_eq!(retained_violations(&facts, &[retained_set(2), retained_set(2)]), []);
    assert_eq!(retained_violations(&facts, &[retained_set(2), retained_set(1)]).len(), 1);
    assert_eq!(retained_violations(&facts, &[retained_set(1), retained_set(1)]).len(), 1);
}

#[test]
fn stale_route_is_a_violation() {
    let view = |peer: &str, held| NodeSnapshot {
        members: BTreeMap::from([("s0".to_owned(), ("up".to_owned(), 0)), ("s1".to_owned(), ("up".to_owned(), 0))]),
        held: BTreeMap::from([(peer.to_owned(), (held, vec![]))]),
        ..NodeSnapshot::default()
    };
    let expected = vec![ExpectedNodeState::default(); 2];
    assert_eq!(describe_mismatch(&expected, &[view("s1", 0), view("s0", 0)], &[0, 0]), None);
    let text = describe_mismatch(&expected, &[view("s1", 1), view("s0", 0)], &[0, 0]).unwrap();
    assert!(text.contains("n0 matches with"), "{text}");
}

/// Client 0 subscribes on n0 and leaves. A message is acknowledged. Then the client resumes on n2, which is isolated.
fn roaming_trace(filter: &str, links: &[(usize, usize)], is_present: bool) -> Trace {
    let mut trace = Trace::of(&[0, 0, 2]);
    trace.0.conns[0].is_persistent = true;
    trace = trace.subscribes(0, filter).then(Event::Leaving(0)).publishes(1, 1, 1).acknowledged(1);
    trace =
        links.iter().fold(trace, |trace, (one, other)| trace.then(Event::LinkDown(*one, *other))).advance_millis(5_000);
    trace.0.conns.push(Conn { client: 0, node: 2, restarts: 0, is_persistent: true });
    trace
        .then(Event::Connecting(3))
        .then(Event::Connected { conn: 3, is_present })
        .then(Event::Healed)
        .then(Event::Settled)
}

#[test]
fn with_replicas_no_partition_excuses_a_lost_session() {
    let violated = |trace: Trace| {
        let facts = Facts::of(&trace.0, ClusterSetup::with_replicas("disk"));
        let mut kinds: Vec<_> =
            liveness_violations(&facts).into_iter().chain(safety_violations(&facts)).map(|one| one.guarantee).collect();
        kinds.dedup();
        kinds
    };
    let isolated = [(0, 2), (1, 2)];
    for filter in ["a", "$share/g/a"] {
        assert_eq!(violated(roaming_trace(filter, &isolated, false)), [Guarantee::NoLoss, Guarantee::SessionPresent]);
        assert_eq!(violated(roaming_trace(filter, &isolated, true)), [Guarantee::NoLoss]);
        assert_eq!(violated(roaming_trace(filter, &isolated, true).gets(3, 1, 1, false)), []);
        assert_eq!(violated(roaming_trace(filter, &isolated[..1], false)), [Guarantee::SessionPresent]);
    }
}

#[test]
fn only_a_second_fault_excuses_a_loss_with_replicas_in_memory() {
    let is_missed = |backend, earlier: &[Event]| {
        let mut trace = Trace::of(&[1, 0]).subscribes(0, "#");
        trace.0.conns[0].is_persistent = true;
        let trace = earlier
            .iter()
            .cloned()
            .fold(trace, Trace::then)
            .advance_millis(3000)
            .then(Event::LinkDown(0, 1))
            .advance_millis(3000);
        let trace = trace.publishes(1, 1, 1).acknowledged(1).then(Event::Healed).then(Event::Settled);
        !liveness_violations(&Facts::of(&trace.0, ClusterSetup::with_replicas(backend))).is_empty()
    };
    assert!(!is_missed("memory", &[Event::LinkDown(1, 2)]));
    assert!(is_missed("disk", &[Event::LinkDown(1, 2)]));
    assert!(is_missed("memory", &[]));
    assert!(is_missed("memory", &[Event::LinkDown(1, 2), Event::Settled]));
}

#[test]
fn unanswered_connect_may_leave_a_session_on_any_node() {
    let stray = |answer: Event| {
        let mut trace = Trace::default();
        trace.0.conns.push(Conn { client: 7, node: 2, restarts: 0, is_persistent: true });
        let trace = trace.then(Event::Connecting(0)).then(answer);
        stale_sessions(&Facts::of(&trace.0, ClusterSetup::with_replicas("disk")), 0).len()
    };
    assert_eq!(stray(Event::Closed { conn: 0, code: None }), 1);
    assert_eq!(stray(Event::Refused(0)), 0);
    assert_eq!(stray(Event::Connected { conn: 0, is_present: false }), 0);
}

#[test]
fn failover_does_not_excuse_reordering() {
    let trace = Trace::of(&[0, 1]).subscribes(0, "#").publishes(1, 1, 1).publishes(1, 2, 1).then(Event::Killed(2));
    let trace = trace.acknowledged(1).acknowledged(2).gets(0, 2, 1, false).gets(0, 1, 1, false);
    let found = safety_violations(&Facts::of(&trace.0, ClusterSetup::with_replicas("disk")));
    assert_eq!(found.iter().map(|one| one.guarantee).collect::<Vec<_>>(), [Guarantee::Order]);
}
