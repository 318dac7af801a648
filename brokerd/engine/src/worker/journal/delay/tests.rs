#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::{Message, PacketId, Qos, Tags};
use store::{Body, Entry};

use super::*;

const SID: Sid = Sid(1);
const DELAY: u64 = 3;

/// The messages of a queue, with their packet identifiers.
type Queue = BTreeMap<u64, Option<PacketId>>;

fn enqueue(seq: u64) -> Op {
    let body = Body::Inline(Arc::new(Message::new("t", &[], b"x")));
    let (qos, tags) = (Qos::AtLeastOnce, Tags::default());
    let entry = Entry { qos, retain: false, tags, shared: None, expires_at: None, body };
    Op::Enqueue { sid: SID, epoch: 1, seq, entry }
}

fn apply(queue: &mut Queue, ops: &[Op]) {
    for op in ops {
        match *op {
            Op::Enqueue { seq, .. } => assert_eq!(queue.insert(seq, None), None),
            Op::Sent { seq, packet_id, .. } => *queue.get_mut(&seq).unwrap() = Some(packet_id),
            Op::Ack { seq, .. } => assert!(queue.remove(&seq).is_some()),
            _ => unreachable!(),
        }
    }
}

fn batch(number: u64, ops: Vec<Op>) -> ChangeBatch {
    ChangeBatch { number, ops, ..ChangeBatch::default() }
}

#[test]
fn batch_waits_for_puback_or_timeout() {
    let mut delay = WriteDelay::default();
    for seq in [1, 2] {
        delay.expect_ack(SID, seq, seq);
        delay.push(batch(seq, vec![enqueue(seq)]), Time(10), DELAY);
    }
    assert!(delay.acknowledge(SID, 2));
    assert!(delay.pop(Time(12)).is_none(), "the second batch must not overtake the first");
    assert_eq!(delay.pop(Time(13)).unwrap().ops.len(), 1);
    assert_eq!(delay.pop(Time(13)).unwrap().ops.len(), 0);
    assert!(!delay.acknowledge(SID, 1), "it is written");
}

/// A crash may follow any batch. The session has only four packet identifiers, so it soon reuses them.
#[test]
fn only_acknowledged_messages_skip_the_store() {
    let (mut saved, mut written) = (0, 0);
    for seed in 1..=500_u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut below = move |limit: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % limit
        };
        let (mut delay, mut now) = (WriteDelay::default(), Time(0));
        let (mut session, mut stored, mut undelayed) = (Queue::new(), Queue::new(), vec![Queue::new()]);
        let (mut last_seq, mut unwritten) = (0, Vec::new());
        for number in 1..=60 {
            let mut ops = Vec::new();
            for _ in 0..below(6) {
                let any = session.iter().nth(below(3) as usize).map(|(seq, id)| (*seq, *id));
                let free = (1..=4).map(PacketId::new).find(|id| !session.values().any(|used| used == id)).flatten();
                let op = match (below(4), any, free) {
                    (0, ..) => {
                        last_seq += 1;
                        if below(5) > 0 {
                            delay.expect_ack(SID, last_seq, number);
                        }
                        enqueue(last_seq)
                    }
                    (_, Some((seq, None)), Some(packet_id)) => Op::Sent { sid: SID, epoch: 1, seq, packet_id },
                    (_, Some((seq, Some(_))), _) => {
                        // The other messages go to another member of their group, and must be stored until then.
                        if below(8) > 0 && delay.acknowledge(SID, seq) {
                            unwritten.push(seq);
                        }
                        Op::Ack { sid: SID, epoch: 1, seq }
                    }
                    _ => continue,
                };
                apply(&mut session, std::slice::from_ref(&op));
                ops.push(op);
            }
            undelayed.push(session.clone());
            delay.push(batch(number, ops), now, DELAY);
            now = now.after_millis(if number == 60 { DELAY } else { below(2) });
            while let Some(changes) = delay.pop(now) {
                apply(&mut stored, &changes.ops);
                let mut expected = undelayed[changes.number as usize].clone();
                expected.retain(|seq, _| !unwritten.contains(seq));
                assert_eq!(stored, expected, "seed {seed}, batch {}", changes.number);
            }
        }
        assert!(delay.is_empty() && delay.ack_states.is_empty(), "seed {seed}");
        assert_eq!(stored, session, "seed {seed}");
        (saved, written) = (saved + unwritten.len(), written + last_seq as usize - unwritten.len());
    }
    assert!(saved > 1000 && written > 1000, "{saved} and {written}");
}
