//! Timestamps stay correct if the worker was idle or the process was suspended.

use mqtt::Time;

use super::packets::*;
use super::*;

const HOUR: u64 = 3_600_000;

#[test]
fn will_and_expiry_count_from_disconnect() {
    let node = Node::new(&[]);
    let mut watcher = node.connect_as("watcher");
    watcher.subscribe("will", 0);
    let begun = partial_large_packet();
    for (id, sent) in [("idle", &[][..]), ("in the middle of a packet", &begun)] {
        let mut client = node.client(Connect { client_id: id, ..Connect::persistent(V5).will(50) });
        client.send(sent);
        node.wait_until("read", || {
            node.with_entry(id, |entry| entry.conn.as_ref().is_some_and(|c| !c.transport.has_unread())) == Some(true)
        });
        // Pretend that the last turn was an hour ago.
        node.call(node.worker_of(id), |shard| shard.turn.now = Time(shard.shared.now().0 - HOUR));
        drop(client);
        node.wait_until("away", || node.with_entry(id, |entry| entry.conn.is_none()) != Some(false));
        let now = node.call(0, |shard| shard.shared.now());
        let left = node.with_entry(id, move |entry| entry.session.expires_at().unwrap().since(now));
        assert!(left.is_some_and(|left| left > 90_000), "{id}: of 100 s are left {left:?} ms");
        assert_eq!(watcher.until_pong(), [""; 0], "{id}: the will waits for 50 s");
    }
}

#[test]
fn delayed_message_is_never_due_early() {
    let node = Node::new(&[]);
    let (arrived, due) = node.call(0, |shard| {
        let arrived = shard.shared.now();
        shard.turn.now = arrived.before_millis(HOUR);
        let message = mqtt::Message::new("$delayed/3/t", &[], b"");
        shard.schedule_delayed("pump".into(), crate::worker::parts::testing::anonymous(), &message);
        (arrived, shard.delayed.next_due().unwrap())
    });
    assert!(due > arrived.after_secs(3), "it arrived within the millisecond after {arrived:?}, and is due at {due:?}");
}

/// The start of a packet that is larger than one read.
fn partial_large_packet() -> Vec<u8> {
    let mut bytes = publish(V5, Q0, 0, &"x".repeat(100_000));
    bytes.truncate(90_000);
    bytes
}

#[test]
fn suspension_keeps_clients_that_pinged() {
    let node = Node::new(&[]);
    let connect = |id| Connect { client_id: id, keep_alive: 10, ..Connect::persistent(V5) };
    let (mut alive, mut silent) = (node.client(connect("alive")), node.client(connect("silent")));
    for (id, client, expected) in
        [("alive", &mut alive, Some("PINGRESP")), ("silent", &mut silent, Some("DISCONNECT 0x8d"))]
    {
        let (wrote, written) = sync_channel::<()>(1);
        let question = move |shard: &mut Shard| {
            written.recv().unwrap(); // blocks the worker until then
            let (slot, now) = (shard.sessions.find(id).unwrap(), shard.turn.now);
            let entry = shard.sessions.at_mut(slot).unwrap();
            entry.session.heard(Time(now.0 - HOUR));
            shard.handle_timeout(slot);
        };
        node.workers.mailboxes.get(node.worker_of(id)).post(Mail::Call(Box::new(question)));
        if id == "alive" {
            client.send(pingreq());
        }
        wrote.send(()).unwrap();
        assert_eq!(client.next().as_deref(), expected, "{id}");
    }
}
