use super::packets::*;
use super::*;

fn offline() -> SessionFixture {
    let mut pair = SessionFixture::v5();
    let _ = pair.drop_connection();
    pair
}

fn reconnect(pair: &mut SessionFixture) -> Vec<String> {
    pair.server.max_inflight = 100;
    pair.attach(Connect::persistent(Version::V5));
    pair.sent().iter().map(|line| lines::payload_of(line).unwrap().to_owned()).collect()
}

#[test]
fn full_queue_drops_oldest() {
    let mut pair = offline();
    for payload in ["a", "b", "c", "d", "e", "f", "g"] {
        pair.deliver(Q1, payload);
    }
    assert_eq!((pair.take_counts().queue_full, pair.session.depths().2), (2, 5));
    assert_eq!(reconnect(&mut pair), ["c", "d", "e", "f", "g"]);
}

#[test]
fn drop_newest_policy_drops_newest() {
    let mut pair = offline();
    pair.limits.queue.when_full = WhenFull::DropNewest;
    for payload in ["a", "b", "c", "d", "e", "f", "g"] {
        pair.deliver(Q1, payload);
    }
    assert_eq!(pair.take_counts().queue_full, 2);
    assert_eq!(reconnect(&mut pair), ["a", "b", "c", "d", "e"]);
}

#[test]
fn queue_byte_limit_is_enforced() {
    let mut pair = offline();
    pair.limits.queue.bytes = 700;
    for payload in ["a", "b", "c"] {
        pair.deliver(Q1, &payload.repeat(200));
        assert!(pair.session.depths().3 <= 700, "{:?}", pair.session.depths());
    }
    assert_eq!((pair.take_counts().queue_full, pair.session.depths().2), (1, 2));
}

#[test]
fn queue_accepts_one_oversized_message() {
    for when_full in [WhenFull::DropOldest, WhenFull::DropNewest] {
        let mut pair = offline();
        (pair.limits.queue.bytes, pair.limits.queue.when_full) = (700, when_full);
        let [first, second] = ["1", "2"].map(|payload| payload.repeat(1000));
        pair.deliver(Q1, "a").deliver(Q1, &first).deliver(Q1, "b");
        assert_eq!(pair.take_counts().queue_full, 0);
        pair.deliver(Q1, &second);
        if when_full == WhenFull::DropOldest {
            assert_eq!(reconnect(&mut pair), ["b", &second], "there is room for one");
        } else {
            assert_eq!(reconnect(&mut pair), ["a", &first, "b"]);
        }
    }
}

#[test]
fn backpressure_raises_the_queue_limit() {
    let mut pair = SessionFixture::v5();
    pair.limits.write_buffer = 1;
    (pair.limits.queue.bytes, pair.limits.queue.flowing_bytes) = (700, 4000);
    for _ in 0..10 {
        pair.deliver(Q0, &"x".repeat(200));
    }
    assert_eq!((pair.take_counts().queue_full, pair.session.depths().2), (0, 9));
    pair.session.flow(false);
    pair.deliver(Q0, &"x".repeat(200));
    assert_eq!((pair.take_counts().queue_full, pair.session.depths().2), (8, 2), "it is slow");
}

#[test]
fn offline_qos_0_is_dropped_by_default() {
    let mut pair = offline();
    pair.deliver(Q0, "a");
    assert_eq!(pair.take_counts().qos0_away, 1);
    pair.limits.queue.qos0 = true;
    pair.deliver(Q0, "b");
    assert_eq!(reconnect(&mut pair), ["b"]);
}

#[test]
fn expired_queued_message_is_not_sent() {
    let mut pair = offline();
    for (payload, seconds) in [("a", 10), ("b", 20)] {
        let mut message = Message::new("t", &[], payload.as_bytes());
        message.expires_at = Some(pair.now.after_secs(seconds));
        pair.deliver_message(Q1, message);
    }
    pair.advance(10_000);
    assert_eq!(reconnect(&mut pair), ["b"]);
    assert_eq!(pair.take_counts().expired, 1);
}

#[test]
fn expired_messages_are_dropped_offline() {
    let mut pair = offline();
    pair.session.keep(true);
    for (payload, seconds) in [("a", 20), ("b", 10), ("c", 30)] {
        let mut message = Message::new("t", &[], payload.as_bytes());
        message.expires_at = Some(pair.now.after_secs(seconds));
        pair.deliver_message(Q1, message);
    }
    pair.advance(10_000);
    pair.out.changes.clear();
    pair.session.drop_expired(pair.now, &mut pair.out);
    assert!(matches!(pair.out.changes[..], [Change::Gone { seq: 2 }]), "{:?}", pair.out.changes);
    assert_eq!((pair.session.depths().2, pair.take_counts().expired), (2, 1));
}

#[test]
fn full_queue_drops_expired_messages_first() {
    for when_full in [WhenFull::DropNewest, WhenFull::DropOldest] {
        let mut pair = offline();
        pair.limits.queue.when_full = when_full;
        for payload in ["a", "b", "c", "d", "e"] {
            let mut message = Message::new("t", &[], payload.as_bytes());
            message.expires_at = (payload < "d").then(|| pair.now.after_secs(1));
            pair.deliver_message(Q1, message);
        }
        pair.advance(1000).deliver(Q1, "f");
        assert_eq!(reconnect(&mut pair), ["d", "e", "f"]);
        let tally = pair.take_counts();
        assert_eq!((tally.queue_full, tally.expired), (0, 3), "{when_full:?}");
    }
}

#[test]
fn full_write_buffer_queues_until_flush() {
    let mut pair = SessionFixture::v5();
    pair.limits.write_buffer = 1;
    for payload in ["a", "b", "c", "d", "e", "f", "g"] {
        pair.deliver(Q0, payload);
    }
    assert_eq!(pair.sent(), ["PUBLISH t=a q0"]);
    assert_eq!(pair.take_counts().queue_full, 1, "a client that does not read is bounded like one that is away");
    assert_eq!(pair.pump().sent(), ["PUBLISH t=c q0"]);
}

#[test]
fn an_empty_queue_holds_no_bytes() {
    let mut pair = offline();
    pair.deliver(Q1, "a").deliver(Q1, "b");
    assert!(pair.session.depths().3 > 0);
    reconnect(&mut pair);
    assert_eq!(pair.session.depths(), (2, 0, 0, 0));
    pair.feed(puback(1)).feed(puback(2));
    assert_eq!(pair.session.depths(), (0, 0, 0, 0));
}

#[test]
fn refusing_queue_accepts_messages_in_transit() {
    let mut pair = offline();
    let queue = &mut pair.limits.queue;
    (queue.depth, queue.bytes, queue.flowing_bytes) = (usize::MAX, 700, 1400);
    (queue.when_full, queue.qos0) = (WhenFull::Refuse, true);
    let payload = "x".repeat(200);
    for _ in 0..3 {
        pair.deliver(Q1, &payload);
    }
    assert!(pair.limits.queue.refuses(pair.session.depths().3));
    pair.deliver(Q0, &payload);
    assert_eq!((pair.take_counts().queue_full, pair.session.depths().2), (1, 3), "nobody waits for QoS 0");
    for _ in 0..4 {
        pair.deliver(Q1, &payload);
    }
    assert_eq!((pair.take_counts().queue_full, pair.session.depths().2), (3, 4));
}

#[test]
fn backlog_is_not_trimmed_when_its_connection_ends() {
    for (depth, bytes) in [(5, 1 << 20), (100, 700)] {
        let mut pair = SessionFixture::v5();
        pair.limits.queue = QueueLimits { depth, bytes, flowing_bytes: 1 << 20, ..pair.limits.queue.clone() };
        for _ in 0..50 {
            pair.deliver(Q1, "x");
        }
        let _ = pair.drop_connection();
        let before = pair.session.depths();
        pair.deliver(Q1, "y");
        assert_eq!((pair.take_counts().queue_full, pair.session.depths()), (1, before));
    }
}
