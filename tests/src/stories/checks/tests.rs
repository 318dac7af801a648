//! Records written by hand. Each breaks one guarantee, or almost does.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::BTreeMap;
use std::time::Duration;

use guarantees::Guarantee;

use super::super::Abilities;
use super::super::facts::Facts;
use super::super::record::{Conn, Event, Inner};
use super::super::views::View;
use super::{Expected, RetainedSet, disagreement, due, of_retained, untold, wrong};

/// A record in which each event happens a millisecond after the previous one.
#[derive(Default)]
struct Tale(Inner, Duration);

impl Tale {
    /// Connects clients 0, 1, ... to these nodes.
    fn of(nodes: &[usize]) -> Self {
        let tale = nodes.iter().enumerate().fold(Self::default(), |tale, (client, node)| tale.connects(client, *node));
        assert!(broken(&tale).is_empty());
        tale
    }

    fn connects(mut self, client: usize, node: usize) -> Self {
        let conn = self.0.conns.len();
        self.0.conns.push(Conn { client, node, life: 0, is_kept: false });
        self.then(Event::Connecting(conn)).then(Event::Connected { conn, is_present: false })
    }

    fn then(mut self, event: Event) -> Self {
        self.1 += Duration::from_millis(1);
        self.0.events.push((self.1, event));
        self
    }

    fn later(mut self, millis: u64) -> Self {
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

    fn comes(self, conn: usize, number: usize, qos: u8, is_dup: bool) -> Self {
        self.then(Event::Came { conn, number, qos, is_dup, is_retained: false })
    }
}

fn facts(tale: &Tale) -> Facts {
    Facts::of(&tale.0, Abilities::NOW)
}

fn broken(tale: &Tale) -> Vec<Guarantee> {
    let facts = facts(tale);
    due(&facts).into_iter().chain(wrong(&facts)).map(|broken| broken.guarantee).collect()
}

#[test]
fn judge_misses_an_acked_message() {
    let tale = || Tale::of(&[0, 1]).subscribes(0, "#").publishes(1, 1, 1).acknowledged(1);
    assert_eq!(broken(&tale()), [Guarantee::NoLoss]);
    assert_eq!(broken(&tale().comes(0, 1, 1, false)), []);
}

#[test]
fn judge_knows_the_qos_of_resubscription() {
    let again = |qos| {
        let asked = Event::Subscribing { conn: 0, filter: "#".into(), qos };
        Tale::of(&[0, 1]).subscribes(0, "#").then(asked).publishes(1, 1, 1).acknowledged(1)
    };
    assert_eq!(broken(&again(0)), []);
    assert_eq!(broken(&again(1)), [Guarantee::NoLoss]);
}

#[test]
fn a_publication_that_is_never_answered_is_refused() {
    assert_eq!(broken(&Tale::of(&[0]).publishes(0, 1, 1)), [Guarantee::Response]);
}

#[test]
fn judge_knows_when_a_client_unsubscribed() {
    let leaves = |tale: Tale| {
        let filter = "a".to_owned();
        let asked = Event::Unsubscribing { conn: 0, filter: filter.clone() };
        tale.then(asked).then(Event::Unsubscribed { conn: 0, filter })
    };
    let tale = || Tale::of(&[0, 1]).subscribes(0, "a").publishes(1, 1, 1);
    assert_eq!(broken(&leaves(tale().acknowledged(1))), [Guarantee::NoLoss]);
    assert_eq!(broken(&leaves(tale()).acknowledged(1)), []);
}

#[test]
fn long_fault_excuses_only_subscriptions_that_began_in_it() {
    let lost = |tale: Tale| tale.publishes(1, 1, 1).acknowledged(1);
    let cut = |millis| Tale::of(&[0, 1]).then(Event::Struck(0, 1)).subscribes(0, "#").later(millis);
    let known = Tale::of(&[0, 1]).subscribes(0, "#").then(Event::Struck(0, 1)).later(2_000);
    assert_eq!(broken(&lost(known)), [Guarantee::NoLoss]);
    assert_eq!(broken(&lost(cut(2_000))), []);
    assert_eq!(broken(&lost(cut(2_000)).then(Event::Healed).then(Event::Settled)), []);
    assert_eq!(broken(&lost(cut(2_000).then(Event::Healed).then(Event::Settled))), [Guarantee::NoLoss]);
    assert_eq!(broken(&lost(cut(100)).then(Event::Healed)), [Guarantee::NoLoss]);
    let elsewhere = Tale::of(&[0, 1]).subscribes(0, "#").then(Event::Struck(1, 2)).later(2_000);
    assert_eq!(broken(&lost(elsewhere)), [Guarantee::NoLoss]);
}

#[test]
fn judge_refuses_unmarked_duplicates() {
    let tale = |qos| Tale::of(&[0]).subscribes(0, "#").publishes(0, 1, qos).acknowledged(1).comes(0, 1, qos, false);
    assert_eq!(broken(&tale(2).comes(0, 1, 2, true)), [Guarantee::NoDuplicate]);
    assert_eq!(broken(&tale(1).comes(0, 1, 1, false)), [Guarantee::NoDuplicate]);
    assert_eq!(broken(&tale(1).comes(0, 1, 1, true)), []);
}

/// `docs/delivery.md` names this exception.
#[test]
fn judge_excuses_a_duplicate_at_qos_1_if_a_node_dies_meanwhile() {
    let tale = |dead, qos| {
        let tale = Tale::of(&[0, 1]).subscribes(0, "#").publishes(1, 1, qos).comes(0, 1, qos, false);
        let mut tale = tale.then(Event::Killed(dead)).acknowledged(1);
        tale.0.conns.push(Conn { client: 0, node: 2, life: 0, is_kept: true });
        tale.0.conns[0].is_kept = true;
        tale.then(Event::Connecting(2)).then(Event::Connected { conn: 2, is_present: true }).comes(2, 1, qos, false)
    };
    let copied = |tale: &Tale| wrong(&Facts::of(&tale.0, Abilities::with_copies("disk")));
    assert_eq!(copied(&tale(0, 1)), []);
    assert_eq!(copied(&tale(1, 1)).len(), 1);
    assert_eq!(copied(&tale(0, 2)).len(), 1, "QoS 2 is exactly once");
}

#[test]
fn a_message_that_overtakes_another_of_its_publisher_is_refused() {
    let tale = |first, second| {
        let tale = Tale::of(&[0, 1]).subscribes(0, "#").publishes(1, 1, 1).publishes(1, 2, 1);
        tale.acknowledged(1).acknowledged(2).comes(0, first, 1, false).comes(0, second, 1, false)
    };
    assert_eq!(broken(&tale(2, 1)), [Guarantee::Order]);
    assert_eq!(broken(&tale(1, 2)), []);
}

#[test]
fn judge_refuses_two_connections_of_a_client() {
    let closed = |conn| Event::Closed { conn, code: Some(0x8e) };
    assert_eq!(broken(&Tale::of(&[0]).connects(0, 1)), [Guarantee::SingleOwner]);
    assert_eq!(broken(&Tale::of(&[0]).connects(0, 1).then(closed(0))), []);
    assert_eq!(broken(&Tale::of(&[0]).connects(0, 1).then(closed(0)).then(closed(1))), [Guarantee::SingleOwner]);
    let killed = |tale: Tale| tale.connects(0, 1).later(2_000).then(Event::Killed(1));
    assert_eq!(broken(&killed(Tale::of(&[0]))), [Guarantee::SingleOwner]);
    assert_eq!(broken(&killed(Tale::of(&[0]).then(Event::Struck(0, 1)))), [], "nobody was left who knew of it");
    let cut = |tale: Tale| tale.then(Event::Struck(1, 2));
    assert_eq!(broken(&killed(cut(Tale::of(&[0])))), [Guarantee::SingleOwner], "it had the time to tell");
    let sudden = |tale: Tale| tale.connects(0, 1).then(Event::Killed(1));
    assert_eq!(broken(&sudden(cut(Tale::of(&[0])))), [], "the registrar may not have heard of it");
    assert_eq!(broken(&sudden(Tale::of(&[0]))), [Guarantee::SingleOwner]);
}

#[test]
fn a_session_that_should_not_be_there_is_refused() {
    let mut tale = Tale::of(&[0]);
    tale.0.events[1].1 = Event::Connected { conn: 0, is_present: true };
    assert_eq!(broken(&tale), [Guarantee::SessionPresent]);
}

#[test]
fn judge_refuses_two_copies_in_a_group() {
    let tale = || Tale::of(&[0, 1]).subscribes(0, "$share/g/a").subscribes(1, "$share/g/a").publishes(1, 1, 1);
    assert_eq!(broken(&tale().acknowledged(1)), [Guarantee::Shared]);
    assert_eq!(broken(&tale().acknowledged(1).comes(0, 1, 1, false)), []);
    assert_eq!(broken(&tale().acknowledged(1).comes(0, 1, 1, false).comes(1, 1, 1, false)), [Guarantee::Shared]);
}

#[test]
fn qos_2_may_end_with_a_member_that_has_just_left() {
    let members = || Tale::of(&[0, 1, 1]).subscribes(0, "$share/g/a").subscribes(1, "$share/g/a");
    let lost =
        |millis, qos| broken(&members().then(Event::Leaving(1)).later(millis).publishes(2, 1, qos).acknowledged(1));
    assert_eq!(lost(0, 2), []);
    assert_eq!(lost(0, 1), [Guarantee::Shared]);
    assert_eq!(lost(1_000, 2), [Guarantee::Shared]);
}

#[test]
fn what_comes_unasked_is_refused() {
    let tale = Tale::of(&[0, 1]).publishes(1, 1, 0).comes(0, 1, 0, false);
    assert_eq!(broken(&tale), [Guarantee::OnlySubscribed]);
}

#[test]
fn judge_refuses_differing_retained_sets() {
    let write = |tale: Tale, number| {
        let write = Event::Publishing { conn: 0, number, topic: "a".into(), qos: 1, is_retained: true };
        tale.then(write).acknowledged(number)
    };
    let facts = facts(&write(write(Tale::of(&[0]), 1), 2));
    let retained_set = |number| -> RetainedSet { BTreeMap::from([("a".to_owned(), number)]) };
    assert_eq!(of_retained(&facts, &[retained_set(2), retained_set(2)]), []);
    assert_eq!(of_retained(&facts, &[retained_set(2), retained_set(1)]).len(), 1);
    assert_eq!(of_retained(&facts, &[retained_set(1), retained_set(1)]).len(), 1);
}

#[test]
fn judge_refuses_foreign_routes() {
    let view = |peer: &str, held| View {
        members: BTreeMap::from([("s0".to_owned(), ("up".to_owned(), 0)), ("s1".to_owned(), ("up".to_owned(), 0))]),
        held: BTreeMap::from([(peer.to_owned(), (held, vec![]))]),
        ..View::default()
    };
    let expected = vec![Expected::default(); 2];
    assert_eq!(disagreement(&expected, &[view("s1", 0), view("s0", 0)], &[0, 0]), None);
    let told = disagreement(&expected, &[view("s1", 1), view("s0", 0)], &[0, 0]).unwrap();
    assert!(told.contains("n0 matches with"), "{told}");
}

/// Client 0 subscribes on n0 and leaves. A message is acknowledged. Then the client resumes on n2, which is isolated.
fn roams(filter: &str, struck: &[(usize, usize)], is_present: bool) -> Tale {
    let mut tale = Tale::of(&[0, 0, 2]);
    tale.0.conns[0].is_kept = true;
    tale = tale.subscribes(0, filter).then(Event::Leaving(0)).publishes(1, 1, 1).acknowledged(1);
    tale = struck.iter().fold(tale, |tale, (one, other)| tale.then(Event::Struck(*one, *other))).later(5_000);
    tale.0.conns.push(Conn { client: 0, node: 2, life: 0, is_kept: true });
    tale.then(Event::Connecting(3))
        .then(Event::Connected { conn: 3, is_present })
        .then(Event::Healed)
        .then(Event::Settled)
}

#[test]
fn with_replicas_no_partition_excuses_a_lost_session() {
    let broken = |tale: Tale| {
        let facts = Facts::of(&tale.0, Abilities::with_copies("disk"));
        let mut kinds: Vec<_> = due(&facts).into_iter().chain(wrong(&facts)).map(|broken| broken.guarantee).collect();
        kinds.dedup();
        kinds
    };
    let isolated = [(0, 2), (1, 2)];
    for filter in ["a", "$share/g/a"] {
        assert_eq!(broken(roams(filter, &isolated, false)), [Guarantee::NoLoss, Guarantee::SessionPresent]);
        assert_eq!(broken(roams(filter, &isolated, true)), [Guarantee::NoLoss]);
        assert_eq!(broken(roams(filter, &isolated, true).comes(3, 1, 1, false)), []);
        assert_eq!(broken(roams(filter, &isolated[..1], false)), [Guarantee::SessionPresent]);
    }
}

#[test]
fn only_a_second_fault_excuses_a_loss_with_replicas_in_memory() {
    let is_missed = |backend, earlier: &[Event]| {
        let mut tale = Tale::of(&[1, 0]).subscribes(0, "#");
        tale.0.conns[0].is_kept = true;
        let tale = earlier.iter().cloned().fold(tale, Tale::then).later(3000).then(Event::Struck(0, 1)).later(3000);
        let tale = tale.publishes(1, 1, 1).acknowledged(1).then(Event::Healed).then(Event::Settled);
        !due(&Facts::of(&tale.0, Abilities::with_copies(backend))).is_empty()
    };
    assert!(!is_missed("memory", &[Event::Struck(1, 2)]));
    assert!(is_missed("disk", &[Event::Struck(1, 2)]));
    assert!(is_missed("memory", &[]));
    assert!(is_missed("memory", &[Event::Struck(1, 2), Event::Settled]));
}

#[test]
fn unanswered_connect_may_leave_a_session_on_any_node() {
    let stray = |answer: Event| {
        let mut tale = Tale::default();
        tale.0.conns.push(Conn { client: 7, node: 2, life: 0, is_kept: true });
        let tale = tale.then(Event::Connecting(0)).then(answer);
        untold(&Facts::of(&tale.0, Abilities::with_copies("disk")), 0).len()
    };
    assert_eq!(stray(Event::Closed { conn: 0, code: None }), 1);
    assert_eq!(stray(Event::Refused(0)), 0);
    assert_eq!(stray(Event::Connected { conn: 0, is_present: false }), 0);
}

#[test]
fn failover_does_not_excuse_reordering() {
    let tale = Tale::of(&[0, 1]).subscribes(0, "#").publishes(1, 1, 1).publishes(1, 2, 1).then(Event::Killed(2));
    let tale = tale.acknowledged(1).acknowledged(2).comes(0, 2, 1, false).comes(0, 1, 1, false);
    let found = wrong(&Facts::of(&tale.0, Abilities::with_copies("disk")));
    assert_eq!(found.iter().map(|broken| broken.guarantee).collect::<Vec<_>>(), [Guarantee::Order]);
}
