use super::*;

pub(super) async fn entries_come_back_in_order_whatever_their_size(place: Box<dyn Place>) {
    let store = place.open().await;
    let (one, two) = (claim(&store, "one", 1).await, claim(&store, "two", 1).await);
    let payload = |seq: u64| vec![seq as u8; seq as usize * 37 % 5000];
    let mut expected = Vec::new();
    for seq in 1..=300 {
        let entry = Entry {
            qos: if seq % 2 == 0 { Qos::ExactlyOnce } else { Qos::AtMostOnce },
            retain: seq % 3 == 0,
            shared: std::num::NonZeroU32::new(seq as u32 % 4),
            expires_at: (seq % 5 == 0).then_some(seq),
            ..entry(Body::Inline(message(seq, &payload(seq))))
        };
        expected.push(Stored { seq, message: message(seq, &payload(seq)), entry: entry.clone() });
        apply(&store, &[enqueue_inline(two, seq), Op::Enqueue { sid: one, epoch: 1, seq, entry }]).await;
    }
    assert_eq!(fetch_all(&store, one).await, expected, "entries come back as they were given");
    assert_eq!(seqs(&store, two).await, (1..=300).collect::<Vec<_>>());
    assert_eq!(seqs(&store, Sid(u64::MAX)).await, [0u64; 0], "a session that is not there has an empty queue");
}

pub(super) async fn pages_are_bounded_and_lose_nothing(place: Box<dyn Place>) {
    let store = place.open().await;
    let sid = claim(&store, "one", 1).await;
    apply(&store, &(1..=100).map(|n| enqueue_inline(sid, n * 3)).collect::<Vec<_>>()).await;
    let (mut after, mut found) = (0, Vec::new());
    loop {
        let page = store.fetch(sid, after, 7, usize::MAX).await.unwrap();
        assert!(page.len() <= 7);
        let Some(last) = page.last() else { break };
        after = last.seq;
        found.extend(page.iter().map(|stored| stored.seq));
    }
    assert_eq!(found, (1..=100).map(|n| n * 3).collect::<Vec<_>>());
    let page = store.fetch(sid, 0, 100, 1).await.unwrap();
    assert_eq!(page.len(), 1, "a page has one entry at least, however few bytes are asked for");
    let two = page[0].message.heap_size() + 1;
    assert_eq!(store.fetch(sid, 0, 100, two).await.unwrap().len(), 2, "a page ends when it has its bytes");
    assert_eq!(store.fetch(sid, 10, 1, usize::MAX).await.unwrap()[0].seq, 12, "a page begins after what was asked");
}

pub(super) async fn repeated_batch_is_idempotent(place: Box<dyn Place>) {
    let store = place.open().await;
    let sid = claim(&store, "one", 1).await;
    let body = message(1, b"for many");
    let ops = [
        Op::PutMessage(body.id, body.clone()),
        enqueue_inline(sid, 1),
        enqueue_shared(sid, 2, body.id),
        enqueue_inline(sid, 3),
        Op::Sent { sid, epoch: 1, seq: 1, packet_id: packet_id(9) },
        Op::Received { sid, epoch: 1, packet_id: packet_id(4) },
        Op::Ack { sid, epoch: 1, seq: 3 },
    ];
    for _ in 0..3 {
        assert_eq!(apply(&store, &ops).await, Outcome::default());
    }
    assert_eq!(store.apply(&[&ops, &ops], true).await.unwrap(), [Outcome::default(), Outcome::default()]);
    assert_eq!(seqs(&store, sid).await, [1, 2]);
    let claimed = store.claim(&new_claim("one", 1)).await.unwrap();
    let in_flight = claimed.queue.iter().filter(|one| one.packet_id.is_some()).count();
    assert_eq!((in_flight, claimed.received.len(), claimed.queue.len()), (1, 1, 2));
    apply(&store, &[Op::Ack { sid, epoch: 1, seq: 1 }, Op::Ack { sid, epoch: 1, seq: 2 }]).await;
    run_maintenance(&store).await;
    assert_eq!(store.stats().shared_messages, 0, "an entry that was given twice names its message once");
}

pub(super) async fn shared_body_is_freed_with_last_entry(place: Box<dyn Place>) {
    let store = place.open().await;
    run_maintenance(&store).await;
    let mut sids = Vec::new();
    for n in 0..100 {
        sids.push(claim(&store, &format!("client-{n}"), 1).await);
    }
    let body = message(77, &[b'x'; 20_000]);
    let put = || Op::PutMessage(body.id, body.clone());
    // Each worker sends the message with its own batch.
    for part in sids.chunks(25) {
        let ops: Vec<Op> =
            std::iter::once(put()).chain(part.iter().map(|sid| enqueue_shared(*sid, 1, body.id))).collect();
        apply(&store, &ops).await;
    }
    assert_eq!(store.stats().shared_messages, 1);
    for sid in &sids {
        let stored = fetch_all(&store, *sid).await;
        assert_eq!(*stored[0].message, *body, "every session reads the whole message");
        apply(&store, &[Op::Ack { sid: *sid, epoch: 1, seq: 1 }]).await;
        apply(&store, &[Op::Ack { sid: *sid, epoch: 1, seq: 1 }]).await; // repetition has no effect
    }
    run_maintenance(&store).await;
    assert_eq!(store.stats().shared_messages, 0, "nothing names it any more");
    apply(&store, &[put(), enqueue_shared(sids[0], 2, body.id)]).await;
    assert_eq!(fetch_all(&store, sids[0]).await.len(), 1, "it is written anew when it is named anew");
}

pub(super) async fn shared_body_is_freed_after_a_reopen(place: Box<dyn Place>) {
    let store = place.open().await;
    let (one, two) = (claim(&store, "one", 1).await, claim(&store, "two", 1).await);
    let body = message(5, b"for two");
    apply(
        &store,
        &[Op::PutMessage(body.id, body.clone()), enqueue_shared(one, 1, body.id), enqueue_shared(two, 1, body.id)],
    )
    .await;
    let Some(store) = reopen(&*place, store).await else { return };
    // Test before and during the counting of references.
    apply(&store, &[Op::Ack { sid: one, epoch: 1, seq: 1 }]).await;
    assert_eq!(*fetch_all(&store, two).await[0].message, *body);
    run_maintenance(&store).await;
    assert_eq!(*fetch_all(&store, two).await[0].message, *body);
    assert_eq!(store.stats().shared_messages, 1);
    apply(&store, &[Op::Ack { sid: two, epoch: 1, seq: 1 }]).await;
    run_maintenance(&store).await;
    assert_eq!(store.stats().shared_messages, 0);
}

pub(super) async fn entries_leave_one_by_one_or_in_a_range(place: Box<dyn Place>) {
    let store = place.open().await;
    let (sid, other) = (claim(&store, "one", 1).await, claim(&store, "other", 1).await);
    let ops: Vec<Op> = (1..=500).flat_map(|n| [enqueue_inline(sid, n), enqueue_inline(other, n)]).collect();
    apply(&store, &ops).await;
    apply(&store, &[Op::Ack { sid, epoch: 1, seq: 250 }, Op::AckRange { sid, epoch: 1, first: 1, last: 10 }]).await;
    apply(&store, &[Op::AckRange { sid, epoch: 1, first: 300, last: 498 }]).await;
    apply(&store, &[Op::AckRange { sid, epoch: 1, first: 600, last: 1 }]).await; // an inverted range is empty
    let expected: Vec<u64> = (11..300).filter(|n| *n != 250).chain([499, 500]).collect();
    assert_eq!(seqs(&store, sid).await, expected);
    assert_eq!(seqs(&store, other).await.len(), 500, "other queues are not touched");
    apply(&store, &[Op::AckRange { sid, epoch: 1, first: 0, last: u64::MAX }]).await;
    assert_eq!(seqs(&store, sid).await, [0u64; 0]);
}

pub(super) async fn changes_of_one_commit_see_each_other(place: Box<dyn Place>) {
    let store = place.open().await;
    run_maintenance(&store).await;
    let sid = claim(&store, "one", 1).await;
    let body = message(5, b"for many");
    let put = Op::PutMessage(body.id, body.clone());
    let ack = |seq| Op::Ack { sid, epoch: 1, seq };
    let first = [
        put.clone(),
        enqueue_shared(sid, 1, body.id),
        ack(1),
        enqueue_inline(sid, 2),
        ack(2),
        enqueue_shared(sid, 3, body.id),
    ];
    let range = Op::AckRange { sid, epoch: 1, first: 1, last: 1000 };
    let second: Vec<Op> =
        (4..=200).map(|seq| enqueue_inline(sid, seq)).chain([range, enqueue_inline(sid, 201)]).collect();
    store.apply(&[&first, &second], true).await.unwrap();
    assert_eq!(seqs(&store, sid).await, [201]);
    run_maintenance(&store).await;
    assert_eq!(store.stats().shared_messages, 0);
    apply(&store, &[put.clone(), enqueue_shared(sid, 202, body.id)]).await;
    apply(&store, &[ack(202), ack(202), put, enqueue_shared(sid, 203, body.id)]).await;
    run_maintenance(&store).await;
    assert_eq!(*fetch_all(&store, sid).await[1].message, *body, "it is named again by the commit that let it go");
}

pub(super) async fn ten_thousand_changes_are_one_batch(place: Box<dyn Place>) {
    let store = place.open().await;
    let sid = claim(&store, "one", 1).await;
    let ops: Vec<Op> = (1..=10_000).map(|seq| enqueue_inline(sid, seq)).collect();
    assert_eq!(apply(&store, &ops).await, Outcome::default());
    assert_eq!(store.claim(&new_claim("one", 1)).await.unwrap().queue.len(), 10_000);
    let Some(store) = reopen(&*place, store).await else { return };
    assert_eq!(seqs(&store, sid).await.len(), 10_000);
}
