//! Shared subscriptions across two workers.

use std::collections::BTreeMap;

use brokerd_base::metrics::Counter;

use super::packets::*;
use super::*;

const Q2: Qos = Qos::ExactlyOnce;

fn persistent_client(node: &Node, id: &'static str) -> Client {
    node.client(Connect { client_id: id, ..Connect::persistent(V5) })
}

/// The payloads that a client has received. Does not acknowledge them.
fn payloads(client: &mut Client) -> Vec<String> {
    let lines = client.until_pong();
    lines.iter().filter_map(|line| line.strip_prefix("PUBLISH t=")?.split(' ').next().map(str::to_owned)).collect()
}

fn send(publisher: &mut Client, qos: Qos, payloads: impl IntoIterator<Item = u32>) {
    for number in payloads {
        let id = if qos == Q0 { 0 } else { number as u16 + 1 };
        publisher.send(publish(publisher.version, qos, id, &number.to_string()));
    }
    publisher.until_pong();
}

fn numbers(to: u32) -> Vec<String> {
    (0..to).map(|number| number.to_string()).collect()
}

#[test]
fn group_members_share_evenly() {
    let node = Node::new(&["persistence.queue_depth=100000", "mqtt.write_buffer=16MB"]);
    let names = [(0, "a"), (0, "b"), (1, "c"), (1, "d")];
    let mut members = names.map(|(worker, name)| node.connect_as(node.client_id_on_worker(worker, name)));
    for member in &mut members {
        member.subscribe("$share/g/t", 0);
    }
    let mut publishers = [0, 1].map(|worker| node.connect_as(node.client_id_on_worker(worker, "publisher")));
    for turn in 0..50 {
        for (part, publisher) in (0..).zip(&mut publishers) {
            send(publisher, Q0, (0..100).map(|number| turn * 200 + part * 100 + number));
        }
    }
    let mut seen = BTreeMap::<String, usize>::new();
    for member in &mut members {
        let got = payloads(member);
        assert!((2_250..=2_750).contains(&got.len()), "{} of 10,000", got.len());
        got.into_iter().for_each(|payload| *seen.entry(payload).or_default() += 1);
    }
    assert_eq!(seen.len(), 10_000, "none is lost");
    assert!(seen.values().all(|times| *times == 1), "each came once");
}

#[test]
fn groups_and_subscribers_get_their_own_qos() {
    let node = Node::new(&[]);
    let mut both = node.connect_as(node.client_id_on_worker(1, "both"));
    for (id, filter, qos) in [(1, "t", 0), (2, "$share/g/t", 1), (3, "$share/h/t", 2), (4, "$share/g/+", 1)] {
        both.send(subscribe(V5, 1, id, &[(filter, qos)])).line();
    }
    let mut publisher = node.connect_as(node.client_id_on_worker(0, "publisher"));
    publisher.send(publish(V5, Q2, 1, "x")).until_pong();
    let mut lines = both.until_pong();
    lines.sort_unstable();
    let found: Vec<(bool, bool, bool)> =
        lines.iter().map(|l| (l.contains("q0"), l.contains("q1"), l.contains("q2"))).collect();
    assert_eq!(lines.len(), 4, "{lines:?}");
    for id in ["id=1", "id=2", "id=3", "id=4"] {
        assert_eq!(lines.iter().filter(|line| line.contains(id)).count(), 1, "{id}: {lines:?}");
    }
    assert_eq!(found.iter().filter(|(q0, ..)| *q0).count(), 1, "{lines:?}");
    assert_eq!(found.iter().filter(|(_, q1, _)| *q1).count(), 2, "{lines:?}");
    assert_eq!(found.iter().filter(|(.., q2)| *q2).count(), 1, "{lines:?}");
}

#[test]
fn shared_subscription_gets_nothing_retained() {
    let node = Node::new(&[]);
    let mut publisher = node.connect_as(node.client_id_on_worker(0, "publisher"));
    let mut retained = publish(V5, Q0, 0, "kept");
    retained[0] |= 1;
    publisher.send(retained).until_pong();
    let mut member = node.connect_as(node.client_id_on_worker(1, "member"));
    member.subscribe("$share/g/t", 0);
    assert_eq!(member.until_pong(), Vec::<String>::new());
    member.send(unsubscribe(V5, 2, &["t", "$share/g/t"]));
    assert_eq!(member.line(), "UNSUBACK #2 [11, 00]");
    send(&mut publisher, Q0, 0..5);
    assert_eq!(member.until_pong(), Vec::<String>::new());
    assert_eq!(node.metric(Counter::DroppedNoSubscribers), 6);
}

#[test]
fn disabled_shared_subscription_is_refused() {
    let node = Node::new(&["mqtt.shared_subscription=false"]);
    let mut client = node.connect_as("a");
    client.send(subscribe(V5, 1, 0, &[("$share/g/t", 1)]));
    assert_eq!(client.line(), "SUBACK #1 [9e]");
}

#[test]
fn offline_group_queues_at_one_member() {
    let node = Node::new(&[]);
    let (away, here) = (node.client_id_on_worker(0, "away"), node.client_id_on_worker(1, "here"));
    let mut publisher = node.connect_as(node.client_id_on_worker(0, "publisher"));
    for id in [away, here] {
        persistent_client(&node, id).subscribe("$share/g/t", 1);
    }
    node.wait_until("both away", || node.session_counts().1 == 1);
    let mut member = persistent_client(&node, here);
    send(&mut publisher, Q1, 0..20);
    assert_eq!(payloads(&mut member), numbers(20));
    for number in 1..=20 {
        member.send(puback(number));
    }
    member.until_pong();
    drop(member);
    node.wait_until("both away", || node.session_counts().1 == 1);
    send(&mut publisher, Q1, 0..20);
    drop(persistent_client(&node, away));
    // The jobs move to each member that connects, so they may be between the workers now.
    let mut member = persistent_client(&node, here);
    let mut missing = numbers(20);
    node.wait_until("all jobs with the last member", || {
        let received = payloads(&mut member);
        missing.retain(|job| !received.contains(job));
        missing.is_empty()
    });
}

#[test]
fn unacked_qos_1_goes_to_another_member() {
    for is_kept in [false, true] {
        let node = Node::new(&["mqtt.max_inflight=5", "persistence.queue_wait=1m"]);
        let id = node.client_id_on_worker(1, "leaver");
        let mut leaver = if is_kept { persistent_client(&node, id) } else { node.connect_as(id) };
        leaver.subscribe("$share/g/t", 1);
        let mut publisher = node.connect_as(node.client_id_on_worker(0, "publisher"));
        send(&mut publisher, Q1, 0..20);
        assert_eq!(payloads(&mut leaver), numbers(5), "5 in flight, 15 queued");
        let mut other = node.connect_as(node.client_id_on_worker(0, "other"));
        other.subscribe("$share/g/t", 1);
        drop(leaver);
        let mut got = Vec::new();
        node.wait_until("all of it with the other", || {
            for line in other.until_pong() {
                let (payload, id) = line["PUBLISH t=".len()..].split_once(" q1 #").unwrap();
                other.send(puback(id.split(' ').next().unwrap().parse().unwrap()));
                got.push(payload.to_owned());
            }
            got.len() >= 20
        });
        assert_eq!(got, numbers(20), "in their order");
        assert_eq!(node.metric(Counter::SharedRedispatched), 20);
        if is_kept {
            assert_eq!(payloads(&mut persistent_client(&node, id)), Vec::<String>::new(), "it is not sent twice");
        }
    }
}

/// Receives and acknowledges messages until there are `count`. Returns their numbers.
fn consume(node: &Node, member: &mut Client, count: usize) -> Vec<u32> {
    let mut got = Vec::new();
    node.wait_until("all of them with it", || {
        for line in member.until_pong() {
            let (payload, id) = line["PUBLISH t=".len()..].split_once(" q1 #").unwrap();
            member.send(puback(id.split(' ').next().unwrap().parse().unwrap()));
            got.push(payload.parse().unwrap());
        }
        got.len() >= count
    });
    got.sort_unstable();
    got
}

#[test]
fn stuck_member_keeps_only_in_flight_messages() {
    for (worker, waiting) in [(0, 20), (1, 20), (0, 200), (1, 200)] {
        let node = Node::new(&["mqtt.max_inflight=5", "persistence.queue_depth=150", "persistence.queue_wait=50ms"]);
        let mut hung = node.connect_as(node.client_id_on_worker(1, "hung"));
        hung.subscribe("$share/g/t", 1);
        let mut well = node.connect_as(node.client_id_on_worker(worker, "well"));
        well.subscribe("$share/g/t", 1);
        let mut publisher = node.connect_as(node.client_id_on_worker(0, "publisher"));
        send(&mut publisher, Q1, 0..waiting);
        let working = consume(&node, &mut well, waiting as usize - 5);
        let kept: Vec<u32> = payloads(&mut hung).iter().map(|payload| payload.parse().unwrap()).collect();
        let mut all = [kept.clone(), working].concat();
        all.sort_unstable();
        assert_eq!((kept.len(), all), (5, (0..waiting).collect()), "worker {worker}");
        assert_eq!(node.metric(Counter::DeliveryDropped), 0);
    }
}

#[test]
fn sent_qos_2_stays_with_its_member() {
    let node = Node::new(&["mqtt.max_inflight=5"]);
    let id = node.client_id_on_worker(1, "leaver");
    let mut leaver = persistent_client(&node, id);
    leaver.subscribe("$share/g/t", 2);
    let mut publisher = node.connect_as(node.client_id_on_worker(0, "publisher"));
    send(&mut publisher, Q2, 0..8);
    assert_eq!(payloads(&mut leaver), numbers(5));
    let mut other = node.connect_as(node.client_id_on_worker(0, "other"));
    other.subscribe("$share/g/t", 2);
    drop(leaver);
    let mut got = Vec::new();
    node.wait_until("the rest with the other", || {
        got.append(&mut payloads(&mut other));
        got.len() >= 3
    });
    assert_eq!(got, ["5", "6", "7"]);
    assert_eq!(payloads(&mut persistent_client(&node, id)), numbers(5), "exactly once is one member's to finish");
}

#[test]
fn unsubscribe_reassigns_queued_messages() {
    let node = Node::new(&["mqtt.max_inflight=5"]);
    let mut leaver = node.connect_as(node.client_id_on_worker(1, "leaver"));
    leaver.subscribe("$share/g/t", 1);
    let mut publisher = node.connect_as(node.client_id_on_worker(0, "publisher"));
    send(&mut publisher, Q1, 0..8);
    assert_eq!(payloads(&mut leaver), numbers(5));
    let mut other = node.connect_as(node.client_id_on_worker(0, "other"));
    other.subscribe("$share/g/t", 1);
    leaver.send(unsubscribe(V5, 2, &["$share/g/t"]));
    assert_eq!(leaver.line(), "UNSUBACK #2 [00]");
    for number in 1..=5 {
        leaver.send(puback(number));
    }
    assert_eq!(leaver.until_pong(), Vec::<String>::new());
    assert_eq!(payloads(&mut other), ["5", "6", "7"]);
}

#[test]
fn unacknowledged_jobs_return_to_a_group_that_the_client_has_left() {
    for connect in [Node::connect_as, persistent_client] {
        let node = Node::new(&[]);
        let mut leaver = connect(&node, node.client_id_on_worker(0, "leaver"));
        leaver.subscribe("$share/g/t", 1);
        let mut other = node.connect_as(node.client_id_on_worker(0, "other"));
        send(&mut other, Q1, 0..3);
        assert_eq!(payloads(&mut leaver), numbers(3));
        other.subscribe("$share/g/t", 1);
        leaver.send(unsubscribe(V5, 2, &["$share/g/t"])).send(puback(1)).until_pong();
        drop(leaver);
        node.wait_until("the jobs have moved", || node.metric(Counter::SharedRedispatched) == 2);
        assert_eq!(payloads(&mut other), ["1", "2"]);
    }
}

#[test]
fn ordinary_message_does_not_trim_the_jobs_of_a_departed_member() {
    let node = Node::new(&["mqtt.max_inflight=1", "persistence.queue_depth=10", "persistence.queue_wait=0s"]);
    let [mut leaver, mut member, mut publisher] =
        ["leaver", "member", "publisher"].map(|name| node.connect_as(node.client_id_on_worker(0, name)));
    leaver.subscribe("$share/g/t", 1);
    member.subscribe("t", 1);
    send(&mut publisher, Q1, 0..10);
    member.send(subscribe(V5, 2, 1, &[("$share/g/t", 1)])).until_pong();
    leaver.send(unsubscribe(V5, 2, &["$share/g/t"])).until_pong();
    let queued = || node.with_entry(node.client_id_on_worker(0, "member"), |entry| entry.session.depths().2);
    assert_eq!(queued(), Some(18));
    send(&mut publisher, Q1, [10]);
    assert_eq!(queued(), Some(18));
}
